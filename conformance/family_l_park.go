package conformance

import (
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// parkedInTime makes a situation again that did not come about, since the Fetch was
// too late to wait for the end: a busy machine needs several attempts.
func (t *T) parkedInTime(situation func(*T) (waited bool)) {
	for range waitTries {
		if situation(t) {
			t.Precondition(true, "")
			return
		}
	}
	t.Precondition(false, "the fetch that was answered with data was sent after the end, or waited for MaxWait, %d times", waitTries)
}

func longPollWokenByEnd(t *T) bool {
	p, t1, t2 := t.NewPartition(), t.NewProducer(), t.NewProducer()
	t.WriteNonTransactional(p, 1)
	t1.Write(p, 2)
	t2.Write(p, 1)
	t.WaitHighWatermark(p, 4)
	if !t.WantEventualLSO(p, 1) {
		return true
	}
	poll := t.parkForData(p, 1, FetchSpec{Isolation: model.ReadCommitted, MaxWait: t.longPoll()})
	defer poll.close()
	poll.settleIn()
	t2.Abort()
	poll.settleIn() // again, if it was answered with nothing
	ending := time.Now()
	t1.Commit()
	if !t.WantLSOAtHighWatermark(p) {
		return true
	}
	a, ok := poll.answer(t.Scale(wakesWithin))
	if !t.ExpectAs(Live, ok, p, 1, fmt.Sprintf("an answer with data within %s after the last stable offset moved", t.Scale(wakesWithin)), "none") {
		return true
	}
	t.WantNoError(a)
	t.WantOpenTxnsHidden(a)
	t.wantPassedOn(a, 1, 2)
	return t.parkedUntil(poll, a, ending)
}

// parkedUntil reports whether the answer was asked for before a moment and came
// before MaxWait, after which it comes without anything that wakes it; or the
// broker lets no fetch wait anyway.
func (t *T) parkedUntil(poll *parked, a FetchResult, moment time.Time) bool {
	n := poll.empty.Load()
	if n > 0 {
		t.Notef("%d empty answers before MaxWait came before the one with data", n)
	}
	return a.Sent.Before(moment) && a.Latency < early(poll.spec.MaxWait) || n >= restless
}

// wantPassedOn asserts what a client hands out that follows the list of an
// answer, and goes on after it up to the last stable offset.
func (t *T) wantPassedOn(a FetchResult, want ...int64) {
	got, err := model.Deliver(a.List, a.Batches, a.FetchOffset)
	if err != nil || a.Problem != nil {
		t.unreadableBatches(a, err)
	}
	got = slices.Concat(got, t.DeliveredOffsets(a.Partition, a.End()))
	t.WantOffsets(a.Partition, fmt.Sprintf("delivered at read_committed by the %s that waited, list %s, and after it", a.DescribeRequest(), model.ListString(a.List)), got, want)
}

// unreadableBatches ends the script for an answer that cannot be followed.
func (t *T) unreadableBatches(a FetchResult, err error) {
	if a.Problem != nil {
		t.StopCorrupt(a.Partition, a)
	}
	t.Inconclusivef("reading %s at %d: %v", a.Partition, a.FetchOffset, err)
}

func longPollWokenByAbort(t *T) bool {
	p, w := t.NewPartition(), t.NewProducer()
	t.WriteNonTransactional(p, 1)
	w.Write(p, 2)
	t.WaitHighWatermark(p, 3)
	if !t.WantEventualLSO(p, 1) {
		return true
	}
	poll := t.parkForData(p, 1, FetchSpec{Isolation: model.ReadCommitted, MaxWait: t.longPoll()})
	defer poll.close()
	poll.settleIn()
	ending := time.Now()
	w.Abort()
	if !t.WantLSOAtHighWatermark(p) {
		return true
	}
	took := t.Stopwatch()
	a, ok := poll.answer(t.Scale(wakesWithin))
	waited, position := !ok || t.parkedUntil(poll, a, ending), int64(1)
	for ok {
		if position = t.wantSkipped(a); position >= 4 || took() > t.Scale(wakesWithin) {
			break
		}
		a = t.FetchCommitted(p, position)
	}
	t.Expect(position >= 4, p, position, fmt.Sprintf("a position of 4, after the abort marker, within %s after the last stable offset moved", t.Scale(wakesWithin)),
		fmt.Sprintf("position %d", position))
	return waited
}

// wantSkipped asserts that a client that follows the list of an answer hands
// out nothing of it, and returns where it reads on.
func (t *T) wantSkipped(a FetchResult) (position int64) {
	got, err := model.Deliver(a.List, a.Batches, a.FetchOffset)
	if err != nil || a.Problem != nil {
		t.unreadableBatches(a, err)
	}
	t.ExpectAs(Must, len(got) == 0, a.Partition, a.FetchOffset, a.DescribeRequest()+": nothing to hand out", "offsets "+model.Spans(got))
	return a.End()
}
