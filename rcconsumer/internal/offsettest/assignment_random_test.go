package offsettest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

type topicPartition struct {
	topic string
	id    int32
}

// cursor is the expected position of a partition in its current assignment.
type cursor struct {
	next    int64
	started bool // seen in Positions
}

// assignmentModel changes a consumer's assignment at random and predicts the
// records that polls return.
type assignmentModel struct {
	t   *testing.T
	env *rctest.Env
	c   *rcconsumer.Consumer
	rnd *rand.Rand
	txn int

	partitionCounts map[string]int32                      // by topic
	visible         map[topicPartition][]rctest.LogRecord // committed records
	startOffsets    map[string]map[int32]int64            // by subscribed topic; empty for a whole-topic subscription
	cursors         map[topicPartition]*cursor

	pausedTopics map[string]bool
	paused       map[topicPartition]bool
}

var modelTopics = []string{"a", "b", "c"}

func newAssignmentModel(t *testing.T, env *rctest.Env, seed uint64) *assignmentModel {
	m := &assignmentModel{
		t: t, env: env, rnd: rand.New(rand.NewPCG(seed, 7)),
		partitionCounts: map[string]int32{}, visible: map[topicPartition][]rctest.LogRecord{},
		startOffsets: map[string]map[int32]int64{}, cursors: map[topicPartition]*cursor{},
		pausedTopics: map[string]bool{}, paused: map[topicPartition]bool{},
	}
	for i, name := range modelTopics {
		m.partitionCounts[name] = int32(i + 1)
		require.NoError(t, env.CreateTopic(name, int32(i+1), nil))
		for id := range int32(i + 1) {
			m.write(topicPartition{name, id})
		}
	}
	m.c = env.Consumer(
		kgo.MetadataMaxAge(300*time.Millisecond), kgo.FetchMaxWait(100*time.Millisecond), kgo.FetchMaxPartitionBytes(300),
	)
	return m
}

func (m *assignmentModel) randomTopic() string { return modelTopics[m.rnd.IntN(len(modelTopics))] }

// randomPartition may return a partition that does not exist yet.
func (m *assignmentModel) randomPartition() topicPartition {
	topic := m.randomTopic()
	return topicPartition{topic, m.rnd.Int32N(m.partitionCounts[topic] + 1)}
}

func (m *assignmentModel) exists(p topicPartition) bool { return p.id < m.partitionCounts[p.topic] }

// end returns the offset after the last visible record.
func (m *assignmentModel) end(p topicPartition) int64 {
	lines := m.visible[p]
	if len(lines) == 0 {
		return 0
	}
	return lines[len(lines)-1].Offset + 1
}

// write appends a few records, in a transaction half of the time.
func (m *assignmentModel) write(p topicPartition) {
	if !m.exists(p) {
		return
	}
	values := make([]string, 1+m.rnd.IntN(8))
	for i := range values {
		values[i] = fmt.Sprintf("%s/%d %d.%d", p.topic, p.id, m.txn, i)
	}
	m.txn++
	rs := rctest.Records(p.topic, p.id, values)
	commit := true
	if m.rnd.IntN(2) == 0 {
		produceRecords(m.env, rs)
	} else {
		commit = m.rnd.IntN(2) == 0
		produceTxn(m.env, fmt.Sprintf("txn-%d", m.rnd.IntN(3)), commit, rs)
	}
	for _, r := range rs {
		if commit {
			m.visible[p] = append(m.visible[p], rctest.LogRecord{Offset: r.Offset, Value: string(r.Value)})
		}
	}
}

// produceRecords produces rs without a transaction and sets their offsets.
func produceRecords(env *rctest.Env, rs []*kgo.Record) {
	env.T.Helper()
	cl := env.KgoClient(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DisableIdempotentWrite())
	defer cl.Close()
	require.NoError(env.T, cl.ProduceSync(env.T.Context(), rs...).FirstErr())
}

// produceTxn produces rs in one transaction, and commits or aborts it.
func produceTxn(env *rctest.Env, id string, commit bool, rs []*kgo.Record) {
	env.T.Helper()
	cl := env.KgoClient(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.TransactionalID(id))
	defer cl.Close()
	require.NoError(env.T, cl.BeginTransaction())
	require.NoError(env.T, cl.ProduceSync(env.T.Context(), rs...).FirstErr())
	require.NoError(env.T, cl.EndTransaction(env.T.Context(), kgo.TransactionEndTry(commit)))
}

// assign creates a cursor for each existing, subscribed partition of topic that
// has none.
func (m *assignmentModel) assign(topic string) {
	starts := m.startOffsets[topic]
	if starts == nil {
		return
	}
	for id := range m.partitionCounts[topic] {
		start, pinned := starts[id]
		switch {
		case m.cursors[topicPartition{topic, id}] != nil:
		case pinned:
			m.cursors[topicPartition{topic, id}] = &cursor{next: start}
		case len(starts) == 0:
			m.cursors[topicPartition{topic, id}] = &cursor{}
		}
	}
}

// waitAssigned waits until the consumer has a position for every expected
// partition of topic.
func (m *assignmentModel) waitAssigned(topic string) {
	for p, cur := range m.cursors {
		if p.topic == topic && !cur.started {
			rctest.Eventually(m.t, fmt.Sprint(p), func() bool { _, ok := m.c.Position(p.topic, p.id); return ok })
			cur.started = true
		}
	}
}

func (m *assignmentModel) addTopic(topic string) {
	m.c.AddConsumeTopics(topic)
	if m.startOffsets[topic] == nil {
		m.startOffsets[topic] = map[int32]int64{}
	}
	m.assign(topic)
}

func (m *assignmentModel) addPartition(p topicPartition) {
	m.waitAssigned(p.topic) // otherwise the two start offsets would race
	start := m.rnd.Int64N(m.end(p) + 1)
	m.c.AddConsumePartitions(map[string]map[int32]kgo.Offset{p.topic: {p.id: rctest.Exactly(start)}})
	if m.startOffsets[p.topic] == nil {
		m.startOffsets[p.topic] = map[int32]int64{}
	}
	m.startOffsets[p.topic][p.id] = start
	m.assign(p.topic)
}

func (m *assignmentModel) removePartition(p topicPartition) {
	if starts := m.startOffsets[p.topic]; starts != nil && len(starts) == 0 {
		m.waitAssigned(p.topic) // only partitions that have started outlive a whole-topic subscription
	}
	m.c.RemoveConsumePartitions(map[string][]int32{p.topic: {p.id}})
	delete(m.startOffsets[p.topic], p.id)
	if len(m.startOffsets[p.topic]) == 0 {
		delete(m.startOffsets, p.topic)
	}
	delete(m.cursors, p)
}

func (m *assignmentModel) purgeTopic(topic string) {
	if m.rnd.IntN(2) == 0 {
		m.c.PurgeTopicsFromClient(topic)
	} else {
		m.c.PurgeTopicsFromConsuming(topic)
	}
	delete(m.startOffsets, topic)
	for p := range m.cursors {
		if p.topic == topic {
			delete(m.cursors, p)
		}
	}
}

func (m *assignmentModel) seek(p topicPartition) {
	m.waitAssigned(p.topic)
	to := m.rnd.Int64N(m.end(p) + 1)
	m.c.SetOffsets(map[string]map[int32]kgo.EpochOffset{p.topic: {p.id: {Offset: to, Epoch: -1}}})
	if cur := m.cursors[p]; cur != nil {
		cur.next = to
	}
}

func (m *assignmentModel) pause(p topicPartition, paused bool) {
	list := map[string][]int32{p.topic: {p.id}}
	whole := m.rnd.IntN(3) == 0
	switch {
	case whole && paused:
		m.c.PauseFetchTopics(p.topic)
	case whole:
		m.c.ResumeFetchTopics(p.topic)
	case paused:
		m.c.PauseFetchPartitions(list)
	default:
		m.c.ResumeFetchPartitions(list)
	}
	if whole {
		m.pausedTopics[p.topic] = paused
	} else {
		m.paused[p] = paused
	}
}

func (m *assignmentModel) grow(topic string) {
	if m.partitionCounts[topic] >= 5 {
		return
	}
	m.partitionCounts[topic]++
	m.env.AddPartitions(topic, int(m.partitionCounts[topic]))
	m.assign(topic)
}

// poll polls once and requires each record to be the next visible record of an
// assigned, unpaused partition.
func (m *assignmentModel) poll(d time.Duration) (n int) {
	fs := rctest.Poll(m.c, d)
	fs.EachError(func(topic string, partition int32, err error) {
		require.True(m.t, topic == "" && rctest.TimedOut(fs), "%s %d: %v", topic, partition, err)
	})
	fs.EachRecord(func(r *kgo.Record) {
		p := topicPartition{r.Topic, r.Partition}
		cur := m.cursors[p]
		require.NotNil(m.t, cur, "%v is not subscribed, offset %d", p, r.Offset)
		require.False(m.t, m.paused[p] || m.pausedTopics[p.topic], "%v is paused", p)
		want, ok := m.nextVisible(p, cur.next)
		require.True(m.t, ok, "%v: want no record from offset %d, got %d %s", p, cur.next, r.Offset, r.Value)
		require.Equal(m.t, want, rctest.LogRecord{Offset: r.Offset, Value: string(r.Value)}, "%v", p)
		cur.next = r.Offset + 1
		cur.started = true
		n++
	})
	return n
}

// nextVisible returns the first visible record at or after offset.
func (m *assignmentModel) nextVisible(p topicPartition, offset int64) (rctest.LogRecord, bool) {
	i := slices.IndexFunc(m.visible[p], func(l rctest.LogRecord) bool { return l.Offset >= offset })
	if i < 0 {
		return rctest.LogRecord{}, false
	}
	return m.visible[p][i], true
}

// step performs one random action.
func (m *assignmentModel) step() {
	switch n := m.rnd.IntN(20); n {
	case 0:
		m.addTopic(m.randomTopic())
	case 1, 2:
		m.addPartition(m.randomPartition())
	case 3, 4:
		m.removePartition(m.randomPartition())
	case 5:
		m.purgeTopic(m.randomTopic())
	case 6, 7:
		m.seek(m.randomPartition())
	case 8, 9, 10:
		m.pause(m.randomPartition(), n == 8)
	case 11:
		m.grow(m.randomTopic())
	case 12:
		p := m.randomPartition()
		if m.exists(p) {
			require.NoError(m.t, m.env.MoveTopicPartition(p.topic, p.id, m.rnd.Int32N(2)))
		}
	case 13, 14:
		m.write(m.randomPartition())
	case 15:
		// kfake omits aborted transactions when a response reaches MaxBytes, so
		// lower only the partition limit.
		m.c.UpdateFetchMaxBytes(1<<20, m.rnd.Int32N(600))
	case 16:
		time.Sleep(time.Duration(m.rnd.IntN(200)) * time.Millisecond)
	default:
		m.poll(time.Duration(m.rnd.IntN(100)) * time.Millisecond)
	}
}

// finish resumes all partitions and consumes them to the end.
func (m *assignmentModel) finish() {
	m.c.ResumeFetchTopics(modelTopics...)
	clear(m.pausedTopics)
	for p := range m.paused {
		m.c.ResumeFetchPartitions(map[string][]int32{p.topic: {p.id}})
	}
	clear(m.paused)
	for deadline := time.Now().Add(rctest.Timeout); ; {
		left := ""
		for p, cur := range m.cursors {
			if want, more := m.nextVisible(p, cur.next); more {
				left = fmt.Sprintf("%v has not returned %v", p, want)
			}
		}
		if left == "" {
			break
		}
		require.True(m.t, time.Now().Before(deadline), "%s: %+v", left, m.c.Positions())
		m.poll(time.Second)
	}
	require.Zero(m.t, m.poll(10*time.Second), "unexpected extra records")
	for p := range m.cursors {
		_, ok := m.c.Position(p.topic, p.id)
		require.True(m.t, ok, "%v", p)
	}
	read := 0
	for _, ps := range m.c.Positions() {
		read += len(ps)
	}
	require.Equal(m.t, len(m.cursors), read)
	require.Zero(m.t, m.c.BufferedFetchRecords())
}

// After any sequence of adds, removals, purges, seeks, pauses and resumes, polls
// return records only from assigned, unpaused partitions. They return every such
// record once and in order.
func TestRandomAssignmentChangesMatchModel(t *testing.T) {
	t.Parallel()
	for _, seed := range testseed.Series(t, 30) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
				m := newAssignmentModel(t, env, seed)
				for range 150 {
					m.step()
				}
				m.finish()
			})
		})
	}
}

// reentrantHook calls back into the consumer from each of its hook methods.
type reentrantHook struct{ c *rcconsumer.Consumer }

func (h *reentrantHook) callConsumer() {
	if h.c != nil {
		h.c.Positions()
		h.c.BufferedFetchRecords()
	}
}

func (h *reentrantHook) OnAbortedBatch(string, int32, rcconsumer.BatchInfo) { h.callConsumer() }
func (h *reentrantHook) OnFetchError(string, int32, error)                  { h.callConsumer() }
func (h *reentrantHook) OnOffsetReset(string, int32, int64, int64)          { h.callConsumer() }
func (h *reentrantHook) OnFetchRecordBuffered(*kgo.Record)                  { h.callConsumer() }
func (h *reentrantHook) OnFetchRecordUnbuffered(*kgo.Record, bool)          { h.callConsumer() }

// callRandomMethod calls a random method that changes or inspects the assignment.
func callRandomMethod(c *rcconsumer.Consumer, rnd *rand.Rand) {
	name := modelTopics[rnd.IntN(len(modelTopics))]
	id := rnd.Int32N(4)
	list := map[string][]int32{name: {id}}
	calls := []func(){
		func() { c.AddConsumeTopics(name) },
		func() {
			c.AddConsumePartitions(map[string]map[int32]kgo.Offset{name: {id: kgo.NewOffset().AtStart().Relative(rnd.Int64N(3))}})
		},
		func() {
			c.AddConsumePartitions(map[string]map[int32]kgo.Offset{name: {id: rctest.Exactly(rnd.Int64N(9))}})
		},
		func() { c.RemoveConsumePartitions(list) },
		func() { c.PurgeTopicsFromConsuming(name) },
		func() { c.PurgeTopicsFromClient(name) },
		func() { c.PauseFetchPartitions(list) },
		func() { c.ResumeFetchPartitions(list) },
		func() { c.PauseFetchTopics(name) },
		func() { c.ResumeFetchTopics(name) },
		func() {
			c.SetOffsets(map[string]map[int32]kgo.EpochOffset{name: {id: {Epoch: -1, Offset: rnd.Int64N(9)}}})
		},
		func() { c.UpdateFetchMaxBytes(rnd.Int32N(1000), rnd.Int32N(500)) },
		func() { c.GetConsumeTopics() },
		func() { c.BufferedFetchRecords() },
		func() { c.BufferedFetchBytes() },
		func() { c.Positions() },
		func() { c.Stats() },
		func() { rctest.Poll(c, time.Millisecond) },
		func() { c.PollRecords(rctest.NoWait, 1+rnd.IntN(5)) },
	}
	calls[rnd.IntN(len(calls))]()
}

// Several goroutines call random methods while leaders change and the consumer
// closes. Close must release all buffers and stop all goroutines; synctest fails
// the test on a leak.
func TestCloseDuringConcurrentCalls(t *testing.T) {
	for _, seed := range testseed.Series(t, 8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
				for i, name := range modelTopics {
					require.NoError(t, env.CreateTopic(name, int32(i+1), nil))
					env.ProduceLabelled(name, 0, 0, 9)
					produceTxn(env, name, false, rctest.Records(name, int32(i), []string{"x", "y"}))
				}
				hook := &reentrantHook{}
				c := env.Consumer(kgo.WithHooks(hook), kgo.MetadataMaxAge(100*time.Millisecond),
					kgo.FetchMaxWait(20*time.Millisecond), rcconsumer.BufferBytes(2000))
				hook.c = c
				var workers sync.WaitGroup
				for worker := range uint64(8) {
					workers.Go(func() {
						rnd := rand.New(rand.NewPCG(seed, worker))
						for range 300 {
							callRandomMethod(c, rnd)
							time.Sleep(time.Duration(rnd.IntN(3)) * time.Millisecond)
						}
					})
				}
				workers.Go(func() {
					for n := range int32(20) {
						require.NoError(t, env.MoveTopicPartition(modelTopics[n%3], 0, n%2))
						time.Sleep(10 * time.Millisecond)
					}
				})
				time.Sleep(200 * time.Millisecond)
				c.Close()
				workers.Wait()
				require.Zero(t, c.BufferedFetchRecords())
				require.Zero(t, c.BufferedFetchBytes())
				require.Zero(t, env.FetchesDuring(time.Minute), "fetches after Close")
			})
		})
	}
}
