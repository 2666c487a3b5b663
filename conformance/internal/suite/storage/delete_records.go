package storage

import (
	"fmt"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// deleteInsideAborted runs S-05.
func deleteInsideAborted(t *harness.T) {
	b := t.NewExpectedLog()
	w, other := b.NewProducer(), b.NewProducer()
	other.WriteTxn(true, 2)
	run := model.AbortedTxn{ProducerID: w.ID, FirstOffset: w.Write(2)}
	other.Write(1)
	second := w.Write(3)
	third := w.Write(1)
	other.Commit()
	w.Abort()
	other.WriteTxn(true, 2)
	t.WaitStable(b.Partition)
	b.VerifyLog()
	for _, below := range []int64{second, second + 1, third} {
		l := t.DeleteBelow(b.Partition, below)
		a := t.FetchCommitted(b.Partition, below)
		t.WantLogStartOffset(a, below)
		t.Precondition(a.HasDataOf(run), "%s of %s returned no record of the transaction", a.DescribeRequest(), b.Partition)
		wantAbortedTxnsMatchLog(t, a, l)
		b.WantDelivered(below, harness.FetchSpec{})
		b.WantDelivered(below, harness.FetchSpec{PartitionMaxBytes: 1})
	}
	l := t.DeleteBelow(b.Partition, third+1) // deletes all aborted records but keeps the marker
	wantAbortedTxnsMatchLog(t, t.FetchCommitted(b.Partition, third+1), l)
	b.WantDelivered(third+1, harness.FetchSpec{})
}

// wantAbortedTxnsMatchLog asserts that the aborted transactions of a response cover all
// its aborted records and do not contradict the log. Unlike
// [harness.T.WantValidAbortedTxns], it does not require a particular first
// offset for a transaction whose start was deleted.
func wantAbortedTxnsMatchLog(t *harness.T, a harness.FetchResult, l *model.Log) {
	t.RequireReadable(a)
	for _, fault := range harness.AbortedTxnMismatches(a, harness.ExpectedRecords{Log: l}) {
		t.Expect(false, a.Partition, fault.Offset, "a Fetch response that matches the log", fault.Description)
	}
}

// deletePastOpen runs S-06 with a commit or an abort.
func deletePastOpen(t *harness.T, commit bool) {
	p := t.NewPartition()
	w := t.NewProducer()
	w.Write(p, 2)
	second := t.WriteNonTransactional(p, 1)
	third := w.Write(p, 2)
	last := t.WriteNonTransactional(p, 1)
	t.WaitHighWatermark(p, last+1)
	for _, below := range []int64{second, third} {
		t.DeleteBelow(p, below)
		a := t.FetchCommitted(p, below)
		t.WantNoError(a)
		t.Expect(a.LastStableOffset >= below, p, a.LastStableOffset, fmt.Sprintf("%s: LSO >= log start offset %d", a.DescribeRequest(), below),
			fmt.Sprintf("LSO %d", a.LastStableOffset))
		t.WantHighWatermark(a, last+1)
		t.WantNoBatches(a)
	}
	deleteIntoOpenBatch(t, p, third+1)
	gen := w.Identity()
	w.Finish(commit)
	if !t.ExpectAs(harness.Live, t.TryWaitStable(p), p, t.LSO(p), "LSO equal to the high watermark after the transaction ends",
		"LSO below the high watermark after "+t.Scale(harness.SettleTimeout).String()) {
		return
	}
	t.WantTxnOutcome(t.ReadLog(p), gen, harness.TxnOutcomeOf(commit))
	left := []int64{third + 1, last}
	if !commit {
		left = left[1:]
	}
	t.WantDelivered(p, third+1, left...)
}

// deleteIntoOpenBatch moves the log start offset into a batch of an open
// transaction and adds a note if the LSO is then below it. Apache Kafka 4.4.0
// leaves the LSO at the batch's base offset. Do not fetch at read_committed in
// this state, because the response would violate the invariants.
func deleteIntoOpenBatch(t *harness.T, p model.Partition, below int64) {
	t.DeleteBelow(p, below)
	if lso := t.ListOffset(p, model.ReadCommitted, harness.LatestTimestamp); lso < below {
		t.Notef("LSO %d is below log start offset %d, which is inside a batch of an open transaction", lso, below)
	}
}

// emptiedLog runs S-07.
func emptiedLog(t *harness.T) {
	b := t.NewExpectedLog()
	w, other := b.NewProducer(), b.NewProducer()
	other.WriteTxn(true, 2)
	w.WriteTxn(false, 2)
	t.WaitStable(b.Partition)
	end := b.VerifyLog().End
	var responses []harness.FetchResult
	for again := true; again; {
		l := t.DeleteBelow(b.Partition, end)
		responses = []harness.FetchResult{t.FetchCommitted(b.Partition, end), t.FetchUncommitted(b.Partition, end)}
		high := max(l.End, t.WithEndOffsets(responses[0]).HighWatermark, t.WithEndOffsets(responses[1]).HighWatermark)
		again = t.OnlyDuplicateMarkers(b.Partition, end, high)
		if again {
			end = high
		}
	}
	for _, a := range responses {
		if !t.WantNoError(a) {
			continue
		}
		t.WantLogStartOffset(a, end)
		t.WantHighWatermark(a, end)
		t.WantNoBatches(a)
		if a.Isolation == model.ReadCommitted {
			t.WantLSO(a, end)
			t.WantAbortedTxns(a)
		}
	}
	for _, isolation := range []int8{model.ReadCommitted, model.ReadUncommitted} {
		t.WantListOffset(b.Partition, harness.Must, isolation, harness.EarliestTimestamp, end)
		t.WantListOffset(b.Partition, harness.Must, isolation, harness.LatestTimestamp, end)
	}
	other.WriteTxn(true, 2)
	w.WriteTxn(false, 1)
	t.WaitStable(b.Partition)
	b.WantDelivered(end, harness.FetchSpec{})
	wantAbortedTxnsMatchLog(t, t.FetchCommitted(b.Partition, end), t.ReadLog(b.Partition))
}
