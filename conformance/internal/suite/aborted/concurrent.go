package aborted

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// Parameters of A-10.
const (
	raceWriters = 4
	raceEach    = 75
	raceLeast   = 40 // minimum transactions in total; allows for slow clusters
	raceReads   = 10 // minimum non-empty responses while transactions are ending
	raceBytes   = 2 << 10
)

// concurrentReads implements A-10. While transactions end, one consumer tails
// the log and another fetches small ranges at random offsets.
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
	t.Precondition(duringEnds(b, following) >= raceReads, "the consumers received only %d non-empty responses while transactions were ending", duringEnds(b, following))
	wantReadings(b, append(following, looking...))
	b.VerifyLog()
}

// planned describes a transaction to write.
type planned struct {
	batches []int // record count of each batch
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

// follow writes the planned transactions until the deadline, then waits for
// their markers.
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

// race is the state shared by the producers and consumers of A-10.
type race struct {
	writing  atomic.Int32 // number of producers still running
	position atomic.Int64 // the tailing consumer's position
	over     atomic.Bool  // the tailing consumer has finished
}

// followTo consumes from offset 0 until all producers have finished and the
// position reaches the high watermark.
func (r *race) followTo(b *harness.ExpectedLog) (out []harness.FetchSample) {
	defer r.over.Store(true)
	t := b.T
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: "follower", MaxWait: 100 * time.Millisecond}
	idle := time.Now()
	for {
		written := r.writing.Load() == 0 // read before the Fetch so that no write is missed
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
			t.Inconclusivef("reading %s: no data at offset %d, which is below the high watermark", b.Partition, from)
		}
	}
}

// lookAround fetches small ranges at random offsets below the tailing consumer's
// position until that consumer finishes.
func (r *race) lookAround(b *harness.ExpectedLog, places *rand.Rand) (out []harness.FetchSample) {
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: "looker", PartitionMaxBytes: raceBytes}
	for !r.over.Load() {
		b.T.Sleep(5*time.Millisecond, "records to sample")
		if end := r.position.Load(); end > 0 {
			out = append(out, readingOf(b, b.T.Fetch(b.Partition, places.Int64N(end), spec)))
		}
	}
	return out
}

// readingOf returns the offsets that a read_committed consumer delivers from a
// Fetch response, as a sample.
func readingOf(b *harness.ExpectedLog, a harness.FetchResult) harness.FetchSample {
	b.T.RequireReadable(a)
	got, err := model.DeliveredOffsets(a.AbortedTxns, a.Batches, a.FetchOffset)
	if err != nil {
		b.T.Inconclusivef("reading %s at %d: %v", b.Partition, a.FetchOffset, err)
	}
	return harness.FetchSample{From: a.FetchOffset, End: a.End(), Offsets: got, Received: a.Received}
}

// duringEnds returns the number of non-empty samples received between the first
// and the last EndTxn request.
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

// wantReadings asserts that each sample has exactly the committed records in its
// range, and that no record arrived before its commit was sent.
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
					fmt.Sprintf("the record at offset %d was delivered %s", o, what))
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

// verdict explains why a record of transaction r should not have been delivered
// at the given time. It returns "" if the delivery was valid.
func verdict(r *harness.ExpectedTxn, at time.Time) string {
	switch {
	case r == nil:
		return "but never produced"
	case r.Outcome == model.Open:
		return "from a transaction that never ended"
	case r.Outcome == model.Aborted && at.Before(r.EndSent):
		return fmt.Sprintf("from a transaction that was aborted %v later", r.EndSent.Sub(at))
	case r.Outcome == model.Aborted:
		return "from an aborted transaction"
	case at.Before(r.EndSent):
		return fmt.Sprintf("%v before its commit was sent", r.EndSent.Sub(at))
	}
	return ""
}
