package aborted

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// Sizes of A-10.
const (
	raceWriters = 4
	raceEach    = 75
	raceLeast   = 40 // transactions of all writers, for a slow cluster
	raceReads   = 10 // answers with data while transactions were being ended
	raceBytes   = 2 << 10
)

// concurrentReads reads while transactions end: one reader follows the end of
// the log, another looks at small pieces all over it.
func concurrentReads(t *harness.T) {
	b := t.NewExpectedLog()
	var race race
	race.writing.Add(raceWriters)
	limit := time.Now().Add(t.Scale(30 * time.Second))
	var all []func()
	for _, w := range b.NewProducers(raceWriters) {
		plan := planOf(t.Rand, raceEach)
		all = append(all, func() {
			defer race.writing.Add(-1)
			follow(w, plan, limit)
		})
	}
	var following, looking []harness.FetchSample
	places := rand.New(rand.NewPCG(t.Rand.Uint64(), 0))
	all = append(all,
		func() { following = race.followTo(b) },
		func() { looking = race.lookAround(b, places) })
	t.Concurrently(all...)

	ended := b.Count(model.Committed) + b.Count(model.Aborted)
	t.Precondition(ended >= raceLeast, "only %d transactions ended in %v", ended, t.Scale(30*time.Second))
	t.Precondition(duringEnds(b, following) >= raceReads, "the readers had %d answers with data while transactions were ending", duringEnds(b, following))
	wantReadings(b, append(following, looking...))
	b.VerifyLog()
}

// planned is one transaction to come.
type planned struct {
	batches []int // records in each
	commit  bool
}

func planOf(r *rand.Rand, n int) []planned {
	out := make([]planned, n)
	for i := range out {
		out[i].commit = r.IntN(2) == 0
		for range 1 + r.IntN(3) {
			out[i].batches = append(out[i].batches, 1+r.IntN(3))
		}
	}
	return out
}

// follow carries out a plan, as far as time allows, and waits for the markers.
func follow(a *harness.RecordingProducer, plan []planned, limit time.Time) {
	for _, p := range plan {
		if time.Now().After(limit) {
			break
		}
		for _, n := range p.batches {
			a.Write(n)
		}
		a.FinishNoWait(p.commit)
	}
	a.WaitMarkers()
}

// race is what the writers and readers of A-10 share.
type race struct {
	writing  atomic.Int32 // writers at work
	position atomic.Int64 // of the reader that follows the end
	over     atomic.Bool  // that reader is through
}

// followTo reads from the beginning until the writers have ended and everything
// they wrote is behind it.
func (r *race) followTo(b *harness.ExpectedLog) (out []harness.FetchSample) {
	defer r.over.Store(true)
	t := b.T
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: "follower", MaxWait: 100 * time.Millisecond}
	idle := time.Now()
	for {
		written := r.writing.Load() == 0 // before the look, so that it sees all
		from := r.position.Load()
		a := t.Fetch(b.Partition, from, spec)
		out = append(out, readingOf(b, a))
		switch {
		case a.End() > from:
			r.position.Store(a.End())
			idle = time.Now()
		case written && from >= t.HighWatermark(b.Partition):
			return out
		case !written:
			idle = time.Now()
		case time.Since(idle) > t.Scale(harness.SettleTimeout):
			t.Inconclusivef("reading %s: nothing at offset %d, below the high watermark", b.Partition, from)
		}
	}
}

// lookAround reads pieces of what the other reader has behind it, until that
// one is through.
func (r *race) lookAround(b *harness.ExpectedLog, places *rand.Rand) (out []harness.FetchSample) {
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: "looker", PartitionMaxBytes: raceBytes}
	for !r.over.Load() {
		b.T.Sleep(5*time.Millisecond, "records to look at")
		if end := r.position.Load(); end > 0 {
			out = append(out, readingOf(b, b.T.Fetch(b.Partition, places.Int64N(end), spec)))
		}
	}
	return out
}

// readingOf is what a client that follows the lists makes of an answer.
func readingOf(b *harness.ExpectedLog, a harness.FetchResult) harness.FetchSample {
	b.T.RequireReadable(a)
	got, err := model.DeliveredOffsets(a.AbortedTxns, a.Batches, a.FetchOffset)
	if err != nil {
		b.T.Inconclusivef("reading %s at %d: %v", b.Partition, a.FetchOffset, err)
	}
	return harness.FetchSample{From: a.FetchOffset, End: a.End(), Offsets: got, Received: a.Received}
}

// duringEnds counts the readings with data between the first and the last end
// of a transaction.
func duringEnds(b *harness.ExpectedLog, readings []harness.FetchSample) int {
	var first, last time.Time
	for _, r := range b.Txns {
		if r.Outcome == model.Open {
			continue
		}
		if first.IsZero() || r.EndSent.Before(first) {
			first = r.EndSent
		}
		if r.EndSent.After(last) {
			last = r.EndSent
		}
	}
	n := 0
	for _, r := range readings {
		if r.End > r.From && r.Received.After(first) && r.Received.Before(last) {
			n++
		}
	}
	return n
}

// wantReadings asserts what readers got while transactions ended.
func wantReadings(b *harness.ExpectedLog, readings []harness.FetchSample) {
	whose := map[int64]*harness.ExpectedTxn{}
	for _, r := range b.Txns {
		for _, o := range r.Offsets {
			whose[o] = r
		}
	}
	for _, r := range readings {
		for _, o := range r.Offsets {
			if what := verdict(whose[o], r.Received); what != "" {
				b.T.Expect(false, b.Partition, o, fmt.Sprintf("fetch at %d: only committed records", r.From),
					fmt.Sprintf("the record at %d was delivered, %s", o, what))
				break
			}
		}
		_, lost := model.Difference(r.Offsets, b.Visible(r.From, r.End))
		if len(lost) > 0 {
			b.T.Expect(false, b.Partition, lost[0], fmt.Sprintf("fetch at %d: every committed record below %d", r.From, r.End),
				"not delivered: "+model.FormatOffsets(lost))
		}
	}
}

// verdict is what is wrong with a delivered record, "" for nothing. The answer
// was there at a certain time.
func verdict(r *harness.ExpectedTxn, at time.Time) string {
	switch {
	case r == nil:
		return "which nobody wrote"
	case r.Outcome == model.Open:
		return "of a transaction that nobody ended"
	case r.Outcome == model.Aborted && at.Before(r.EndSent):
		return fmt.Sprintf("of a transaction that was aborted %v later", r.EndSent.Sub(at))
	case r.Outcome == model.Aborted:
		return "of an aborted transaction"
	case at.Before(r.EndSent):
		return fmt.Sprintf("%v before its commit was sent", r.EndSent.Sub(at))
	}
	return ""
}
