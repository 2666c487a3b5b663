package lso

import (
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// stableWaits are the scenarios on fetches that wait at the last stable offset.
var stableWaits = []*harness.Case{
	{
		ID: "L-06", Name: "fetch-at-lso-waits", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second, Exclusive: true,
		Requirement:  "a fetch at the last stable offset below an open transaction waits, and then answers nothing",
		Consequence:  "readers get undecided records, or ask again and again without a pause",
		Precondition: "read_uncommitted shows records from the fetch offset on",
		Log:          "0..2 plain | 3..4 open; the fetch begins at 3",
		Run:          fetchAtStableWaits,
	},
	{
		ID: "L-07", Name: "long-poll-woken-by-end", Class: harness.Must, Profile: harness.Smoke, Typical: time.Second, Exclusive: true,
		Requirement:  "a fetch that waits at the last stable offset is answered soon after it moves, and what it answers comes with the list of aborted transactions",
		Consequence:  "readers hand out records of an aborted transaction, or get decided ones late",
		Precondition: "the fetch was sent before the transactions were ended",
		Log:          "0 plain | 1..2 t1 | 3 t2 | 4 abort t2 | 5 commit t1; the fetch begins at 1 and both end while it waits",
		KnownBugs:    "KAFKA-5376: a delayed fetch lost the list",
		Run:          func(t *harness.T) { parkedInTime(t, longPollWokenByEnd) },
	},
	{
		ID: "L-08", Name: "long-poll-woken-by-abort", Class: harness.Live, Profile: harness.Standard, Typical: time.Second, Exclusive: true,
		Requirement:  "a reader that waits at the last stable offset gets past a transaction that is aborted, with nothing after it",
		Consequence:  "readers stand still, and their lag never goes away",
		Precondition: "the transaction was aborted after the fetch was sent",
		Log:          "0 plain | 1..2 t1 | 3 abort; the fetch begins at 1 and t1 ends while it waits",
		Run:          func(t *harness.T) { parkedInTime(t, longPollWokenByAbort) },
	},
	{
		ID: "L-09", Name: "minbytes-counts-stable", Class: harness.Should, Profile: harness.Standard, Typical: 2 * time.Second, Exclusive: true,
		Requirement:  "MinBytes counts only what a reader at read_committed may get",
		Consequence:  "readers ask again and again without a pause while a transaction is open",
		Precondition: "read_uncommitted shows more bytes than MinBytes from the fetch offset on",
		Log:          "0 plain, small | 1 open, of 1 kB",
		Run:          minBytesCountsStable,
	},
}

const (
	fetchWait   = 700 * time.Millisecond // MaxWait of a fetch that is not to be woken
	parkedWait  = 10 * time.Second       // MaxWait of one that is, at least: see longPoll
	wakesWithin = 2 * time.Second        // after the last stable offset was seen to move
	waitTries   = 3                      // a fetch may be answered early for reasons of its own
	restless    = 5                      // empty answers of a broker that lets no fetch wait
)

// longPoll is MaxWait of a fetch that is to be woken. Bounds on time do not reach
// it, however they are scaled: the answer of a broker that wakes no fetch comes
// after MaxWait, too late for any of them.
func longPoll(t *harness.T) time.Duration { return max(parkedWait, t.Scale(parkedWait)) }

// early is the time before which an answer did not wait.
func early(maxWait time.Duration) time.Duration { return maxWait * 9 / 10 }

func fetchAtStableWaits(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducer()
	t.WriteNonTransactional(p, 3)
	w.Write(p, 2)
	t.WaitHighWatermark(p, 5)
	t.Precondition(t.FetchUncommitted(p, 3).End() == 5, "read_uncommitted of %s has nothing at 3", p)
	if !t.WantEventualLSO(p, 3) {
		return
	}
	waited := waits(t, p, 3, harness.FetchSpec{Isolation: model.ReadCommitted, MaxWait: fetchWait}, func(a harness.FetchResult) {
		t.WantNoError(a)
		t.WantLSO(a, 3)
		t.WantNoBatches(a)
		t.WantOpenTxnsHidden(a)
	})
	limit := t.Scale(3 * fetchWait)
	t.ExpectAs(harness.Live, waited <= limit, p, 3, fmt.Sprintf("an answer after MaxWait %s, at the latest after %s", fetchWait, limit),
		fmt.Sprintf("after %s", waited))
	w.Abort()
}

// waits fetches until one answer waited for MaxWait, which no answer that comes
// early may keep it from, and returns how long that one took. If all come
// early, that is worth a warning: readers have no other pause.
func waits(t *harness.T, p model.Partition, offset int64, spec harness.FetchSpec, judge func(harness.FetchResult)) (took time.Duration) {
	for range waitTries {
		a := t.Fetch(p, offset, spec)
		judge(a)
		if took = a.Latency; took >= early(spec.MaxWait) {
			return took
		}
	}
	t.ExpectAs(harness.Should, false, p, offset, fmt.Sprintf("an answer after MaxWait %s", spec.MaxWait), fmt.Sprintf("%d answers in a row that came early, the last after %s", waitTries, took))
	return took
}

func minBytesCountsStable(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducer()
	w.Padding = 1000
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, MaxWait: fetchWait, MinBytes: 500}
	t.WriteNonTransactional(p, 1)
	w.Write(p, 1)
	t.WaitHighWatermark(p, 2)
	if !t.WantEventualLSO(p, 1) {
		return
	}
	raw := t.FetchUncommitted(p, 0)
	t.Precondition(bytesOf(raw.Batches) >= 1000, "read_uncommitted of %s shows %d bytes", p, bytesOf(raw.Batches))
	if small := bytesOf(raw.Batches[:min(1, len(raw.Batches))]); small >= 500 {
		t.Inconclusivef("a plain record takes %d bytes in %s", small, p)
	}
	for _, from := range []int64{0, 1} { // with something to give, and with nothing
		waits(t, p, from, spec, heldBackAt(t, 1))
	}
	grows(t, p, w, spec)
	w.Commit()
}

// heldBackAt judges an answer below an open transaction.
func heldBackAt(t *harness.T, lso int64) func(harness.FetchResult) {
	return func(a harness.FetchResult) {
		t.WantNoError(a)
		t.ExpectAs(harness.Must, a.End() <= lso, a.Partition, a.End(), fmt.Sprintf("%s: batches up to %d, exclusive", a.DescribeRequest(), lso), fmt.Sprintf("batches up to %d", a.End()))
	}
}

// grows lets more undecided bytes come while a fetch waits at the last stable
// offset: they must not wake it.
func grows(t *harness.T, p model.Partition, w *harness.Producer, spec harness.FetchSpec) {
	var took time.Duration
	for range waitTries {
		poll := park(t, p, 1, spec)
		poll.settleIn()
		w.Write(p, 1)
		a, ok := poll.answer(t.Scale(harness.SettleTimeout))
		poll.close()
		if !ok {
			t.InconclusiveCausef(harness.CauseUnavailable, "a fetch of %s with MaxWait %s was not answered within %s", p, spec.MaxWait, t.Scale(harness.SettleTimeout))
		}
		heldBackAt(t, 1)(a)
		if took = a.Latency; took >= early(spec.MaxWait) {
			return
		}
	}
	t.ExpectAs(harness.Should, false, p, 1, "no answer before MaxWait while undecided bytes come", fmt.Sprintf("an answer after %s", took))
}

func bytesOf(batches []model.Batch) (n int) {
	for i := range batches {
		n += len(batches[i].Raw)
	}
	return n
}

// parkedInTime makes a situation again that did not come about, since the Fetch was
// too late to wait for the end: a busy machine needs several attempts.
func parkedInTime(t *harness.T, situation func(*harness.T) (waited bool)) {
	for range waitTries {
		if situation(t) {
			t.Precondition(true, "")
			return
		}
	}
	t.Precondition(false, "the fetch that was answered with data was sent after the end, or waited for MaxWait, %d times", waitTries)
}

func longPollWokenByEnd(t *harness.T) bool {
	p, t1, t2 := t.NewPartition(), t.NewProducer(), t.NewProducer()
	t.WriteNonTransactional(p, 1)
	t1.Write(p, 2)
	t2.Write(p, 1)
	t.WaitHighWatermark(p, 4)
	if !t.WantEventualLSO(p, 1) {
		return true
	}
	poll := parkForData(t, p, 1, harness.FetchSpec{Isolation: model.ReadCommitted, MaxWait: longPoll(t)})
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
	if !t.ExpectAs(harness.Live, ok, p, 1, fmt.Sprintf("an answer with data within %s after the last stable offset moved", t.Scale(wakesWithin)), "none") {
		return true
	}
	t.WantNoError(a)
	t.WantOpenTxnsHidden(a)
	wantPassedOn(t, a, 1, 2)
	return parkedUntil(t, poll, a, ending)
}

// parkedUntil reports whether the answer was asked for before a moment and came
// before MaxWait, after which it comes without anything that wakes it; or the
// broker lets no fetch wait anyway.
func parkedUntil(t *harness.T, poll *parked, a harness.FetchResult, moment time.Time) bool {
	n := poll.empty.Load()
	if n > 0 {
		t.Notef("%d empty answers before MaxWait came before the one with data", n)
	}
	return a.Sent.Before(moment) && a.Latency < early(poll.spec.MaxWait) || n >= restless
}

// wantPassedOn asserts what a client hands out that follows the list of an
// answer, and goes on after it up to the last stable offset.
func wantPassedOn(t *harness.T, a harness.FetchResult, want ...int64) {
	got, err := model.DeliveredOffsets(a.AbortedTxns, a.Batches, a.FetchOffset)
	if err != nil || a.ParseErr != nil {
		unreadableBatches(t, a, err)
	}
	got = slices.Concat(got, t.DeliveredOffsets(a.Partition, a.End()))
	t.WantOffsets(a.Partition, fmt.Sprintf("delivered at read_committed by the %s that waited, list %s, and after it", a.DescribeRequest(), model.FormatAbortedTxns(a.AbortedTxns)), got, want)
}

// unreadableBatches ends the script for an answer that cannot be followed.
func unreadableBatches(t *harness.T, a harness.FetchResult, err error) {
	if a.ParseErr != nil {
		t.StopCorrupt(a.Partition, a)
	}
	t.Inconclusivef("reading %s at %d: %v", a.Partition, a.FetchOffset, err)
}

func longPollWokenByAbort(t *harness.T) bool {
	p, w := t.NewPartition(), t.NewProducer()
	t.WriteNonTransactional(p, 1)
	w.Write(p, 2)
	t.WaitHighWatermark(p, 3)
	if !t.WantEventualLSO(p, 1) {
		return true
	}
	poll := parkForData(t, p, 1, harness.FetchSpec{Isolation: model.ReadCommitted, MaxWait: longPoll(t)})
	defer poll.close()
	poll.settleIn()
	ending := time.Now()
	w.Abort()
	if !t.WantLSOAtHighWatermark(p) {
		return true
	}
	took := t.Stopwatch()
	a, ok := poll.answer(t.Scale(wakesWithin))
	waited, position := !ok || parkedUntil(t, poll, a, ending), int64(1)
	for ok {
		if position = wantSkipped(t, a); position >= 4 || took() > t.Scale(wakesWithin) {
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
func wantSkipped(t *harness.T, a harness.FetchResult) (position int64) {
	got, err := model.DeliveredOffsets(a.AbortedTxns, a.Batches, a.FetchOffset)
	if err != nil || a.ParseErr != nil {
		unreadableBatches(t, a, err)
	}
	t.ExpectAs(harness.Must, len(got) == 0, a.Partition, a.FetchOffset, a.DescribeRequest()+": nothing to hand out", "offsets "+model.FormatOffsets(got))
	return a.End()
}
