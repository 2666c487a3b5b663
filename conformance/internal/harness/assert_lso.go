package harness

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/model"
)

// LSOTimeout is the time allowed for the LSO to advance once a marker is in the
// log.
const LSOTimeout = 3 * time.Second

// WantEventualLSO asserts that the LSO reaches want. A higher LSO is an
// immediate safety violation. An LSO that stays lower is a liveness violation.
func (t *T) WantEventualLSO(p model.Partition, want int64) bool {
	lso := int64(-1)
	reached := t.WaitUntil(t.Scale(LSOTimeout), "the last stable offset of "+p.String(), func() bool {
		lso = t.FetchEndOffsets(p).LastStableOffset
		return t.reaches(p, lso, want)
	})
	expected, observed := fmt.Sprintf("LSO %d", want), fmt.Sprintf("LSO %d", lso)
	if !reached {
		t.ReportAs(Live, p, lso, fmt.Sprintf("%s within %s", expected, t.Scale(LSOTimeout)), observed)
		return false
	}
	return t.ExpectAs(Must, lso <= want, p, lso, expected, observed)
}

// WantLSOAtHighWatermark asserts that the LSO reaches the current high
// watermark. A duplicate marker may advance the high watermark at any time.
func (t *T) WantLSOAtHighWatermark(p model.Partition) bool {
	lso, high := int64(-1), int64(-1)
	reached := t.WaitUntil(t.Scale(LSOTimeout), "the last stable offset of "+p.String(), func() bool {
		a := t.FetchEndOffsets(p)
		lso = a.LastStableOffset
		high = a.HighWatermark
		return lso >= high
	})
	observed := fmt.Sprintf("LSO %d", lso)
	if !reached {
		t.ReportAs(Live, p, lso, fmt.Sprintf("LSO %d, the high watermark, within %s", high, t.Scale(LSOTimeout)), observed)
		return false
	}
	high = t.FetchEndOffsets(p).HighWatermark
	return t.ExpectAs(Must, lso <= high, p, lso, fmt.Sprintf("an LSO not above HW %d", high), observed)
}

// FetchEndOffsets gets the LSO and high watermark of a partition whose log
// starts at offset 0. It uses Fetch so that ListOffsets can be checked against
// the result.
func (t *T) FetchEndOffsets(p model.Partition) FetchResult {
	a := t.Fetch(p, 0, FetchSpec{Isolation: model.ReadCommitted, MaxWait: time.Millisecond, PartitionMaxBytes: 1})
	if a.ErrorCode == kerr.OffsetOutOfRange.Code {
		t.requireRetained(p, 0)
	}
	return t.WithEndOffsets(a)
}

// WithEndOffsets returns a if it has the end offsets. An empty response without them is no
// evidence, so it is replaced by a Fetch of the last batch. If that omits them too, the scenario
// stops as inconclusive.
func (t *T) WithEndOffsets(a FetchResult) FetchResult {
	if !a.OmitsEndOffsets() {
		return a
	}
	p := a.Partition
	end := t.HighWatermark(p)
	if t.ListOffset(p, model.ReadUncommitted, EarliestTimestamp) >= end {
		// An empty log has no batch to fetch, and only one possible LSO. The invariants keep the original.
		completed := *a.FetchObservation
		completed.HighWatermark = end
		completed.LastStableOffset = end
		a.FetchObservation = &completed
		return a
	}
	last := t.Fetch(p, end-1, FetchSpec{Isolation: a.Isolation, PartitionMaxBytes: 1})
	if last.ErrorCode != 0 || last.OmitsEndOffsets() {
		t.InconclusiveCausef(CauseOfCode(last.ErrorCode), "fetch of %s: no end offsets at offset %d, nor at the last batch (%s)", p, a.FetchOffset, last.DescribeEmpty())
	}
	return last
}

// WaitHighWatermark waits until the high watermark reaches end. Records may
// become readable some time after they are acknowledged.
func (t *T) WaitHighWatermark(p model.Partition, end int64) {
	high := int64(-1)
	if !t.WaitUntil(t.Scale(SettleTimeout), "the acknowledged records of "+p.String(), func() bool {
		high = t.FetchEndOffsets(p).HighWatermark
		return high >= end
	}) {
		t.ReportAs(Live, p, high, fmt.Sprintf("a high watermark of at least %d, covering the acknowledged records, within %s", end, t.Scale(SettleTimeout)),
			fmt.Sprintf("HW %d", high))
		t.Stop(Inconclusive, "acknowledged records are not readable in "+p.String())
	}
}

// WantNoBatches asserts that a response contains no batches.
func (t *T) WantNoBatches(a FetchResult) {
	t.ExpectAs(Must, len(a.Batches) == 0, a.Partition, a.FetchOffset, a.DescribeRequest()+": no batch",
		fmt.Sprintf("batches up to %d", a.End()))
}

// WantOpenTxnsHidden asserts that a response does not extend into a transaction
// that was open throughout the request.
func (t *T) WantOpenTxnsHidden(a FetchResult) {
	for _, b := range model.CheckOpenTransactions(a.FetchObservation) {
		t.ReportAs(Must, a.Partition, b.Offset, b.Expected, b.Observed)
	}
}

// Stopwatch returns a function that reports the time elapsed since this call,
// excluding broker throttle time.
func (t *T) Stopwatch() func() time.Duration {
	begin := time.Now()
	before := t.throttled()
	return func() time.Duration { return time.Since(begin) - (t.throttled() - before) }
}

func (t *T) throttled() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.result.Throttled
}

// WaitStable waits until the LSO equals the high watermark. On timeout it stops
// the scenario as inconclusive, because reads would be incomplete.
func (t *T) WaitStable(p model.Partition) {
	if !t.TryWaitStable(p) {
		t.Inconclusivef("the last stable offset of %s stays below the high watermark", p)
	}
}

// TryWaitStable reports whether the LSO reaches the high watermark in time. The
// partition must have no open transactions.
func (t *T) TryWaitStable(p model.Partition) bool {
	return t.WaitLSOCondition(SettleTimeout, p, func() bool { return t.LSO(p) == t.HighWatermark(p) })
}

// WantEventuallyStable asserts that the LSO reaches the high watermark after all
// transactions have ended. Without this check, a stuck LSO could be mistaken for
// correct filtering of aborted records.
func (t *T) WantEventuallyStable(p model.Partition) bool {
	if t.TryWaitStable(p) {
		return true
	}
	lso := t.LSO(p)
	t.ReportAs(t.LivenessClass(), p, lso, fmt.Sprintf("the last stable offset at the high watermark within %v, because every transaction has ended", t.Scale(SettleTimeout)),
		fmt.Sprintf("LSO %d, HW %d", lso, t.HighWatermark(p)))
	return false
}

// WaitLSOCondition reports whether a condition on the LSO becomes true in time.
// A timeout marks the scenario as late.
func (t *T) WaitLSOCondition(limit time.Duration, p model.Partition, condition func() bool) bool {
	ok := t.WaitUntil(t.Scale(limit), "the last stable offset of "+p.String(), condition)
	if !ok {
		t.markLate()
	}
	return ok
}

// TryWaitLSO reports whether the LSO becomes lso in time.
func (t *T) TryWaitLSO(p model.Partition, lso int64) bool {
	return t.WaitLSOCondition(SettleTimeout, p, func() bool { return t.SameOffset(p, t.LSO(p), lso) })
}

// LSOReaches reports whether the LSO is at least want, in the sense of [T.SameOffset].
func (t *T) LSOReaches(p model.Partition, want int64) bool { return t.reaches(p, t.LSO(p), want) }
