package harness

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/model"
)

// LSOTimeout bounds how long the last stable offset may take to follow a
// marker that is in the log already.
const LSOTimeout = 3 * time.Second

// WantEventualLSO asserts that the last stable offset comes to stand at want. One
// above it is a breach of safety at once; one below is a breach of progress,
// and only if it stays.
func (t *T) WantEventualLSO(p model.Partition, want int64) bool {
	lso := int64(-1)
	came := t.WaitUntil(t.Scale(LSOTimeout), "the last stable offset of "+p.String(), func() bool {
		lso = t.FetchEndOffsets(p).LastStableOffset
		return lso >= want
	})
	expected, observed := fmt.Sprintf("LSO %d", want), fmt.Sprintf("LSO %d", lso)
	if !came {
		t.ReportAs(Live, p, lso, fmt.Sprintf("%s within %s", expected, t.Scale(LSOTimeout)), observed)
		return false
	}
	return t.ExpectAs(Must, lso == want, p, lso, expected, observed)
}

// WantLSOAtHighWatermark asserts that nothing of a partition is held back, as far as it
// goes at the moment: another marker may come at any time, as coordinators may
// write one twice.
func (t *T) WantLSOAtHighWatermark(p model.Partition) bool {
	lso, high := int64(-1), int64(-1)
	came := t.WaitUntil(t.Scale(LSOTimeout), "the last stable offset of "+p.String(), func() bool {
		a := t.FetchEndOffsets(p)
		lso, high = a.LastStableOffset, a.HighWatermark
		return lso >= high
	})
	observed := fmt.Sprintf("LSO %d", lso)
	if !came {
		t.ReportAs(Live, p, lso, fmt.Sprintf("LSO %d, the high watermark, within %s", high, t.Scale(LSOTimeout)), observed)
		return false
	}
	high = t.FetchEndOffsets(p).HighWatermark
	return t.ExpectAs(Must, lso <= high, p, lso, fmt.Sprintf("an LSO not above HW %d", high), observed)
}

// FetchEndOffsets asks for the bounds of a partition that has its first records, by a
// Fetch: ListOffsets is judged by it.
func (t *T) FetchEndOffsets(p model.Partition) FetchResult {
	a := t.Fetch(p, 0, FetchSpec{Isolation: model.ReadCommitted, MaxWait: time.Millisecond, PartitionMaxBytes: 1})
	if a.ErrorCode == kerr.OffsetOutOfRange.Code {
		t.stillThere(p, 0)
	}
	return a
}

// WaitHighWatermark waits until a partition shows what was acknowledged up to an offset:
// readers may learn of it later than the producer.
func (t *T) WaitHighWatermark(p model.Partition, end int64) {
	high := int64(-1)
	if !t.WaitUntil(t.Scale(SettleTimeout), "the acknowledged records of "+p.String(), func() bool {
		high = t.FetchEndOffsets(p).HighWatermark
		return high >= end
	}) {
		t.ReportAs(Live, p, high, fmt.Sprintf("the acknowledged records up to %d, exclusive, below the high watermark within 10 s", end), fmt.Sprintf("HW %d", high))
		t.Stop(Inconclusive, "readers do not get what was acknowledged in "+p.String())
	}
}

// WantNoBatches asserts that an answer holds no batch.
func (t *T) WantNoBatches(a FetchResult) {
	t.ExpectAs(Must, len(a.Batches) == 0, a.Partition, a.FetchOffset, a.DescribeRequest()+": no batch",
		fmt.Sprintf("batches up to %d", a.End()))
}

// WantOpenTxnsHidden asserts that an answer goes no further than the transactions
// that were open all the while.
func (t *T) WantOpenTxnsHidden(a FetchResult) {
	for _, b := range model.U2b(a.FetchObservation) {
		t.ReportAs(Must, a.Partition, b.Offset, b.Expected, b.Observed)
	}
}

// Stopwatch measures from now on, without the time for which brokers asked the
// client to wait.
func (t *T) Stopwatch() func() time.Duration {
	begin, before := time.Now(), t.throttled()
	return func() time.Duration { return time.Since(begin) - (t.throttled() - before) }
}

func (t *T) throttled() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.result.Throttled
}

// WaitStable waits until nothing of a partition is held back. What a reader gets
// says nothing before: without it the script ends.
func (t *T) WaitStable(p model.Partition) {
	if !t.TryWaitStable(p) {
		t.Inconclusivef("the last stable offset of %s stays below the high watermark", p)
	}
}

// TryWaitStable waits until nothing of a partition is held back, and reports whether
// that came. Only where nothing is open.
func (t *T) TryWaitStable(p model.Partition) bool {
	return t.WaitLSOCondition(SettleTimeout, p, func() bool { return t.LSO(p) == t.HighWatermark(p) })
}

// WantEventuallyStable asserts that nothing of a partition is held back once everything in
// it has ended. Without it, a reader who gets nothing of what was aborted proves
// nothing: it may not get that far.
func (t *T) WantEventuallyStable(p model.Partition) bool {
	if t.TryWaitStable(p) {
		return true
	}
	lso := t.LSO(p)
	t.ReportAs(t.LivenessClass(), p, lso, fmt.Sprintf("the last stable offset at the high watermark within %v: every transaction has ended", t.Scale(SettleTimeout)),
		fmt.Sprintf("LSO %d, HW %d", lso, t.HighWatermark(p)))
	return false
}

// WaitLSOCondition waits for something about the last stable offset.
func (t *T) WaitLSOCondition(limit time.Duration, p model.Partition, condition func() bool) bool {
	ok := t.WaitUntil(t.Scale(limit), "the last stable offset of "+p.String(), condition)
	if !ok {
		t.markLate()
	}
	return ok
}

// TryWaitLSO waits until the last stable offset is where it has to be.
func (t *T) TryWaitLSO(p model.Partition, lso int64) bool {
	return t.WaitLSOCondition(SettleTimeout, p, func() bool { return t.LSO(p) == lso })
}
