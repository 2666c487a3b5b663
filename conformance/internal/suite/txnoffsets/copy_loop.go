package txnoffsets

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

var copyLoopCases = []*harness.Case{
	{
		ID: "O-08", Name: "read-process-write", Class: harness.Must, Profile: harness.Standard, Typical: 5 * time.Second, Limit: 4 * time.Minute, MarkersOptional: true,
		Requirement:  "workers that copy their input in transactions, and resume from the group's offsets after aborts and crashes, copy each record exactly once",
		Consequence:  "results are duplicated or lost despite the use of transactions",
		Precondition: "enough transactions were committed, aborted, and left open by a crash",
		Log:          "three inputs: committed and aborted records | two outputs: each committed record once, read during and after the copy",
		KnownBugs:    "Tansu 0.6.0 and librdkafka's mock cluster, where workers reprocess input",
		Requires:     offsetPrerequisites(harness.RequireStableVersion), Run: readProcessWrite,
	},
}

// Workload parameters for O-08.
const (
	copiers       = 3
	inputTxns     = 8  // transactions per input; every fourth is aborted
	maxTxnRecords = 10 // maximum records per worker transaction
	copyBytes     = 4 << 10
	minPerOutcome = 3 // minimum each of commits, aborts and crashes, across all workers
	copyTime      = 30 * time.Second

	inputTxnsExtended     = 112
	maxTxnRecordsExtended = 40
)

// copyJob is the state shared by the workers of O-08.
type copyJob struct {
	t          *harness.T
	g          *harness.Group
	out        []output
	txns       int
	maxRecords int
	deadline   time.Time
	working    atomic.Int32

	commits, aborts, crashes atomic.Int32
}

func readProcessWrite(t *harness.T) {
	c := &copyJob{t: t, g: t.NewGroup(), txns: inputTxns, maxRecords: maxTxnRecords}
	if t.Options().Profile.Includes(harness.Extended) {
		c.txns = inputTxnsExtended
		c.maxRecords = maxTxnRecordsExtended
	}
	for _, p := range t.NewPartitions(2) {
		c.out = append(c.out, output{p: p})
	}
	workers := c.workers()
	c.deadline = time.Now().Add(t.Scale(copyTime))
	c.working.Store(copiers)
	var all []func()
	for _, w := range workers {
		all = append(all, func() {
			defer c.working.Add(-1)
			w.copyAll()
		})
	}
	for i := range c.out {
		o := &c.out[i]
		all = append(all, func() { o.during = follow(t, o.p, func() bool { return c.working.Load() == 0 }) })
	}
	t.Concurrently(all...)
	c.checkPrecondition(workers)

	want := wantedCopies(workers)
	t.Notef("%d records were copied in %d transactions; %d others were aborted, and %d left open by a crash",
		len(want), c.commits.Load(), c.aborts.Load(), c.crashes.Load())
	for i := range c.out {
		c.out[i].after = follow(t, c.out[i].p, func() bool { return true })
	}
	c.wantEachOnce("a consumer reading during the copy", want, func(o output) []harness.Delivered { return o.during })
	c.wantEachOnce("a consumer reading after the copy", want, func(o output) []harness.Delivered { return o.after })
	for _, w := range workers {
		w.wantPosition("at the end")
	}
}

// checkPrecondition requires enough commits, aborts and crashes. A worker that fetched a
// wrong group offset also satisfies the precondition, because that finding is
// conclusive.
func (c *copyJob) checkPrecondition(workers []*copier) {
	if slices.ContainsFunc(workers, func(k *copier) bool { return k.wrongOffsets > 0 }) {
		c.t.PreconditionMet()
		return
	}
	for what, n := range map[string]int32{"committed": c.commits.Load(), "aborted": c.aborts.Load(), "left open by a crash": c.crashes.Load()} {
		c.t.Precondition(n >= minPerOutcome, "only %d transactions were %s in %v", n, what, c.t.Scale(copyTime))
	}
}

// workers creates the workers and fills an input partition for each.
func (c *copyJob) workers() []*copier {
	workers := make([]*copier, copiers)
	var all []func()
	for i := range workers {
		b := c.t.NewExpectedLog()
		workers[i] = c.copier(i, b)
		a := b.NewProducer()
		all = append(all, func() {
			for n := range c.txns {
				a.Write(c.maxRecords)
				a.Write(c.maxRecords)
				a.FinishNoWait(n%4 != 2)
			}
			b.WaitMarkers(a)
		})
	}
	c.t.Concurrently(all...)
	for _, w := range workers {
		w.end = slices.Max(w.in.Visible(0, w.in.T.HighWatermark(w.in.Partition))) + 1
	}
	return workers
}

// wantEachOnce asserts that a consumer of the outputs received each copy in want
// exactly once, and nothing else.
func (c *copyJob) wantEachOnce(consumer string, want []string, read func(output) []harness.Delivered) {
	seen := map[string]string{} // location of each copy's first occurrence
	for _, o := range c.out {
		for _, d := range read(o) {
			value := string(d.Value)
			location := fmt.Sprintf("%s@%d", o.p, d.Offset)
			if first, twice := seen[value]; twice {
				c.t.Expect(false, o.p, d.Offset, consumer+" receives each copied record once", fmt.Sprintf("the copy of %s is at %s and at %s", value, first, location))
				continue
			}
			seen[value] = location
		}
	}
	for _, value := range want {
		if _, ok := seen[value]; !ok {
			c.t.Expect(false, c.out[0].p, -1, consumer+" receives every copied record", fmt.Sprintf("the copy of %s, which was committed, is missing", value))
		}
		delete(seen, value)
	}
	for value, location := range seen {
		c.t.Expect(false, c.out[0].p, -1, consumer+" receives only committed copies", fmt.Sprintf("%s has the copy of %s", location, value))
	}
}

// output is an output partition and the records consumed from it during and
// after the copy.
type output struct {
	p             model.Partition
	during, after []harness.Delivered
}

// copier is a worker that copies one input.
type copier struct {
	*copyJob
	index int
	in    *harness.ExpectedLog
	end   int64 // offset after the input's last committed record
	w     *harness.Producer
	rand  *rand.Rand

	position     int64 // input offset at which the next transaction starts
	committed    int64 // expected group offset, given the committed transactions
	wrongOffsets int   // number of times the group offset was wrong
}

// maxWrongOffsets is the number of wrong group offsets after which a worker stops.
// Until then it resumes from them, so that their effect shows in the output.
const maxWrongOffsets = 3

func (c *copyJob) copier(index int, in *harness.ExpectedLog) *copier {
	return &copier{
		copyJob: c, index: index, in: in, w: c.t.NewProducer(), committed: wire.NoOffset,
		rand: rand.New(rand.NewPCG(c.t.Rand.Uint64(), uint64(index))),
	}
}

// txnEnding is the way a worker's transaction ends.
type txnEnding int8

const (
	thenCommit txnEnding = iota
	thenAbort            // abort, then resume from the group offset
	crashEarly           // crash after writing records, before TxnOffsetCommit
	crashLate            // crash with the offset pending
	crashAfter           // crash right after the commit is acknowledged
)

// txnEndings is sampled uniformly, so repeated entries are more likely.
var txnEndings = []txnEnding{
	thenCommit, thenCommit, thenCommit, thenCommit, thenCommit, thenCommit,
	thenAbort, thenAbort, crashEarly, crashLate, crashAfter,
}

// copyAll copies until the input ends, the deadline passes or too many group
// offsets were wrong.
func (k *copier) copyAll() {
	for k.position < k.end && k.wrongOffsets < maxWrongOffsets && !k.t.Overdue(time.Now(), k.deadline) {
		k.copySome(txnEndings[k.rand.IntN(len(txnEndings))])
	}
}

// copySome copies a few records in one transaction.
func (k *copier) copySome(how txnEnding) {
	next := k.write(k.read())
	if how != crashEarly {
		k.w.CommitOffset(k.g, k.in.Partition, next)
	}
	switch how {
	case thenCommit:
		k.w.EndTxn(true)
		k.commits.Add(1)
		k.position = next
		k.committed = next
		return
	case thenAbort:
		k.w.EndTxn(false)
		k.aborts.Add(1)
	case crashAfter:
		k.w.EndTxn(true)
		k.commits.Add(1)
		k.committed = next
		k.w = k.w.Fence()
	case crashEarly, crashLate:
		k.crashes.Add(1)
		k.w = k.w.Fence()
	}
	if !k.wantPosition("after a transaction that " + how.String()) {
		k.wrongOffsets++
	}
}

func (c txnEnding) String() string {
	switch c {
	case thenCommit, crashAfter:
		return "was committed"
	case thenAbort:
		return "was aborted"
	case crashEarly, crashLate:
	}
	return "was left open by a crash and fenced by a new instance"
}

// wantPosition seeks to the group's offset and asserts that it matches the
// worker's last committed transaction.
func (k *copier) wantPosition(when string) bool {
	got := waitStableOffset(k.g, k.in.Partition)
	if got.Code != 0 && !got.Is(wire.NoOffset) {
		k.t.StopRejected("OffsetFetch for "+k.g.Name, kmsg.NewPtrOffsetFetchRequest(), got.Code)
	}
	k.position = max(got.Offset, 0)
	return k.t.Expect(got.Is(k.committed), k.in.Partition, -1,
		fmt.Sprintf("%s, OffsetFetch: %s, as committed", when, wire.GroupOffset{Offset: k.committed}), got.String())
}

// read returns the next few records of the input.
func (k *copier) read() []harness.Delivered {
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: fmt.Sprintf("copier %d", k.index), PartitionMaxBytes: copyBytes}
	for deadline := time.Now().Add(k.t.Scale(harness.SettleTimeout)); ; {
		a := k.t.Fetch(k.in.Partition, k.position, spec)
		k.t.RequireReadable(a)
		records, err := harness.VisibleRecords(a.FetchObservation)
		switch {
		case err != nil:
			k.t.Inconclusivef("reading %s at %d: %v", k.in.Partition, k.position, err)
		case len(records) > 0:
			return records[:min(len(records), 1+k.rand.IntN(k.maxRecords))]
		case a.End() > k.position:
			k.position = a.End() // aborted records and markers
		case k.t.Overdue(a.Sent, deadline):
			k.t.Inconclusivef("reading %s: no data at offset %d, below the last committed record", k.in.Partition, k.position)
		}
	}
}

// write distributes copies of the records across the outputs and returns the
// next input offset.
func (k *copier) write(records []harness.Delivered) (next int64) {
	values := make([][][]byte, len(k.out))
	for _, d := range records {
		to := int(d.Offset) % len(k.out)
		values[to] = append(values[to], []byte(k.copyOf(d.Offset)))
		next = d.Offset + 1
	}
	for i, o := range k.out {
		if len(values[i]) > 0 {
			k.w.WriteValues(o.p, values[i])
		}
	}
	return next
}

// copyOf returns the output value for the input record at offset.
func (k *copier) copyOf(offset int64) string { return fmt.Sprintf("%s@%d", k.in.Partition, offset) }

// wantedCopies returns the output values for all visible input records below the
// workers' committed offsets.
func wantedCopies(workers []*copier) []string {
	var want []string
	for _, k := range workers {
		for _, offset := range k.in.Visible(0, k.committed) {
			want = append(want, k.copyOf(offset))
		}
	}
	return want
}

// follow reads a partition at read_committed from offset 0 until written returns
// true and the position reaches the high watermark.
func follow(t *harness.T, p model.Partition, written func() bool) (got []harness.Delivered) {
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: "follower of " + p.String(), MaxWait: 100 * time.Millisecond}
	idle := time.Now()
	for from := int64(0); ; {
		all := written() // check first, so that the fetch sees every write
		a := t.Fetch(p, from, spec)
		t.RequireReadable(a)
		records, err := harness.VisibleRecords(a.FetchObservation)
		if err != nil {
			t.Inconclusivef("reading %s at %d: %v", p, from, err)
		}
		got = append(got, records...)
		switch {
		case a.End() > from:
			from = a.End()
			idle = time.Now()
		case all && t.NothingToFetch(p, from, t.HighWatermark(p)):
			return got
		case !all:
			idle = time.Now()
		case t.Overdue(time.Now(), idle.Add(t.Scale(harness.SettleTimeout))):
			t.Inconclusivef("reading %s: no data at offset %d, below the high watermark", p, from)
		}
	}
}
