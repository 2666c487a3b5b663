package rcconsumer_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// smMachine runs one sequence against the cluster and the model.
type smMachine struct {
	env       *testEnv
	cluster   *kafkatest.Cluster
	config    smConfig
	producers [smProducers]*kafkatest.Producer
	members   []*smMember

	logs        []*[smPartitions]smLog // by incarnation
	recreations atomic.Int32           // also read by assignment callbacks

	trace     []string
	violation string // the first invariant that failed
}

// smMember is a consumer and the state of the application that uses it.
type smMember struct {
	*rcconsumer.Consumer
	name    string
	held    []*kgo.Record // every record returned so far
	cursors [smPartitions]smCursor
	// deferredSeeks were made while the group's offsets were being fetched. They
	// override the next start offset, unless that assignment is revoked first.
	deferredSeeks [smPartitions]smCursor

	mu          sync.Mutex
	assignments [smPartitions][]smLocation // start offsets not yet in cursors
}

// smRun runs the steps up to the first violation. settle waits for background
// work that needs no time.
func smRun(env *testEnv, config smConfig, steps []smStep, settle func()) *smMachine {
	m := &smMachine{
		env: env, config: config, logs: []*[smPartitions]smLog{{}},
		cluster: kafkatest.Attach(env.t, env.Cluster, env.opts()...),
	}
	env.ControlKey(int16(kmsg.Fetch), smLimitPerPartition)
	if !config.startEmpty {
		for p := range int32(smPartitions) {
			m.produce(smStep{partition: p, n: 5})
		}
	}
	m.members = []*smMember{m.newMember("A")}
	if config.realClock {
		m.members = append(m.members, m.newMember("B"))
	}
	for _, step := range steps {
		settle()
		if m.checkCommits(); m.violation != "" {
			return m
		}
		smActions[step.action](m, step)
	}
	m.checkCommits()
	m.finish()
	return m
}

// smLimitPerPartition turns a Fetch's MaxBytes into partition limits. When kfake
// cuts a response at MaxBytes, it omits the last partition's aborted transactions.
func smLimitPerPartition(kreq kmsg.Request) (kmsg.Response, error, bool) {
	req := kreq.(*kmsg.FetchRequest)
	for _, t := range req.Topics {
		for i, p := range t.Partitions {
			t.Partitions[i].PartitionMaxBytes = min(p.PartitionMaxBytes, max(1, req.MaxBytes/int32(len(t.Partitions))))
		}
	}
	req.MaxBytes = math.MaxInt32
	return nil, nil, false
}

func (m *smMachine) addTrace(line string) {
	if m.violation == "" {
		m.trace = append(m.trace, line)
	}
}

// fail records a violation. The detail goes to the trace, because rapid shrinks
// only failures whose message repeats exactly.
func (m *smMachine) fail(invariant, detail string) {
	if m.violation == "" {
		m.addTrace("VIOLATION: " + detail)
		m.violation = invariant
	}
}

func (m *smMachine) incarnation() int           { return int(m.recreations.Load()) }
func (m *smMachine) log(partition int32) *smLog { return &m.logs[m.incarnation()][partition] }
func (m *smMachine) member(s smStep) *smMember  { return m.members[s.actor%len(m.members)] }
func (m *smMachine) grouped() bool              { return m.config.group != smNoGroup }

// scaled shortens a duration on the real clock.
func (m *smMachine) scaled(d time.Duration) time.Duration { return d / max(1, m.env.speedup) }

func (m *smMachine) locate(r *kgo.Record) (*smLog, smLocation) {
	var l smLocation
	_, err := fmt.Sscanf(string(r.Value), smLocationFormat, &l.incarnation, &l.offset)
	require.NoError(m.env.t, err)
	return &m.logs[l.incarnation][r.Partition], l
}

func (m *smMachine) newMember(name string) *smMember {
	c := &smMember{name: name}
	opts := []kgo.Opt{kgo.ConsumeTopics(topic)}
	if m.grouped() {
		opts = m.groupOptions(c)
	} else {
		for p := range c.cursors {
			c.cursors[p] = smCursor{{m.incarnation(), 0}}
		}
	}
	if m.config.bufferBytes > 0 {
		opts = append(opts, rcconsumer.BufferBytes(m.config.bufferBytes))
	}
	if m.config.reuse {
		opts = append(opts, rcconsumer.ReuseRecords())
	}
	if m.config.maxFetches >= 0 {
		opts = append(opts, kgo.MaxConcurrentFetches(m.config.maxFetches))
	}
	if m.config.oneBatch {
		opts = append(opts, kgo.FetchMaxPartitionBytes(1))
	}
	c.Consumer = m.env.consumer(append(opts, kgo.FetchMaxWait(m.scaled(500*time.Millisecond)))...)
	return c
}

func (m *smMachine) groupOptions(c *smMember) []kgo.Opt {
	assigned := func(_ context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		for p, o := range offsets[topic] {
			c.assignments[p] = append(c.assignments[p], smLocation{m.incarnation(), max(0, o.EpochOffset().Offset)})
		}
		return offsets, nil
	}
	opts := append(inGroup(balancerOpts[m.config.group]...),
		kgo.AdjustFetchOffsetsFn(assigned), kgo.HeartbeatInterval(m.scaled(time.Second)), kgo.AutoCommitInterval(m.scaled(2*time.Second)))
	switch m.config.commitMode {
	case smManual:
		return append(opts, kgo.DisableAutoCommit())
	case smMarks:
		return append(opts, kgo.AutoCommitMarks())
	case smGreedy:
		return append(opts, kgo.GreedyAutoCommit())
	default:
		return opts
	}
}

// applyAssignments moves new start offsets into the cursors. If they were
// concurrent with a call, that call may still have seen the previous assignment.
func (c *smMember) applyAssignments(concurrent bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for p, starts := range c.assignments {
		if len(starts) == 0 {
			continue
		}
		if !concurrent {
			c.cursors[p], starts = nil, starts[len(starts)-1:]
		}
		c.cursors[p] = slices.Concat(c.cursors[p], starts, c.deferredSeeks[p])
		c.assignments[p], c.deferredSeeks[p] = nil, nil
	}
}

func (m *smMachine) acknowledgeRecords(records ...*kgo.Record) {
	for _, r := range records {
		log, l := m.locate(r)
		log.acknowledge(l.offset)
	}
}

// pollMember polls up to n records, or all if n is 0, and checks them.
func (m *smMachine) pollMember(c *smMember, n int) {
	if m.config.commitMode == smAuto {
		m.acknowledgeRecords(c.held...)
	}
	ctx, cancel := context.WithTimeout(m.env.t.Context(), m.scaled(600*time.Millisecond))
	defer cancel()
	c.applyAssignments(false)
	fetches := c.PollRecords(ctx, n)
	c.applyAssignments(true)

	line := fmt.Sprintf("%s polls %d:", c.name, n)
	fetches.EachRecord(func(r *kgo.Record) { line += fmt.Sprintf(" p%d:%s", r.Partition, r.Value) })
	m.addTrace(line)
	if n > 0 && fetches.NumRecords() > n {
		m.fail("a poll exceeded its limit", line)
	}
	if err := fetches.Err(); err != nil && !timedOut(fetches) {
		m.addTrace("poll error: " + err.Error())
		if m.incarnation() == 0 {
			m.fail("a poll failed although the topic was never deleted", err.Error())
		}
	}
	fetches.EachRecord(func(r *kgo.Record) { m.checkDelivery(c, r) })
	for r := range fetches.RecordsAll() {
		if m.config.reuse {
			r = new(*r)
			r.Value = slices.Clone(r.Value)
		}
		c.held = append(c.held, r)
	}
	if m.config.commitMode == smGreedy {
		m.acknowledgeRecords(fetches.Records()...)
	}
}

func (m *smMachine) checkDelivery(c *smMember, r *kgo.Record) {
	log, l := m.locate(r)
	entry, cursor := &log.entries[l.offset], &c.cursors[r.Partition]
	switch {
	case entry.visibility != smVisible || l.offset >= log.lso():
		m.fail("an aborted or unstable record was delivered", fmt.Sprintf("p%d:%v, LSO %d", r.Partition, l, log.lso()))
	case r.Offset != l.offset || !cursor.advance(log, l):
		m.fail("a record was delivered out of order", fmt.Sprintf("p%d:%v as offset %d, expected from %v", r.Partition, l, r.Offset, *cursor))
	}
	entry.delivered = true
}

func (m *smMachine) checkCommits() {
	for p := range int32(smPartitions) {
		if committed, limit := m.env.committed(p), m.log(p).commitLimit(); committed > limit {
			m.fail("a commit passed an unacknowledged record", fmt.Sprintf("p%d is committed at %d, the limit is %d", p, committed, limit))
		}
	}
}

// finish checks progress: first with the open transactions in place, then with
// one more record in every partition, which the group must be able to commit.
func (m *smMachine) finish() {
	m.addTrace("finish: resume all partitions")
	for _, c := range m.members {
		c.ResumeFetchPartitions(c.PauseFetchPartitions(nil))
	}
	m.pollUntil("the consumer did not reach the LSO", m.reachedLSO)
	m.endAllTxns()
	for p := range int32(smPartitions) {
		m.produce(smStep{partition: p})
	}
	m.pollUntil("the consumer did not reach the LSO", m.reachedLSO)
	if !m.grouped() {
		return
	}
	m.pollUntil("the group did not commit the LSO", func(p int32) bool {
		for i, c := range m.members {
			m.acknowledgeRecords(c.held...)
			c.MarkCommitRecords(c.held...)
			m.commitAll(smStep{actor: i})
		}
		return m.env.committed(p) == m.log(p).lso()
	})
}

func (m *smMachine) reachedLSO(p int32) bool {
	log := m.log(p)
	for _, c := range m.members {
		if pos, ok := c.Position(topic, p); ok && pos.CaughtUp() && pos.Next >= log.lso() {
			return log.firstUndelivered() >= log.lso()
		}
	}
	return false
}

// pollUntil polls all members until done has held for each partition.
func (m *smMachine) pollUntil(invariant string, done func(partition int32) bool) {
	deadline := time.Now().Add(testTimeout)
	for p := range int32(smPartitions) {
		for m.violation == "" && !done(p) {
			if time.Now().After(deadline) {
				m.fail(invariant, m.describe(p))
			}
			for _, c := range m.members {
				m.pollMember(c, 0)
				m.checkCommits()
			}
		}
	}
}

func (m *smMachine) describe(p int32) string {
	text := fmt.Sprintf("p%d: LSO %d, first undelivered %d, committed %d", p, m.log(p).lso(), m.log(p).firstUndelivered(), m.env.committed(p))
	for _, c := range m.members {
		pos, assigned := c.Position(topic, p)
		text += fmt.Sprintf("; %s: assigned %t, next %d, LSO %d, health %q", c.name, assigned, pos.Next, pos.LastStableOffset, c.Health().Reasons)
	}
	return text
}
