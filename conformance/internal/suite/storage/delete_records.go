package storage

import (
	"fmt"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// deleteBelow deletes what lies below an offset, and waits until the log starts
// there: that is the witness of what is asked then. It returns the log, with
// what was deleted.
func deleteBelow(t *harness.T, p model.Partition, offset int64) *model.Log {
	t.DeleteRecords(p, offset)
	start := int64(-1)
	moved := t.WaitUntil(t.Scale(harness.PropagationTimeout), "the log start of "+p.String(), func() bool {
		start = t.ListOffset(p, model.ReadUncommitted, harness.EarliestTimestamp)
		return start == offset
	})
	t.Precondition(moved, "the earliest offset of %s is %d after everything below %d was deleted", p, start, offset)
	if !moved {
		t.Inconclusivef("records were deleted below %d, and %s starts at %d", offset, p, start)
	}
	return t.ReadLog(p)
}

// deleteInsideAborted is S-05.
func deleteInsideAborted(t *harness.T) {
	b := t.NewExpectedLog()
	w, other := b.NewProducer(), b.NewProducer()
	other.WriteTxn(true, 2)
	run := model.AbortedTxn{ProducerID: w.ID, FirstOffset: w.Write(2)}
	other.Write(1)
	second := w.Write(3)
	w.Write(1)
	other.Commit()
	w.Abort()
	other.WriteTxn(true, 2)
	t.WaitStable(b.Partition)
	b.VerifyLog()
	for _, below := range []int64{second, second + 1, second + 3} {
		l := deleteBelow(t, b.Partition, below)
		a := t.FetchCommitted(b.Partition, below)
		wantStart(t, a, below)
		t.Precondition(a.HasDataOf(run), "%s of %s has no record of the transaction", a.DescribeRequest(), b.Partition)
		wantAgreement(t, a, l)
		b.WantDelivered(below, harness.FetchSpec{})
		b.WantDelivered(below, harness.FetchSpec{PartitionMaxBytes: 1})
	}
	l := deleteBelow(t, b.Partition, second+4) // all of its records, and not its marker
	wantAgreement(t, t.FetchCommitted(b.Partition, second+4), l)
	b.WantDelivered(second+4, harness.FetchSpec{})
}

// wantStart asserts the log start offset of an answer, which old versions do
// not carry.
func wantStart(t *harness.T, a harness.FetchResult, want int64) {
	t.Expect(a.LogStartOffset == want || a.LogStartOffset < 0, a.Partition, a.LogStartOffset,
		fmt.Sprintf("%s: log start %d", a.DescribeRequest(), want), fmt.Sprintf("log start %d", a.LogStartOffset))
}

// wantAgreement asserts that the list of an answer covers all aborted data in it
// and says nothing wrong. Unlike [T.WantValidAbortedTxns] it leaves open with which first
// offset a transaction is listed whose beginning is gone.
func wantAgreement(t *harness.T, a harness.FetchResult, l *model.Log) {
	t.RequireReadable(a)
	for _, fault := range harness.AbortedTxnMismatches(a, harness.ExpectedRecords{Log: l}) {
		t.Expect(false, a.Partition, fault.Offset, "an answer to Fetch that agrees with the log", fault.Description)
	}
}

// deletePastOpen is S-06 with one of the two ends.
func deletePastOpen(t *harness.T, commit bool) {
	p, w := t.NewPartition(), t.NewProducer()
	w.Write(p, 2)
	t.WriteNonTransactional(p, 1)
	third := w.Write(p, 2)
	t.WriteNonTransactional(p, 1)
	t.WaitHighWatermark(p, third+3)
	for _, below := range []int64{third - 1, third} {
		deleteBelow(t, p, below)
		a := t.FetchCommitted(p, below)
		t.WantNoError(a)
		t.Expect(a.LastStableOffset >= below, p, a.LastStableOffset, fmt.Sprintf("%s: LSO >= the log start %d", a.DescribeRequest(), below),
			fmt.Sprintf("LSO %d", a.LastStableOffset))
		t.WantHighWatermark(a, third+3)
		t.WantNoBatches(a)
	}
	deleteIntoOpenBatch(t, p, third+1)
	gen := w.Identity()
	w.Finish(commit)
	if !t.ExpectAs(harness.Live, t.TryWaitStable(p), p, t.LSO(p), "the last stable offset at the high watermark after the end", "below it after 10 s") {
		return
	}
	t.WantTxnOutcome(t.ReadLog(p), gen, harness.TxnOutcomeOf(commit))
	left := []int64{third + 1, third + 2}
	if !commit {
		left = left[1:]
	}
	t.WantDelivered(p, third+1, left...)
}

// deleteIntoOpenBatch deletes up to inside a batch of an open transaction, and
// records where the last stable offset is then: Apache Kafka 4.4.0 leaves it at
// the batch's base offset, below the log start. No Fetch at read_committed must
// look at that, which the invariants would not let pass.
func deleteIntoOpenBatch(t *harness.T, p model.Partition, below int64) {
	deleteBelow(t, p, below)
	if lso := t.ListOffset(p, model.ReadCommitted, harness.LatestTimestamp); lso < below {
		t.Notef("the last stable offset is %d where the log starts at %d, inside a batch of an open transaction", lso, below)
	}
}

// emptiedLog is S-07.
func emptiedLog(t *harness.T) {
	b := t.NewExpectedLog()
	w, other := b.NewProducer(), b.NewProducer()
	other.WriteTxn(true, 2)
	w.WriteTxn(false, 2)
	t.WaitStable(b.Partition)
	end := b.VerifyLog().End
	var answers []harness.FetchResult
	for again := true; again; {
		l := deleteBelow(t, b.Partition, end)
		answers = []harness.FetchResult{t.FetchCommitted(b.Partition, end), t.FetchUncommitted(b.Partition, end)}
		high := max(l.End, answers[0].HighWatermark, answers[1].HighWatermark)
		if again = t.OnlyDuplicateMarkers(b.Partition, end, high); again {
			end = high
		}
	}
	for _, a := range answers {
		if !t.WantNoError(a) {
			continue
		}
		wantStart(t, a, end)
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
	wantAgreement(t, t.FetchCommitted(b.Partition, end), t.ReadLog(b.Partition))
}
