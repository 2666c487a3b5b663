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
	raceProducers       = 4
	raceTxnsPerProducer = 75
	raceMinTxns         = 40 // minimum transactions in total; allows for slow clusters
	raceMinResponses    = 10 // minimum non-empty responses while transactions are ending
	raceBytes           = 2 << 10
)

// concurrentReads implements A-10. While transactions end, one consumer tails
// the log and another fetches small ranges at random offsets.
func concurrentReads(t *harness.T) {
	b := t.NewExpectedLog()
	var race race
	race.writing.Add(raceProducers)
	limit := time.Now().Add(t.Scale(30 * time.Second))
	var all []func()
	for _, w := range b.NewProducers(raceProducers) {
		plan := randomPlan(t.Rand, raceTxnsPerProducer)
		all = append(all, func() {
			defer race.writing.Add(-1)
			runPlan(w, plan, limit)
		})
	}
	var tailSamples, randomSamples []harness.FetchSample
	rng := rand.New(rand.NewPCG(t.Rand.Uint64(), 0))
	all = append(all,
		func() { tailSamples = race.tail(b) },
		func() { randomSamples = race.sampleRandomOffsets(b, rng) })
	t.Concurrently(all...)

	ended := b.Count(model.Committed) + b.Count(model.Aborted)
	t.Precondition(ended >= raceMinTxns, "only %d transactions ended in %v", ended, t.Scale(30*time.Second))
	t.Precondition(countSamplesDuringEndTxns(b, tailSamples) >= raceMinResponses, "the consumers received only %d non-empty responses while transactions were ending", countSamplesDuringEndTxns(b, tailSamples))
	wantValidSamples(b, append(tailSamples, randomSamples...))
	b.VerifyLog()
}

// plannedTxn describes a transaction to write.
type plannedTxn struct {
	batches []int // record count of each batch
	commit  bool
}

func randomPlan(r *rand.Rand, n int) []plannedTxn {
	out := make([]plannedTxn, n)
	for i := range out {
		out[i].commit = r.IntN(2) == 0
		for range 1 + r.IntN(3) {
			out[i].batches = append(out[i].batches, 1+r.IntN(3))
		}
	}
	return out
}

// runPlan writes the planned transactions until the deadline, then waits for
// their markers.
func runPlan(a *harness.RecordingProducer, plan []plannedTxn, deadline time.Time) {
	for _, p := range plan {
		if a.T.Overdue(time.Now(), deadline) {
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
	done     atomic.Bool  // the tailing consumer has finished
}

// tail consumes from offset 0 until all producers have finished and the
// position reaches the high watermark.
func (r *race) tail(b *harness.ExpectedLog) (out []harness.FetchSample) {
	defer r.done.Store(true)
	t := b.T
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: "follower", MaxWait: 100 * time.Millisecond}
	idle := time.Now()
	for {
		written := r.writing.Load() == 0 // read before the Fetch so that no write is missed
		from := r.position.Load()
		a := t.Fetch(b.Partition, from, spec)
		out = append(out, newSample(b, a))
		switch {
		case a.End() > from:
			r.position.Store(a.End())
			idle = time.Now()
		case written && t.NothingToFetch(b.Partition, from, t.HighWatermark(b.Partition)):
			return out
		case !written:
			idle = time.Now()
		case t.Overdue(a.Sent, idle.Add(t.Scale(harness.SettleTimeout))):
			t.Inconclusivef("reading %s: no data at offset %d, which is below the high watermark", b.Partition, from)
		}
	}
}

// sampleRandomOffsets fetches small ranges at random offsets below the tailing consumer's
// position until that consumer finishes.
func (r *race) sampleRandomOffsets(b *harness.ExpectedLog, rng *rand.Rand) (out []harness.FetchSample) {
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Lane: "looker", PartitionMaxBytes: raceBytes}
	for !r.done.Load() {
		b.T.Sleep(5*time.Millisecond, "records to sample")
		if end := r.position.Load(); end > 0 {
			out = append(out, newSample(b, b.T.Fetch(b.Partition, rng.Int64N(end), spec)))
		}
	}
	return out
}

// newSample returns the offsets that a read_committed consumer delivers from a
// Fetch response, as a sample.
func newSample(b *harness.ExpectedLog, a harness.FetchResult) harness.FetchSample {
	b.T.RequireReadable(a)
	got, err := model.DeliveredOffsets(a.AbortedTxns, a.Batches, a.FetchOffset)
	if err != nil {
		b.T.Inconclusivef("reading %s at %d: %v", b.Partition, a.FetchOffset, err)
	}
	return harness.FetchSample{From: a.FetchOffset, End: a.End(), Offsets: got, Received: a.Received}
}

// countSamplesDuringEndTxns returns the number of non-empty samples received between the first
// and the last EndTxn request.
func countSamplesDuringEndTxns(b *harness.ExpectedLog, samples []harness.FetchSample) int {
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
	for _, r := range samples {
		if r.End > r.From && r.Received.After(first) && r.Received.Before(last) {
			n++
		}
	}
	return n
}

// wantValidSamples asserts that each sample has exactly the committed records in its
// range, and that no record arrived before its commit was sent.
func wantValidSamples(b *harness.ExpectedLog, samples []harness.FetchSample) {
	txnByOffset := map[int64]*harness.ExpectedTxn{}
	for _, r := range b.Txns {
		for _, o := range r.Offsets {
			txnByOffset[o] = r
		}
	}
	for _, r := range samples {
		for _, o := range r.Offsets {
			if violation := deliveryViolation(txnByOffset[o], r.Received); violation != "" {
				b.T.Expect(false, b.Partition, o, fmt.Sprintf("fetch at %d: only committed records", r.From),
					fmt.Sprintf("the record at offset %d was delivered %s", o, violation))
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

// deliveryViolation explains why a record of transaction r should not have been delivered
// at the given time. It returns "" if the delivery was valid.
func deliveryViolation(r *harness.ExpectedTxn, at time.Time) string {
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
