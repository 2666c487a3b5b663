package lso

import (
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// longPollCases lists the scenarios that check long polling at the LSO.
var longPollCases = []*harness.Case{
	{
		ID: "L-06", Name: "fetch-at-lso-waits", Class: harness.Must, Profile: harness.Standard, Typical: 2 * time.Second, Exclusive: true, MarkersOptional: true,
		Requirement:  "while a transaction is open, a Fetch at the last stable offset waits for MaxWait and returns no records",
		Consequence:  "consumers receive records of open transactions or fetch in a busy loop",
		Precondition: "a read_uncommitted Fetch returns records at the fetch offset",
		Log:          "0..2 plain | 3..4 open; the fetch begins at 3",
		Run:          fetchAtLSOWaits,
	},
	{
		ID: "L-07", Name: "long-poll-woken-by-end", Class: harness.Must, Profile: harness.Smoke, Typical: time.Second, Exclusive: true, MarkersOptional: true,
		Requirement:  "a Fetch waiting at the last stable offset completes soon after that offset advances, and the response lists the aborted transactions",
		Consequence:  "consumers deliver aborted records or receive committed records late",
		Precondition: "the Fetch was sent before the transactions ended",
		Log:          "0 plain | 1..2 t1 | 3 t2 | 4 abort t2 | 5 commit t1; the fetch begins at 1 and both end while it waits",
		KnownBugs:    "KAFKA-5376: a delayed fetch omitted the aborted transactions",
		Run:          func(t *harness.T) { retryUntilWoken(t, longPollWokenByEnd) },
	},
	{
		ID: "L-08", Name: "long-poll-woken-by-abort", Class: harness.Live, Profile: harness.Standard, Typical: time.Second, Exclusive: true,
		Requirement:  "a consumer waiting at the last stable offset advances past an aborted transaction at the end of the log",
		Consequence:  "consumers stall and their lag never reaches zero",
		Precondition: "the transaction was aborted after the fetch was sent",
		Log:          "0 plain | 1..2 t1 | 3 abort; the fetch begins at 1 and t1 ends while it waits",
		Run:          func(t *harness.T) { retryUntilWoken(t, longPollWokenByAbort) },
	},
	{
		ID: "L-09", Name: "minbytes-counts-stable", Class: harness.Should, Profile: harness.Standard, Typical: 2 * time.Second, Exclusive: true, MarkersOptional: true,
		Requirement:  "at read_committed, only data below the last stable offset satisfies MinBytes",
		Consequence:  "consumers fetch in a busy loop while a transaction is open",
		Precondition: "a read_uncommitted Fetch returns more than MinBytes at the fetch offset",
		Log:          "0 plain, small | 1 open, of 1 kB",
		Run:          minBytesCountsStable,
	},
}

const (
	fetchWait           = 700 * time.Millisecond // MaxWait of a Fetch that should expire
	minLongPollWait     = 10 * time.Second       // minimum MaxWait of a Fetch that should be woken; see longPollMaxWait
	wakeupTimeout       = 2 * time.Second        // response timeout after the LSO is seen to advance
	waitTries           = 3                      // a Fetch may complete early for unrelated reasons
	noLongPollThreshold = 5                      // this many early empty responses mean the broker does not long-poll
)

// longPollMaxWait returns the MaxWait of a Fetch that should be woken. It exceeds
// wakeupTimeout at every timeout scale, so a broker that responds only after
// MaxWait always fails.
func longPollMaxWait(t *harness.T) time.Duration {
	return max(minLongPollWait, t.Scale(minLongPollWait))
}

// earlyThreshold returns the latency below which a response is considered not to have
// waited for maxWait.
func earlyThreshold(maxWait time.Duration) time.Duration { return maxWait * 9 / 10 }

func fetchAtLSOWaits(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	t.WriteNonTransactional(p, 3)
	first := w.Write(p, 2)
	t.WaitHighWatermark(p, first+2)
	t.Precondition(t.FetchUncommitted(p, first).End() == first+2, "a read_uncommitted Fetch of %s did not return the records at offset %d", p, first)
	if !t.WantEventualLSO(p, first) {
		return
	}
	lso := t.FetchEndOffsets(p).LastStableOffset
	waited := wantFullWait(t, p, lso, harness.FetchSpec{Isolation: model.ReadCommitted, MaxWait: fetchWait}, func(a harness.FetchResult) {
		t.WantNoError(a)
		t.WantLSO(a, first)
		t.WantNoBatches(a)
		t.WantOpenTxnsHidden(a)
	})
	limit := t.Scale(3 * fetchWait)
	t.ExpectAs(harness.Live, waited <= limit, p, lso, fmt.Sprintf("a response after MaxWait %s and within %s", fetchWait, limit),
		fmt.Sprintf("after %s", waited))
	w.Abort()
}

// wantFullWait fetches until a response takes MaxWait, up to waitTries times, and
// returns the last latency. It calls check on every response. It warns if all
// responses are early, because consumers rely on MaxWait to avoid a busy loop.
func wantFullWait(t *harness.T, p model.Partition, offset int64, spec harness.FetchSpec, check func(harness.FetchResult)) (took time.Duration) {
	for range waitTries {
		a := t.Fetch(p, offset, spec)
		check(a)
		took = a.Latency
		if took >= earlyThreshold(spec.MaxWait) {
			return took
		}
	}
	t.ExpectAs(harness.Should, false, p, offset, fmt.Sprintf("a response after MaxWait %s", spec.MaxWait), fmt.Sprintf("%d consecutive early responses, the last after %s", waitTries, took))
	return took
}

func minBytesCountsStable(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	w.Padding = 1000
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, MaxWait: fetchWait, MinBytes: 500}
	t.WriteNonTransactional(p, 1)
	first := w.Write(p, 1)
	t.WaitHighWatermark(p, first+1)
	if !t.WantEventualLSO(p, first) {
		return
	}
	raw := t.FetchUncommitted(p, 0)
	t.Precondition(bytesOf(raw.Batches) >= 1000, "a read_uncommitted Fetch of %s returned only %d bytes", p, bytesOf(raw.Batches))
	if small := bytesOf(raw.Batches[:min(1, len(raw.Batches))]); small >= 500 {
		t.Inconclusivef("one non-transactional record takes %d bytes in %s, which already satisfies MinBytes", small, p)
	}
	lso := t.FetchEndOffsets(p).LastStableOffset
	for _, from := range []int64{0, lso} { // with and without stable data to return
		wantFullWait(t, p, from, spec, wantBelowLSO(t, first))
	}
	wantNoWakeupOnOpenWrite(t, p, w, lso, spec)
	w.Commit()
}

// wantBelowLSO returns a function that asserts that a response has no error and no
// records at or above lso.
func wantBelowLSO(t *harness.T, lso int64) func(harness.FetchResult) {
	return func(a harness.FetchResult) {
		t.WantNoError(a)
		t.ExpectAs(harness.Must, a.End() <= lso, a.Partition, a.End(), fmt.Sprintf("%s: batches up to %d, exclusive", a.DescribeRequest(), lso), fmt.Sprintf("batches up to %d", a.End()))
	}
}

// wantNoWakeupOnOpenWrite appends to an open transaction while a Fetch waits at the LSO, and
// asserts that the write does not wake the Fetch.
func wantNoWakeupOnOpenWrite(t *harness.T, p model.Partition, w *harness.Producer, lso int64, spec harness.FetchSpec) {
	var took time.Duration
	for range waitTries {
		poll := startFetch(t, p, lso, spec)
		poll.waitUntilPending()
		w.Write(p, 1)
		a, ok := poll.await(t.Scale(harness.SettleTimeout))
		poll.close()
		if !ok {
			t.InconclusiveCausef(harness.CauseUnavailable, "a Fetch of %s with MaxWait %s got no response within %s", p, spec.MaxWait, t.Scale(harness.SettleTimeout))
		}
		wantBelowLSO(t, lso)(a)
		took = a.Latency
		if took >= earlyThreshold(spec.MaxWait) {
			return
		}
	}
	t.ExpectAs(harness.Should, false, p, lso, "no response before MaxWait while only an open transaction writes", fmt.Sprintf("a response after %s", took))
}

func bytesOf(batches []model.Batch) (n int) {
	for i := range batches {
		n += len(batches[i].Raw)
	}
	return n
}

// retryUntilWoken retries attempt until its Fetch was already waiting when the
// transaction ended. A busy machine may need several attempts.
func retryUntilWoken(t *harness.T, attempt func(*harness.T) (waited bool)) {
	for range waitTries {
		if attempt(t) {
			t.PreconditionMet()
			return
		}
	}
	t.Precondition(false, "in all %d attempts, the Fetch that returned data was sent after EndTxn or waited for the full MaxWait", waitTries)
}

func longPollWokenByEnd(t *harness.T) bool {
	p := t.NewPartition()
	t1 := t.NewProducer()
	t2 := t.NewProducer()
	t.WriteNonTransactional(p, 1)
	first := t1.Write(p, 2)
	last := t2.Write(p, 1)
	t.WaitHighWatermark(p, last+1)
	if !t.WantEventualLSO(p, first) {
		return true
	}
	lso := t.FetchEndOffsets(p).LastStableOffset
	poll := startFetchUntilData(t, p, lso, harness.FetchSpec{Isolation: model.ReadCommitted, MaxWait: longPollMaxWait(t)})
	defer poll.close()
	poll.waitUntilPending()
	t2.Abort()
	poll.waitUntilPending() // the Fetch may have been resent after an empty response
	ending := time.Now()
	t1.Commit()
	if !t.WantLSOAtHighWatermark(p) {
		return true
	}
	a, ok := poll.await(t.Scale(wakeupTimeout))
	if !t.ExpectAs(harness.Live, ok, p, lso, fmt.Sprintf("a response with data within %s after the LSO advanced", t.Scale(wakeupTimeout)), "none") {
		return true
	}
	t.WantNoError(a)
	t.WantOpenTxnsHidden(a)
	wantDeliveredFrom(t, a, first, first+1)
	return wasWoken(t, poll, a, ending)
}

// wasWoken reports whether the Fetch was sent before endTxnAt and completed
// before MaxWait, which shows that it was woken. It also returns true if the
// broker does not long-poll at all.
func wasWoken(t *harness.T, poll *delayedFetch, a harness.FetchResult, endTxnAt time.Time) bool {
	n := poll.empty.Load()
	if n > 0 {
		t.Notef("%d empty responses arrived before MaxWait, followed by a response with data", n)
	}
	return a.Sent.Before(endTxnAt) && a.Latency < earlyThreshold(poll.spec.MaxWait) || n >= noLongPollThreshold
}

// wantDeliveredFrom asserts the offsets that a read_committed consumer delivers from
// response a and from further fetches up to the LSO.
func wantDeliveredFrom(t *harness.T, a harness.FetchResult, want ...int64) {
	got, err := model.DeliveredOffsets(a.AbortedTxns, a.Batches, a.FetchOffset)
	if err != nil || a.ParseErr != nil {
		stopUndecodable(t, a, err)
	}
	got = slices.Concat(got, t.DeliveredOffsets(a.Partition, a.End()))
	t.WantOffsets(a.Partition, fmt.Sprintf("delivered at read_committed from the delayed %s (aborted %s) and later fetches", a.DescribeRequest(), model.FormatAbortedTxns(a.AbortedTxns)), got, want)
}

// stopUndecodable stops the scenario because a response cannot be decoded.
func stopUndecodable(t *harness.T, a harness.FetchResult, err error) {
	if a.ParseErr != nil {
		t.StopCorrupt(a.Partition, a)
	}
	t.Inconclusivef("reading %s at %d: %v", a.Partition, a.FetchOffset, err)
}

func longPollWokenByAbort(t *harness.T) bool {
	p := t.NewPartition()
	w := t.NewProducer()
	t.WriteNonTransactional(p, 1)
	first := w.Write(p, 2)
	t.WaitHighWatermark(p, first+2)
	if !t.WantEventualLSO(p, first) {
		return true
	}
	lso := t.FetchEndOffsets(p).LastStableOffset
	poll := startFetchUntilData(t, p, lso, harness.FetchSpec{Isolation: model.ReadCommitted, MaxWait: longPollMaxWait(t)})
	defer poll.close()
	poll.waitUntilPending()
	ending := time.Now()
	w.Abort()
	if !t.WantLSOAtHighWatermark(p) {
		return true
	}
	end := t.FetchEndOffsets(p).HighWatermark
	took := t.Stopwatch()
	a, ok := poll.await(t.Scale(wakeupTimeout))
	waited := !ok || wasWoken(t, poll, a, ending)
	position := lso
	if ok {
		position = skipTo(t, p, wantSkipped(t, a), end, took, t.Scale(wakeupTimeout))
	}
	t.Expect(position >= end, p, position, fmt.Sprintf("position %d, past the abort marker, within %s after the LSO advanced", end, t.Scale(wakeupTimeout)),
		fmt.Sprintf("position %d", position))
	return waited
}

// skipTo fetches over aborted records towards end, and returns the position that it reaches. It
// gives up at a Fetch that was sent after the limit and makes no progress.
func skipTo(t *harness.T, p model.Partition, position, end int64, took func() time.Duration, limit time.Duration) int64 {
	for position < end {
		expired := took() > limit
		next := wantSkipped(t, t.FetchCommitted(p, position))
		if next == position && expired {
			break
		}
		position = next
	}
	return position
}

// wantSkipped asserts that a read_committed consumer delivers no records from
// response a. It returns the next fetch offset.
func wantSkipped(t *harness.T, a harness.FetchResult) (position int64) {
	got, err := model.DeliveredOffsets(a.AbortedTxns, a.Batches, a.FetchOffset)
	if err != nil || a.ParseErr != nil {
		stopUndecodable(t, a, err)
	}
	t.ExpectAs(harness.Must, len(got) == 0, a.Partition, a.FetchOffset, a.DescribeRequest()+": no records delivered", "offsets "+model.FormatOffsets(got))
	return a.End()
}
