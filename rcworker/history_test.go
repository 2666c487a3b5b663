package rcworker_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

var histories = flag.Uint64("histories", 0, "number of random histories; 0 lets the tier choose")

func historySeeds(t *testing.T) []uint64 {
	return testseed.Series(t, cmp.Or(*histories, kafkatest.ByTier[uint64](15, 24, 40)))
}

// A history numbers its partitions across both topics. The last one is that of otherTopic.
const historyPartitions = 5

func partitionOf(number int32) (string, int32) {
	if number == historyPartitions-1 {
		return otherTopic, 0
	}
	return topic, number
}

func numberOf(topic string, partition int32) int32 {
	if topic == otherTopic {
		return historyPartitions - 1
	}
	return partition
}

var protocols = [][]kgo.Opt{{kgo.Balancers(kgo.RangeBalancer())}, {kgo.Balancers(kgo.CooperativeStickyBalancer())}, {kgo.ServerSideBalancer()}}

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

// recordID identifies a committed record, and lane the records that must stay in order.
type (
	recordID struct {
		partition int32
		offset    int64
	}
	lane struct {
		partition int32
		key       string
	}
)

// history is a group whose members come and go while transactions commit and abort. In a clean one,
// all leave by a stop or a rebalance, and a failure never stops Run. A record then repeats only if a
// member has said so.
type history struct {
	*fixture
	*testseed.Case
	r        *rand.Rand // only for the test's goroutine
	clean    bool
	cfg      rcworker.Config
	batches  bool
	protocol int
	namesBad int // the most malformed records that a call names, or 0 for Permanent
	// With cfg.IsolateKeys, someIsolate leaves it off in half of the members, which then repeat records.
	someIsolate, lowMetadataLimit bool
	// transforms is nil unless the members use Transform.
	transforms *transformHistory
	producer   *kafkatest.Producer
	members    []*historyMember
	started    []*historyMember // also those that have left or crashed
	stops      sync.WaitGroup   // the checks of their results
	warned     bool             // a member has reported that records will repeat
	ends       [historyPartitions]int64
	logChanges

	mu      sync.Mutex
	chance  *rand.Rand // for handlers
	faulty  bool       // handlers may fail
	db      dependency
	lanes   map[lane][]int64
	handled map[recordID]int // a dead letter counts too
	running map[memberLane]bool
	// lastFinished has the offset of each key's latest successful call or dead letter.
	lastFinished map[lane]int64
	notRepeated  []recordID // each would have been its key's last record, had the log ended there
	sessionLost  bool       // so two members may have handled a key at once
}

type memberLane struct {
	member *historyMember
	lane
}

// historyMember has a network of its own.
type historyMember struct {
	*member
	transactionalID string
	link            *testnet.Link
	crashed         bool // guarded by history.mu
}

func TestRandomHistories(t *testing.T) {
	coverage := testseed.NewCoverage(t, map[string]int{
		"no repeats": 10, "no failed drain": 2, "last calls": 5, "order": 20, "exactly once": 8, "a log change": 10, "a long outage": 5,
	})
	for i, seed := range historySeeds(t) {
		t.Run(fmt.Sprint("history ", i), func(t *testing.T) {
			withFixture(t, historyPartitions-1, func(t *testing.T, f *fixture) {
				h := newHistory(f, seed)
				h.Case = coverage.NewCase()
				if h.batches {
					h.cfg.BatchWait = oneOf(h.r, 0, 200*time.Millisecond, 5*time.Second)
					h.cfg.MixPartitions = h.r.IntN(3) > 0
					h.cfg.BatchBytes = oneOf[int64](h.chance, 0, 4, 20, 100) // a record has 6
					h.namesBad = oneOf(h.chance, 0, 1, math.MaxInt)
				}
				if !h.batches && h.r.IntN(2) == 0 {
					h.transforms = newTransformHistory(h)
				}
				t.Logf("transforms %t, names %d bad records", h.transforms != nil, h.namesBad)
				t.Logf("clean %t, protocol %d, batches %t, %v, %+v", h.clean, h.protocol, h.batches, &h.db, h.cfg)
				h.run()
			})
		})
	}
}

func newHistory(f *fixture, seed uint64) *history {
	r := rand.New(rand.NewPCG(seed, 0))
	f.createTopic(otherTopic, 1)
	f.createTopic(deadTopic, 1)
	return &history{
		db:      drawDependency(r),
		fixture: f, r: r, chance: rand.New(rand.NewPCG(seed, 1)), faulty: true,
		clean: r.IntN(2) == 0, batches: r.IntN(3) == 0, protocol: r.IntN(len(protocols)),
		cfg: rcworker.Config{
			Concurrency: oneOf(r, 1, 4, 32), Order: oneOf(r, rcworker.ByKey, rcworker.ByKey, rcworker.ByPartition, rcworker.Unordered),
			MaxUnfinished:   rcworker.Limit{Records: oneOf[int64](r, 0, 0, 30)},
			MaxUncommitted:  rcworker.Limit{Records: oneOf[int64](r, 0, 0, 100)},
			Backoff:         oneOf(r, nil, func(int) time.Duration { return 50 * time.Millisecond }),
			DeadLetterTopic: oneOf(r, "", deadTopic),
		},
		producer: f.Producer(f.t, kafkatest.ProducerConfig{TransactionalID: "p"}),
		lanes:    map[lane][]int64{}, handled: map[recordID]int{}, running: map[memberLane]bool{}, lastFinished: map[lane]int64{},
	}
}

func (h *history) run() {
	steps := []func(){h.write, h.write, h.write, h.join, h.join, h.leave}
	if !h.clean {
		steps = append(steps, h.crash)
		h.delayFollowerSyncs()
	}
	if !h.clean && h.r.IntN(3) > 0 {
		steps = append(steps, h.loseSession, h.interruptCluster)
	}
	if h.r.IntN(2) == 0 {
		steps = append(steps, h.truncate, h.recreateOtherTopic)
	}
	if h.someIsolate {
		steps = append(steps, h.deploy, h.deploy, h.deploy)
	}
	if h.transforms != nil {
		steps = append(steps, h.transforms.steps()...)
	}
	h.join()
	faultAt := h.r.IntN(25)
	for step := range 25 {
		if step == faultAt {
			h.mu.Lock()
			h.db.from = time.Now()
			h.mu.Unlock()
		}
		oneOf(h.r, steps...)()
		time.Sleep(oneOf(h.r, 0, 30*time.Millisecond, 700*time.Millisecond, 3*time.Second))
		h.checkCommits()
	}
	h.mu.Lock()
	h.faulty = false
	h.mu.Unlock()
	if !h.clean { // its members may stop at a failure
		time.Sleep(time.Until(h.db.until()) + hangTime)
	}
	h.members = append(h.members, h.startMember(""))
	kafkatest.WaitWithTimeout(h.t, time.Hour, "a lag of 0", func(context.Context) (string, bool) {
		time.Sleep(time.Second)
		committed := h.checkCommits()
		state := fmt.Sprintf("%v of %v", committed, h.ends)
		if committed != h.ends {
			for _, m := range h.members {
				state += fmt.Sprintf("\n%+v\n%v", m.Stats(), m.Health().Reasons)
			}
		}
		return state, committed == h.ends
	})
	for len(h.members) > 0 {
		h.leave()
	}
	for _, m := range h.started {
		_ = m.wait()
		m.Consumer().Close() // a crashed member may still run callbacks, and the checks take no lock
	}
	h.stops.Wait()
	if h.Applies("exactly once", h.transforms != nil) {
		h.transforms.checkOutput()
	}
	h.checkLastCalls()
	h.checkHandovers()
}

func (h *history) checkHandovers() {
	if h.Applies("no repeats", h.clean && !h.warned && !h.someIsolate) {
		for id, n := range h.handled {
			require.False(h.t, n > 1 && !h.voidsDescriptions(id.partition), "%v was repeated", id)
		}
	}
	described := h.cfg.IsolateKeys && !h.someIsolate && !h.logChanged
	if h.Applies("no failed drain", h.clean && !h.lowMetadataLimit && (described || h.db.duration == time.Second)) { // only a long fault can outlast one
		require.False(h.t, h.warned, "a drain has failed")
	}
}

// voidsDescriptions reports whether IsolateKeys may repeat a partition's records, as documented.
func (h *history) voidsDescriptions(partition int32) bool {
	return h.cfg.IsolateKeys && len(h.truncations[partition]) > 0
}

// checkLastCalls requires that each key's last call was for its last record, as an upsert needs.
func (h *history) checkLastCalls() {
	if !h.Applies("last calls", !h.sessionLost && h.ordered() && h.transforms == nil && h.namesBad == 0) { // a named record is given up before its batch
		return
	}
	h.Applies("last calls beside members without IsolateKeys", h.someIsolate)
	require.Empty(h.t, h.notRepeated, "records were skipped after a repeat of an earlier one of their key")
	for l, offsets := range h.lanes {
		require.Equal(h.t, offsets[len(offsets)-1], h.lastFinished[l], "the last call of %v", l)
	}
}

// finish records a successful call or a dead letter. It needs the lock.
func (h *history) finish(id recordID, key []byte) {
	h.handled[id]++
	l := h.laneOf(id.partition, key)
	previous, seen := h.lastFinished[l]
	if i, _ := slices.BinarySearch(h.lanes[l], id.offset); seen && i > 0 && h.lanes[l][i-1] > previous {
		h.notRepeated = append(h.notRepeated, recordID{id.partition, h.lanes[l][i-1]})
	}
	h.lastFinished[l] = id.offset
}

func (h *history) laneOf(partition int32, key []byte) lane {
	if (h.cfg.Concurrency == 1 && !h.cfg.IsolateKeys) || h.cfg.Order == rcworker.ByPartition || (h.cfg.Order == rcworker.ByKey && h.batches) {
		return lane{partition, ""}
	}
	return lane{partition, string(key)}
}

func (h *history) ordered() bool { return h.cfg.Concurrency == 1 || h.cfg.Order != rcworker.Unordered }

// write writes a transaction, of which a quarter abort.
func (h *history) write() { h.writeTransaction(h.r.IntN(4) > 0) }

func (h *history) drawKeys() string {
	keys := make([]byte, 1+h.r.IntN(60))
	for i := range keys {
		keys[i] = 'a' + byte(h.r.IntN(1+h.r.IntN(26)))
	}
	return string(keys)
}

func (h *history) writeTransaction(commits bool) {
	for partition := range int32(historyPartitions) {
		keys := h.drawKeys()
		batch := batchOf(keys)
		for i := range batch.Records {
			batch.Records[i].Value = []byte(h.valueOf(partition))
		}
		name, id := partitionOf(partition)
		base := h.producer.Produce(h.t, name, id, batch)
		h.ends[partition] = base + int64(len(keys)) + 1
		h.mu.Lock()
		for i := range keys {
			if l := h.laneOf(partition, []byte{keys[i]}); commits {
				h.lanes[l] = append(h.lanes[l], base+int64(i))
			}
		}
		h.mu.Unlock()
	}
	if commits {
		h.producer.Commit(h.t)
	} else {
		h.producer.Abort(h.t)
	}
}

func (h *history) join() {
	if len(h.members) < 4 {
		h.members = append(h.members, h.startMember(""))
	}
}

// startMember uses a new transactional ID, if it needs one and gets none.
func (h *history) startMember(transactionalID string) *historyMember {
	m := &historyMember{link: testnet.NewLink(h.dial)}
	cfg := h.cfg
	opts := append(slices.Clone(protocols[h.protocol]), rcconsumer.ReadAheadConnections(0), kgo.ConsumeTopics(topic, otherTopic), kgo.WithHooks(h))
	opts = append(opts, rcconsumer.OnPartitionsLost(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.sessionLost = h.sessionLost || !m.crashed
	}))
	if h.clean { // unlike Kafka, kfake expires a member that waits for its JoinGroup response during another's drain
		opts = append(opts, kgo.SessionTimeout(45*time.Second))
		// Under KIP-848, kgo sends no heartbeats for the rest of a drain if the assignment changes again, as at a purge.
		h.Fake().SetGroupConfigs(group, map[string]string{"consumer.session.timeout.ms": "45000"})
	}
	switch {
	case h.transforms != nil:
		m.transactionalID = cmp.Or(transactionalID, fmt.Sprint("member-", h.r.Uint64()))
		opts = append(opts, kgo.TransactionalID(m.transactionalID))
		cfg.Transform = func(ctx context.Context, r *kgo.Record) ([]*kgo.Record, error) {
			return outputsOf(r), h.handle(ctx, m, []*kgo.Record{r})
		}
	case h.batches:
		cfg.BatchSize = oneOf(h.r, 7, 50)
		cfg.HandleBatch = func(ctx context.Context, records []*kgo.Record) error { return h.handle(ctx, m, records) }
	default:
		cfg.Handle = func(ctx context.Context, r *kgo.Record) error { return h.handle(ctx, m, []*kgo.Record{r}) }
	}
	if h.someIsolate {
		cfg.IsolateKeys = h.r.IntN(2) == 0
	}
	cfg.Retries = math.MaxInt
	if cfg.DeadLetterTopic != "" {
		cfg.Retries = oneOf(h.r, -1, 2, math.MaxInt)
	}
	if !h.clean {
		cfg.Retries = oneOf(h.r, 1, 5)
		cfg.DrainTimeout = oneOf(h.r, 0, 100*time.Millisecond)
	}
	m.member = h.start(cfg, append(opts, m.link.Option())...)
	h.started = append(h.started, m)
	h.stops.Go(func() { h.checkSkipAdvice(m.wait()) })
	return m
}

// dial connects a member's link to the cluster. The connections of transforms lose responses.
func (h *history) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := h.Dial(ctx, network, address)
	if err != nil || h.transforms == nil {
		return conn, err
	}
	return &lossyConn{Conn: conn, loses: h.transforms.losesResponse}, nil
}

func (h *history) removeRandom() *historyMember {
	if len(h.members) == 0 {
		return nil
	}
	i := h.r.IntN(len(h.members))
	m := h.members[i]
	h.members = slices.Delete(h.members, i, i+1)
	return m
}

func (h *history) leave() {
	if m := h.removeRandom(); m != nil {
		err := m.stop()
		timedOut := errors.Is(err, rcworker.ErrDrainTimeout)
		require.False(h.t, h.clean && err != nil && !timedOut, "%v\n%s", err, &m.log)
		require.NotRegexp(h.t, "polling|DeadLetterTopic|cannot be written", fmt.Sprint(err), "no fault of a history needs action")
		h.warned = h.warned || timedOut || strings.Contains(m.log.String(), rcworker.ErrDrainTimeout.Error())
	}
}

func (h *history) deploy() {
	for len(h.members) > 0 {
		h.leave()
	}
	h.join()
	time.Sleep(time.Second)
}

// awaitJoins waits for the end of a classic rebalance. If a member is cut off while it waits for the
// response to a join, kfake can wait for it without end.
func (h *history) awaitJoins() {
	kafkatest.WaitWithTimeout(h.t, 5*time.Minute, "the joins", func(context.Context) (string, bool) {
		g := h.Fake().GroupInfo(group)
		return fmt.Sprintf("%+v", g), g == nil || !strings.HasSuffix(g.State, "Rebalance")
	})
}

// delayFollowerSyncs lets followers wait for a dead leader outside the group. If kfake expires a member that
// waits for its SyncGroup response, it counts one join too few, and the next rebalance may never end.
func (h *history) delayFollowerSyncs() {
	fake := h.Fake()
	awaitsLeader := func() bool {
		g := fake.GroupInfo(group)
		return g != nil && g.State == "CompletingRebalance"
	}
	fake.ControlKey(kmsg.SyncGroup.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		if len(req.(*kmsg.SyncGroupRequest).GroupAssignment) == 0 {
			fake.SleepControl(func() {
				for h.t.Context().Err() == nil && awaitsLeader() {
					_ = work(h.t.Context(), 10*time.Millisecond)
				}
			})
		}
		return nil, nil, false
	})
}

// crash ends a member's effects at once.
func (h *history) crash() {
	h.awaitJoins()
	if m := h.removeRandom(); m != nil {
		h.mu.Lock() // no handler or callback sees one change without the other
		m.crashed = true
		m.link.Disconnect()
		h.mu.Unlock()
		m.cancel()
	}
}

// loseSession cuts a member off for longer than its session timeout, while its handlers go on.
func (h *history) loseSession() {
	h.awaitJoins()
	if len(h.members) > 0 {
		m := oneOf(h.r, h.members...)
		h.expectLostSession()
		m.link.Disconnect()
		time.Sleep(8 * time.Second)
		m.link.Restore()
	}
}

// interruptCluster cuts all members off for longer than kgo takes a closed connection for a restart.
func (h *history) interruptCluster() {
	h.Applies("a long outage", true)
	h.awaitJoins()
	h.write()
	h.expectLostSession()
	defer h.Interrupt(0, oneOf(h.r, proxyOutages...))()
	oneOf(h.r, h.join, func() {})()
	time.Sleep(75 * time.Second)
}

// expectLostSession precedes a loss that its member may never report.
func (h *history) expectLostSession() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sessionLost = true
}

// isGone reports whether a record, or the origin of a dead letter, is of an earlier log. It needs the lock.
func (h *history) isGone(partition int32, r *kgo.Record) bool {
	return string(r.Value) != h.valueOf(partition)
}

func (h *history) handle(ctx context.Context, m *historyMember, records []*kgo.Record) error {
	lanes, d, fault := h.begin(m, records)
	err := work(ctx, d)
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, at := range lanes {
		delete(h.running, at)
	}
	switch {
	case err != nil:
		return err
	case m.crashed, fault == 0:
		return errHandler
	case fault == 1:
		panic("a bug")
	case h.cfg.DeadLetterTopic != "" && slices.ContainsFunc(records, isMalformed):
		return h.rejection(records)
	}
	for _, r := range records {
		partition := numberOf(r.Topic, r.Partition)
		if h.isGone(partition, r) {
			continue
		}
		h.finish(recordID{partition, r.Offset}, r.Key)
		if !slices.Contains(h.lanes[h.laneOf(partition, r.Key)], r.Offset) {
			h.t.Errorf("%d@%d is aborted", partition, r.Offset)
		}
	}
	return nil
}

func (h *history) rejection(records []*kgo.Record) error {
	if h.namesBad == 0 {
		return rcworker.Permanent(errHandler)
	}
	bad := rcworker.BadRecords{}
	for _, r := range records {
		if isMalformed(r) && len(bad) < h.namesBad {
			bad[r] = errHandler
		}
	}
	return bad
}

func isMalformed(r *kgo.Record) bool { return r.Offset%41 == 40 }

// begin checks the start of a handler, and draws its duration and its fault.
func (h *history) begin(m *historyMember, records []*kgo.Record) (lanes []memberLane, d time.Duration, fault int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	latest := map[int32]int64{}
	bytes := 0
	for _, r := range records {
		bytes += len(r.Key) + len(r.Value)
		partition := numberOf(r.Topic, r.Partition)
		previous, seen := latest[partition]
		latest[partition] = r.Offset
		switch {
		case seen && previous >= r.Offset:
			h.t.Errorf("partition %d is out of order in a batch", partition)
		case !seen && h.ordered():
			at := memberLane{m, h.laneOf(partition, r.Key)}
			h.enterLane(at, r)
			lanes = append(lanes, at)
		}
	}
	if len(latest) > 1 && !h.cfg.MixPartitions {
		h.t.Errorf("a batch has %d partitions", len(latest))
	}
	if len(records) == 0 || (len(records) > 1 && h.cfg.BatchBytes > 0 && int64(bytes) > h.cfg.BatchBytes) {
		h.t.Errorf("a batch has %d records and %d bytes", len(records), bytes)
	}
	d = oneOf(h.chance, 0, time.Millisecond, 10*time.Millisecond, 30*time.Millisecond)
	if h.chance.IntN(100) == 0 {
		d = time.Second
	}
	if r := records[0]; string(r.Value) == lostValue { // the call outlasts the change of the log
		d = time.Duration(h.chance.Int64N(int64(400 * time.Millisecond)))
		if string(r.Key) == slowKey {
			d = 2 * time.Second
		}
	}
	switch {
	case h.db.fails(h.chance, records):
		return lanes, h.db.failAfter, 0
	case !h.faulty:
		return lanes, d, -1
	default:
		return lanes, d, h.chance.IntN(50)
	}
}

func (h *history) enterLane(at memberLane, r *kgo.Record) {
	h.Applies("order", h.seesDeadLetters())
	if h.running[at] {
		h.t.Errorf("%v is in two handlers of a member", at.lane)
	}
	h.running[at] = true
	for _, earlier := range h.lanes[at.lane] {
		if earlier < r.Offset && h.handled[recordID{at.partition, earlier}] == 0 && h.seesDeadLetters() && !h.isGone(at.partition, r) {
			h.t.Errorf("%v: offset %d precedes %d", at.lane, r.Offset, earlier)
		}
	}
}

// seesDeadLetters is false if a record can be finished before its dead letter is written.
func (h *history) seesDeadLetters() bool { return h.transforms == nil || h.cfg.DeadLetterTopic == "" }

// OnProduceRecordUnbuffered counts a dead letter once the broker has acknowledged it.
func (h *history) OnProduceRecordUnbuffered(r *kgo.Record, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch id := originOf(r); {
	case err != nil, r.Topic != deadTopic, h.isGone(id.partition, r):
	case h.transforms == nil:
		h.finish(id, r.Key)
	default: // it is written again after an abort
		h.handled[id] = max(1, h.handled[id])
	}
}

func originOf(deadLetter *kgo.Record) recordID {
	partition, _ := strconv.Atoi(headerOf(deadLetter, rcworker.HeaderPartition))
	offset, _ := strconv.Atoi(headerOf(deadLetter, rcworker.HeaderOffset))
	return recordID{numberOf(headerOf(deadLetter, rcworker.HeaderTopic), int32(partition)), int64(offset)}
}

// checkCommits requires that no commit has passed an unhandled record.
func (h *history) checkCommits() (committed [historyPartitions]int64) {
	for partition := range int32(historyPartitions) {
		committed[partition] = max(0, h.resumesAt(partition, h.commitOf(partitionOf(partition))))
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for l, offsets := range h.lanes {
		for _, offset := range offsets {
			if offset < committed[l.partition] && h.handled[recordID{l.partition, offset}] == 0 {
				h.t.Fatalf("%d@%d is lost: the commit is %+v", l.partition, offset, h.commitOf(partitionOf(l.partition)))
			}
		}
	}
	return committed
}
