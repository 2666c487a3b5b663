package markertest

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// faultyCase is a topic whose first partitions have faulty logs, and the conditions under which a group reads it.
type faultyCase struct {
	logs []*faultyLog
	readConditions
}

type readConditions struct {
	Brokers, Backlogs  int           // the latter are further partitions, without transactions
	BatchBytes         int           // of the transactions
	MaxBatches         int           // of a response for a faulty log
	Delay              time.Duration // of each response
	Bandwidth          int
	Rebalances         []time.Duration // the times of those during the read; more follow it
	ReplicaFetchBytes  int32
	RefusesLookAheads  bool
	LittleRoom, Faulty bool
}

const (
	faultyPartitionBytes = 20_000
	// laterRebalances are enough for a wait of a second to add up to the limit.
	laterRebalances = 6
)

func drawFaultyCase(r *rand.Rand) *faultyCase {
	c := &faultyCase{readConditions: readConditions{
		Brokers: pick(r, 1, 1, 3), BatchBytes: 10, MaxBatches: pick(r, 1, 2, 5, 0),
		Delay:             pick(r, time.Millisecond, time.Millisecond, time.Millisecond, 20*time.Millisecond, 100*time.Millisecond, time.Second),
		ReplicaFetchBytes: pick[int32](r, 1, 500, 1<<20), RefusesLookAheads: r.IntN(5) == 0, Faulty: r.IntN(5) > 0,
	}}
	switch r.IntN(6) {
	case 0:
		c.LittleRoom = true
		c.BatchBytes = 600_000 // one fits
	case 1, 2, 3:
		c.BatchBytes = 5000
		c.Bandwidth = pick(r, 30_000, 100_000, 200_000)
		c.Backlogs = pick(r, 0, 4, 12)
	}
	for range pick(r, 0, 0, 1, 3) {
		c.Rebalances = append(c.Rebalances, time.Duration(r.Int64N(int64(pick(r, 50*time.Millisecond, 5*time.Second)))))
	}
	slices.Sort(c.Rebalances)
	for range pick(r, 1, 1, 2, 4) {
		c.logs = append(c.logs, drawFaultyLog(r, c.Faulty, c.BatchBytes))
	}
	return c
}

// faultyRead is the result for one faultyLog.
type faultyRead struct {
	Returned []int64
	Next     int64
	Wrong    []int64 // the offsets that have leaked or were skipped
	Held     bool
	// Interrupted has the position at each rebalance before a hold.
	Interrupted []int64

	stub *rctest.StubPartition
	lsos []int64 // those that it has yet to reach
}

// faultyReader reads a faultyCase.
type faultyReader struct {
	*faultyCase
	t        *testing.T
	env      *rctest.Env
	consumer *rcconsumer.Consumer

	mu       sync.Mutex // guards reads against the group's goroutine
	reads    []*faultyRead
	assigned int // the number of assignments
}

func (c *faultyCase) read(t *testing.T, opts ...kgo.Opt) (reads []*faultyRead, warned bool) {
	rctest.WithSerialEnv(t, c.Brokers, int32(len(c.logs)+c.Backlogs), func(t *testing.T, env *rctest.Env) {
		r := &faultyReader{faultyCase: c, t: t, env: env}
		var warnings rctest.WarningLog
		r.start(append(opts, kgo.WithLogger(&warnings)))
		for _, at := range c.Rebalances {
			r.pollUntil(func() bool { return env.Elapsed() >= at })
			r.rebalance()
		}
		r.pollUntil(r.done)
		for i := 0; i < laterRebalances && slices.ContainsFunc(r.reads, func(read *faultyRead) bool { return read.Held }); i++ {
			r.rebalance()
			r.pollUntil(r.done)
		}
		env.Sleep(time.Second) // a poll can precede the warning

		for p, read := range r.reads {
			require.IsIncreasing(t, read.Returned)
			for offset := c.logs[p].start; offset < read.Next; offset++ {
				if slices.Contains(read.Returned, offset) != slices.Contains(c.logs[p].committed, offset) {
					read.Wrong = append(read.Wrong, offset)
				}
			}
		}
		reads = r.reads
		warned = len(warnings.Lines()) > 0
	})
	return reads, warned
}

func (r *faultyReader) start(opts []kgo.Opt) {
	for p, l := range r.logs {
		r.reads = append(r.reads, &faultyRead{Next: l.start, lsos: l.lsos, stub: r.serve(int32(p), l)})
	}
	for i := range r.Backlogs {
		r.env.Stub(int32(len(r.logs)+i), rctest.BatchesOf(20, 1, faultyPartitionBytes/2-100, batchtest.None)...)
	}
	r.env.Update(func() { r.env.FetchDelay = r.Delay })
	r.env.EnableCompaction()
	link := r.env.NewLink()
	link.SetShape(testnet.Shape{Bandwidth: r.Bandwidth})

	opts = append(opts, link.Option(), rcconsumer.ReplicaFetchBytes(r.ReplicaFetchBytes), kgo.FetchMaxPartitionBytes(faultyPartitionBytes),
		kgo.Balancers(kgo.RangeBalancer()), rctest.ManualCommit, rctest.AdjustOffsets(r.resume))
	if r.LittleRoom {
		opts = append(opts, rcconsumer.BufferBytes(1))
	}
	r.consumer = r.env.Consumer(rctest.InGroup(opts...)...)
}

func (r *faultyReader) serve(partition int32, l *faultyLog) *rctest.StubPartition {
	stub := r.env.Stub(partition, l.log...)
	r.env.Update(func() {
		stub.LSO = l.lsos[0]
		stub.MaxBatches = r.MaxBatches
		stub.Distort = func(pf rctest.PartitionFetch, serve rctest.Serve) *kmsg.FetchResponseTopicPartition {
			p := serve(pf.Offset)
			if pf.Isolation == 1 {
				p.AbortedTransactions = l.list(pf.Offset)
			} else if r.RefusesLookAheads {
				p = rctest.ErrorPartition(kerr.PolicyViolation)
			}
			return p
		}
	})
	return stub
}

// resume starts an assignment after the returned records.
func (r *faultyReader) resume(offsets map[string]map[int32]kgo.Offset) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.assigned++
	for p, read := range r.reads {
		offsets[rctest.Topic][int32(p)] = rctest.Exactly(read.Next)
	}
}

// rebalance returns once the next assignment has begun. No poll runs meanwhile, so Next is current.
func (r *faultyReader) rebalance() {
	assignments := func() int {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.assigned
	}
	rctest.Eventually(r.t, "the first assignment", func() bool { return assignments() > 0 })
	before := assignments()
	for _, read := range r.reads {
		if !read.Held {
			read.Interrupted = append(read.Interrupted, read.Next)
		}
	}
	r.consumer.ForceRebalance()
	rctest.Eventually(r.t, "the next assignment", func() bool { return assignments() > before })
}

func (r *faultyReader) pollUntil(done func() bool) {
	for !done() {
		require.Less(r.t, r.env.Elapsed(), time.Hour, "stalled")
		fetches := rctest.Poll(r.consumer, 100*time.Millisecond)
		if err := fetches.Err(); err != nil && !rctest.TimedOut(fetches) {
			require.ErrorAs(r.t, err, new(*rcconsumer.AnomalyError))
		}
		for record := range fetches.RecordsAll() {
			if p := int(record.Partition); p < len(r.reads) {
				r.reads[p].Returned = append(r.reads[p].Returned, record.Offset)
			}
		}
		for p, read := range r.reads {
			r.follow(read, r.position(p))
		}
	}
}

func (r *faultyReader) position(p int) rcconsumer.Position {
	pos, _ := r.consumer.Position(rctest.Topic, int32(p))
	return pos
}

// follow records a position, and moves the LSO once it has been reached.
func (r *faultyReader) follow(read *faultyRead, pos rcconsumer.Position) {
	require.False(r.t, read.Held && pos.Next > read.Next, "a later assignment has passed the hold at %d", read.Next)
	require.False(r.t, pos.Hold != nil && pos.CaughtUp())
	r.mu.Lock()
	read.Next = max(read.Next, pos.Next)
	r.mu.Unlock()
	read.Held = read.Held || pos.Hold != nil
	if len(read.lsos) > 0 && pos.CaughtUp() && pos.LastStableOffset >= read.lsos[0] {
		read.lsos = read.lsos[1:]
		if len(read.lsos) > 0 {
			r.env.UpdateOffsets(func() { read.stub.LSO = read.lsos[0] })
		}
	}
}

func (r *faultyReader) done() bool {
	for p, read := range r.reads {
		if len(read.lsos) > 0 && r.position(p).Hold == nil {
			return false
		}
	}
	return true
}

// mayReachLimit reports whether the wait of t can reach a limit on its own. Other partitions are no reason.
func (c *faultyCase) mayReachLimit(l *faultyLog, t *faultyTxn, read *faultyRead) bool {
	first, end := max(l.start, l.beginningOf(t)), l.endOf(t)
	beyondLSO := slices.ContainsFunc(l.lsos, func(lso int64) bool { return first < lso && lso <= end })
	bytes := int(end-first+1) * (c.BatchBytes + 100)
	switch {
	case end < 0, beyondLSO && c.RefusesLookAheads:
		return true
	case l.mayBeListed(t) && (bytes >= int(c.ReplicaFetchBytes) || c.RefusesLookAheads): // the shorter limit
		return true
	}

	// A response may follow an empty one at the other isolation level.
	perResponse := max(1, min(cmp.Or(c.MaxBatches, len(l.log)), faultyPartitionBytes/(c.BatchBytes+100)))
	own := 2 * c.Delay * time.Duration(1+int(end-first)/perResponse)
	if c.Bandwidth > 0 {
		own += time.Duration(bytes+faultyPartitionBytes) * time.Second / time.Duration(c.Bandwidth)
	}
	if beyondLSO {
		own += 200*time.Millisecond + 2*c.Delay
	}
	reads := 1 // the time of an interrupted read carries over
	for _, at := range read.Interrupted {
		if at <= t.offsets[len(t.offsets)-1] {
			reads++
		}
	}
	return own*time.Duration(reads) >= markerwait.MaxTime
}

// The invariants that apply only to some cases.
const (
	correctsList    = "a marker corrects a list"
	correctsSlowly  = "it does so beside backlogs on a slow link"
	holdsPartition  = "an unwritten marker must hold its partition"
	waivesExactness = "a wrong list decides at a limit"
)

// check requires the result that the log shows, for each transaction whose wait reaches no limit.
func (c *faultyCase) check(t *testing.T, l *faultyLog, read *faultyRead, coverage *testseed.Case) {
	misjudged := l.misjudgedByAnyList()
	require.Subset(t, misjudged, read.Wrong)
	require.True(t, l.has(unwrittenMarker) || !read.Held)

	for _, txn := range l.txns {
		last, end := txn.offsets[len(txn.offsets)-1], l.endOf(txn)
		if last < l.start || txn.fault == removedMarker {
			continue
		}
		if c.mayReachLimit(l, txn, read) {
			coverage.Applies(waivesExactness, slices.ContainsFunc(txn.offsets, func(o int64) bool { return slices.Contains(read.Wrong, o) }))
			continue
		}
		for _, offset := range txn.offsets {
			switch {
			case offset < l.start:
			case txn.fault == unwrittenMarker:
				if coverage.Applies(holdsPartition, !l.hasGap(last, end)) {
					require.True(t, read.Held && read.Next <= offset, "offset %d is not held", offset)
				}
			case !l.hasGap(offset, end): // otherwise the marker may be that of a later transaction
				require.NotContains(t, read.Wrong, offset)
				if coverage.Applies(correctsList, offset < read.Next && slices.Contains(misjudged, offset)) {
					coverage.Applies(correctsSlowly, c.Backlogs > 0)
				}
			}
		}
	}
}

// The control trusts each list. The default is wrong about no record that every list gets right, and is never silently
// wrong where the control warns.
func TestRandomFaultyLogs(t *testing.T) {
	coverage := testseed.NewCoverage(t, map[string]int{correctsList: 8, correctsSlowly: 2, holdsPartition: 4, waivesExactness: 2})
	for i, seed := range testseed.Series(t, cmp.Or(*replicaCases, kafkatest.ByTier[uint64](60, 300, 3000))) {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			c := drawFaultyCase(rand.New(rand.NewPCG(seed, 4)))
			t.Logf("%+v", c.readConditions)
			reads, warned := c.read(t)
			counted := coverage.NewCase()
			for p, l := range c.logs {
				t.Logf("partition %d: %v\n%+v", p, l, *reads[p])
				c.check(t, l, reads[p], counted)
			}

			require.True(t, c.Faulty || !warned)
			if len(c.logs) == 1 && len(c.Rebalances) == 0 && len(reads[0].Wrong) > 0 && !warned { // a rebalance hides a late marker
				_, controlWarned := c.read(t, rctest.TrustList)
				require.False(t, controlWarned)
			}
		})
	}
}
