package lso

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// Parameters of L-11. The limits on producers and sample size bound its memory
// use.
const (
	loadTime         = 10 * time.Second
	maxLoadTime      = 60 * time.Second // upper limit if there are too few samples after loadTime
	loadSamples      = 20               // required samples with an open transaction
	loadProducers    = 8
	loadTransactions = 300 // per producer
	sampleEvery      = 10 * time.Millisecond
	sampleBytes      = 16 << 10
)

// load is the state shared by the producers and the sampler of L-11.
type load struct {
	t       *harness.T
	p       model.Partition
	begun   time.Time
	stopped atomic.Bool // set after a violation or an error

	committed, aborted atomic.Int64 // transaction totals

	openSamples atomic.Int64 // samples with a transaction open throughout the request
	advances    atomic.Int64 // number of times the LSO advanced

	// Only the sampler goroutine uses these fields.
	history  model.MonotonicityChecker
	position int64
	lso      int64
}

func lsoUnderLoad(t *harness.T) {
	l := &load{t: t, p: t.NewPartition()}
	functions := []func(){l.sample}
	for range loadProducers {
		w := t.NewProducer()
		random := rand.New(rand.NewPCG(t.Rand.Uint64(), t.Rand.Uint64()))
		functions = append(functions, func() { l.produce(w, random) })
	}
	l.begun = time.Now()
	t.Concurrently(functions...)
	// A violation stops the load early and is valid regardless of the sample count.
	t.Precondition(l.stopped.Load() || l.hasEnoughSamples(), "%s: only %d samples were taken with a transaction open", l.p, l.openSamples.Load())
	t.Notef("%d commits and %d aborts, %d samples with a transaction open, %d LSO advances",
		l.committed.Load(), l.aborted.Load(), l.openSamples.Load(), l.advances.Load())
	t.ExpectAs(harness.Live, t.TryWaitStable(l.p), l.p, t.LSO(l.p), "the LSO at the high watermark after all transactions ended",
		"LSO below the high watermark after "+t.Scale(harness.SettleTimeout).String())
}

func (l *load) hasEnoughSamples() bool { return l.openSamples.Load() >= loadSamples }

func (l *load) running() bool {
	if l.stopped.Load() {
		return false
	}
	return time.Since(l.begun) < loadTime || !l.hasEnoughSamples() && !l.t.Overdue(time.Now(), l.begun.Add(l.t.Scale(maxLoadTime)))
}

// stopOnPanic stops the other goroutines if the calling goroutine panics. It
// must be deferred.
func (l *load) stopOnPanic() {
	if cause := recover(); cause != nil {
		l.stopped.Store(true)
		panic(cause)
	}
}

func (l *load) produce(w *harness.Producer, random *rand.Rand) {
	defer l.stopOnPanic()
	for n := 0; n < loadTransactions && l.running(); n++ {
		for range 1 + random.IntN(3) {
			w.Write(l.p, 1+random.IntN(3))
			l.pause(random)
		}
		commit := random.IntN(4) > 0
		w.EndTxn(commit)
		if commit {
			l.committed.Add(1)
		} else {
			l.aborted.Add(1)
		}
		l.pause(random)
	}
}

func (l *load) pause(random *rand.Rand) {
	l.t.Sleep(time.Duration(random.IntN(20))*time.Millisecond, "the producer's next step")
}

// sample fetches repeatedly at read_committed. Every fifth iteration also checks
// a read_uncommitted Fetch and ListOffsets.
func (l *load) sample() {
	defer l.stopOnPanic()
	for n := 0; l.running(); n++ {
		l.checkFetch(model.ReadCommitted, l.position)
		if n%5 == 4 {
			l.checkFetch(model.ReadUncommitted, l.position)
			l.checkListOffsets()
		}
		l.t.Sleep(sampleEvery, "the next sample")
	}
}

func (l *load) checkFetch(isolation int8, offset int64) {
	a := l.t.Fetch(l.p, offset, harness.FetchSpec{Isolation: isolation, Lane: "sampler", PartitionMaxBytes: sampleBytes})
	if !l.t.WantNoError(a) {
		l.stopped.Store(true)
		return
	}
	before := l.history.Previous(a.FetchObservation)
	violations, _ := l.history.Check(a.FetchObservation)
	if len(violations) > 0 && !l.t.SameLeaderEpoch(before, a.FetchObservation) {
		violations = nil // left to the final invariant check of all responses
	}
	violations = append(violations, model.CheckOpenTransactions(a.FetchObservation)...)
	for _, b := range violations {
		l.t.Expect(false, l.p, b.Offset, b.Expected, b.Observed)
		l.stopped.Store(true)
	}
	if isolation == model.ReadUncommitted {
		return
	}
	l.position = a.End()
	if len(a.OpenTxns) > 0 {
		l.openSamples.Add(1)
	}
	if a.LastStableOffset > l.lso {
		l.lso = a.LastStableOffset
		l.advances.Add(1)
	}
}

// checkListOffsets asserts that the latest offset at read_committed does not pass any
// transaction that was open throughout the request.
func (l *load) checkListOffsets() {
	before := time.Now()
	listed := l.t.ListOffset(l.p, model.ReadCommitted, harness.LatestTimestamp)
	for _, open := range l.t.OpenTxnsDuring(l.p, before, time.Now()) {
		if !l.t.ExpectOffset(harness.Must, listed <= open.First, l.p, listed,
			fmt.Sprintf("a latest offset at read_committed <= %d (the first offset of pid %d's transaction, open since before the request)", open.First, open.ProducerID),
			fmt.Sprint(listed)) {
			l.stopped.Store(true)
		}
	}
}
