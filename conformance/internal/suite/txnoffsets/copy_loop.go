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

var familyOLoop = []*harness.Case{
	{
		ID: "O-08", Name: "read-process-write", Class: harness.Must, Profile: harness.Standard, Typical: 5 * time.Second, Limit: 4 * time.Minute,
		Requirement:  "workers that copy their input in transactions, and go on at the group's offsets after aborts and crashes, copy each record exactly once",
		Consequence:  "results are doubled or missing, which transactions were to prevent",
		Precondition: "enough transactions were committed, aborted, and left open by a crash",
		Log:          "three inputs: committed and aborted records | two outputs: each committed record once, for readers during and after it",
		KnownBugs:    "Tansu 0.6.0 and the mock cluster of librdkafka, where workers do input again",
		Requires:     offsetNeeds(harness.RequireStableVersion), Run: readProcessWrite,
	},
}

// Sizes of O-08.
const (
	copiers   = 3
	copyRuns  = 8  // transactions in each input, every fourth of them aborted
	copyMost  = 10 // records in one transaction of a worker
	copyBytes = 4 << 10
	copyLeast = 3 // commits, aborts and crashes of all workers, each
	copyTime  = 30 * time.Second

	copyRunsExtended = 112
	copyMostExtended = 40
)

// copying is what the workers of O-08 share.
type copying struct {
	t       *harness.T
	g       *harness.Group
	out     []outputOf
	runs    int
	most    int
	until   time.Time
	working atomic.Int32

	commits, aborts, crashes atomic.Int32
}

func readProcessWrite(t *harness.T) {
	c := &copying{t: t, g: t.NewGroup(), runs: copyRuns, most: copyMost}
	if t.Options().Profile.Includes(harness.Extended) {
		c.runs, c.most = copyRunsExtended, copyMostExtended
	}
	for _, p := range t.NewPartitions(2) {
		c.out = append(c.out, outputOf{p: p})
	}
	workers := c.workers()
	c.until = time.Now().Add(t.Scale(copyTime))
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
	c.witness(workers)

	want := wantedCopies(workers)
	t.Notef("%d records were copied in %d transactions; %d others were aborted, and %d left open by a crash",
		len(want), c.commits.Load(), c.aborts.Load(), c.crashes.Load())
	for i := range c.out {
		c.out[i].after = follow(t, c.out[i].p, func() bool { return true })
	}
	c.wantEachOnce("a reader during it", want, func(o outputOf) []harness.Record { return o.during })
	c.wantEachOnce("a reader after it", want, func(o outputOf) []harness.Record { return o.after })
	for _, w := range workers {
		w.wantPosition("at the end")
	}
}

// witness is that enough happened, or that a worker met the wrong offset before
// that: then its transactions had ended as the finding says.
func (c *copying) witness(workers []*copier) {
	if slices.ContainsFunc(workers, func(k *copier) bool { return k.astray > 0 }) {
		c.t.Precondition(true, "")
		return
	}
	for what, n := range map[string]int32{"committed": c.commits.Load(), "aborted": c.aborts.Load(), "left open by a crash": c.crashes.Load()} {
		c.t.Precondition(n >= copyLeast, "only %d transactions were %s in %v", n, what, c.t.Scale(copyTime))
	}
}

// workers prepare one input for each of them.
func (c *copying) workers() []*copier {
	workers := make([]*copier, copiers)
	var all []func()
	for i := range workers {
		b := c.t.NewExpectedLog()
		workers[i] = c.copier(i, b)
		a := b.NewProducer()
		all = append(all, func() {
			for n := range c.runs {
				a.Write(c.most)
				a.Write(c.most)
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

// wantEachOnce asserts that one reader of the outputs got each copy once.
func (c *copying) wantEachOnce(who string, want []string, read func(outputOf) []harness.Record) {
	seen := map[string]string{} // where a copy was first
	for _, o := range c.out {
		for _, d := range read(o) {
			value, place := string(d.Value), fmt.Sprintf("%s@%d", o.p, d.Offset)
			if first, twice := seen[value]; twice {
				c.t.Expect(false, o.p, d.Offset, who+" gets each record's copy once", fmt.Sprintf("the copy of %s is at %s and at %s", value, first, place))
				continue
			}
			seen[value] = place
		}
	}
	for _, value := range want {
		if _, ok := seen[value]; !ok {
			c.t.Expect(false, c.out[0].p, -1, who+" gets each record's copy", fmt.Sprintf("the copy of %s, which was committed, is missing", value))
		}
		delete(seen, value)
	}
	for value, place := range seen {
		c.t.Expect(false, c.out[0].p, -1, who+" gets copies that were committed, and no others", fmt.Sprintf("%s has the copy of %s", place, value))
	}
}

// outputOf is a partition that workers copy to, and what its readers got.
type outputOf struct {
	p             model.Partition
	during, after []harness.Record
}

// copier is a worker that copies one input.
type copier struct {
	*copying
	index int
	in    *harness.ExpectedLog
	end   int64 // of its input: one past the last committed record
	w     *harness.Producer
	rand  *rand.Rand

	position int64 // where the next transaction begins
	done     int64 // where the group has to be, by the transactions that were committed
	astray   int   // times that the group was somewhere else
}

// straying is how often a worker follows an offset that is wrong, for what
// comes of it to be seen in the output.
const straying = 3

func (c *copying) copier(index int, in *harness.ExpectedLog) *copier {
	return &copier{
		copying: c, index: index, in: in, w: c.t.NewProducer(), done: wire.NoOffset,
		rand: rand.New(rand.NewPCG(c.t.Rand.Uint64(), uint64(index))),
	}
}

// course is what becomes of one transaction of a worker.
type course int8

const (
	thenCommit course = iota
	thenAbort         // and the worker goes on at the group's offset
	crashEarly        // with records written, before the offset
	crashLate         // with the offset pending
	crashAfter        // right after its commit was acknowledged
)

// courses are as likely as they are often here.
var courses = []course{
	thenCommit, thenCommit, thenCommit, thenCommit, thenCommit, thenCommit,
	thenAbort, thenAbort, crashEarly, crashLate, crashAfter,
}

// copyAll copies the input to its end, as far as time allows.
func (k *copier) copyAll() {
	for k.position < k.end && k.astray < straying && time.Now().Before(k.until) {
		k.copySome(courses[k.rand.IntN(len(courses))])
	}
}

// copySome is one transaction.
func (k *copier) copySome(how course) {
	next := k.write(k.read())
	if how != crashEarly {
		k.w.CommitOffset(k.g, k.in.Partition, next)
	}
	switch how {
	case thenCommit:
		k.w.EndTxn(true)
		k.commits.Add(1)
		k.position, k.done = next, next
		return
	case thenAbort:
		k.w.EndTxn(false)
		k.aborts.Add(1)
	case crashAfter:
		k.w.EndTxn(true)
		k.commits.Add(1)
		k.done = next
		k.w = k.w.Fence()
	case crashEarly, crashLate:
		k.crashes.Add(1)
		k.w = k.w.Fence()
	}
	if !k.wantPosition("after a transaction that " + how.String()) {
		k.astray++
	}
}

func (c course) String() string {
	switch c {
	case thenCommit, crashAfter:
		return "was committed"
	case thenAbort:
		return "was aborted"
	case crashEarly, crashLate:
	}
	return "a crash left open, and a new instance took over"
}

// wantPosition asks for the group's offset, goes there, and asserts that it is
// where the worker's committed transactions have left it.
func (k *copier) wantPosition(when string) bool {
	got := settledOffset(k.g, k.in.Partition)
	if got.Code != 0 && !got.Is(wire.NoOffset) {
		k.t.StopRejected("OffsetFetch of "+k.g.Name, kmsg.NewPtrOffsetFetchRequest(), got.Code)
	}
	k.position = max(got.Offset, 0)
	return k.t.Expect(got.Is(k.done), k.in.Partition, -1,
		fmt.Sprintf("%s, OffsetFetch: %s, as committed", when, wire.GroupOffset{Offset: k.done}), got.String())
}

// read returns the next few records of the input.
func (k *copier) read() []harness.Record {
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: fmt.Sprintf("copier %d", k.index), PartitionMaxBytes: copyBytes}
	for deadline := time.Now().Add(k.t.Scale(harness.SettleTimeout)); ; {
		a := k.t.Fetch(k.in.Partition, k.position, spec)
		k.t.RequireReadable(a)
		records, err := harness.VisibleRecords(a.FetchObservation)
		switch {
		case err != nil:
			k.t.Inconclusivef("reading %s at %d: %v", k.in.Partition, k.position, err)
		case len(records) > 0:
			return records[:min(len(records), 1+k.rand.IntN(k.most))]
		case a.End() > k.position:
			k.position = a.End() // aborted records and markers
		case time.Now().After(deadline):
			k.t.Inconclusivef("reading %s: nothing at offset %d, below the last committed record", k.in.Partition, k.position)
		}
	}
}

// write writes a copy of each record, half of them to each output, and returns
// where the input goes on.
func (k *copier) write(records []harness.Record) (next int64) {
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

// copyOf is the copy of a record of the input.
func (k *copier) copyOf(offset int64) string { return fmt.Sprintf("%s@%d", k.in.Partition, offset) }

// wantedCopies are those of all records that the workers have behind them.
func wantedCopies(workers []*copier) []string {
	var want []string
	for _, k := range workers {
		for _, offset := range k.in.Visible(0, k.done) {
			want = append(want, k.copyOf(offset))
		}
	}
	return want
}

// follow reads a partition at read_committed from its beginning, until
// everything is written and everything that was is behind it.
func follow(t *harness.T, p model.Partition, written func() bool) (got []harness.Record) {
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: "follower of " + p.String(), MaxWait: 100 * time.Millisecond}
	idle := time.Now()
	for from := int64(0); ; {
		all := written() // before the look, so that it sees all
		a := t.Fetch(p, from, spec)
		t.RequireReadable(a)
		records, err := harness.VisibleRecords(a.FetchObservation)
		if err != nil {
			t.Inconclusivef("reading %s at %d: %v", p, from, err)
		}
		got = append(got, records...)
		switch {
		case a.End() > from:
			from, idle = a.End(), time.Now()
		case all && from >= t.HighWatermark(p):
			return got
		case !all:
			idle = time.Now()
		case time.Since(idle) > t.Scale(harness.SettleTimeout):
			t.Inconclusivef("reading %s: nothing at offset %d, below the high watermark", p, from)
		}
	}
}
