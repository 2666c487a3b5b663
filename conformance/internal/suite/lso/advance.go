package lso

import (
	"fmt"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// advanceCases lists the scenarios that check how the LSO advances.
var advanceCases = []*harness.Case{
	{
		ID: "L-10", Name: "empty-registration", Class: harness.Must, Profile: harness.Standard, Typical: time.Second, TxnVersions: harness.OnlyTV1,
		Requirement:  "a transaction that adds a partition but takes no offset in it does not block its last stable offset and is not listed as aborted",
		Consequence:  "consumers wait for an empty transaction or drop later records from its producer",
		Harm:         harness.HarmStall,
		Precondition: "AddPartitionsToTxn succeeded",
		Log:          "0..1 plain | t1 registered | 2 plain | abort t1 | t2 committed | empty t3 committed | t4 aborted",
		KnownBugs:    "librdkafka lost committed messages after the marker of an empty transaction",
		Run:          emptyRegistration,
	},
	{
		ID: "L-11", Name: "lso-under-load", Class: harness.Must, Profile: harness.Standard, Typical: loadTime, Limit: 3 * time.Minute, MarkersOptional: true,
		Requirement:  "under concurrent writes, commits and aborts, the last stable offset never passes an open transaction, and neither it nor the high watermark decreases",
		Consequence:  "consumers receive records of open transactions, or positions and lag move backward",
		Precondition: "samples were taken while transactions were open",
		KnownBugs:    "Redpanda 10671: the last stable offset was ahead of the applied state",
		Run:          lsoUnderLoad,
	},
	{
		ID: "L-12", Name: "all-aborted-tail", Class: harness.Live, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "a consumer skips 1,000 aborted records at the end of the log and reaches the high watermark within 5 s",
		Consequence:  "consumers stall and their lag never reaches zero",
		Precondition: "the log ends with the abort marker",
		Log:          "0..999 aborted | 1000 abort",
		Run:          allAbortedTail,
	},
	{
		ID: "L-13", Name: "end-offset-is-not-completeness", Class: harness.Info, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "the latest offset at read_committed does not cover committed records that follow an open transaction",
		Consequence:  "applications that treat the latest offset as the end of all committed data miss records",
		Precondition: "the log contains a committed transaction after an open transaction",
		Log:          "0 t1, open | 1..2 t2 | 3 commit t2",
		Run:          endIsNotCompleteness,
	},
	{
		ID: "L-14", Name: "overlap-ended", Class: harness.Must, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "when the older of two overlapping transactions ends, the last stable offset advances to the first offset of the newer one",
		Consequence:  "committed records stay hidden while any overlapping transaction is open",
		Harm:         harness.HarmStall,
		Precondition: "the log contains the older transaction's marker but not the newer transaction's",
		Log:          "0 p | 1 plain | 2 q, open | 3 commit p",
		KnownBugs:    "Tansu 0.6.0 and Krabka 0.4.0 keep the last stable offset at 0",
		Run:          overlapEnded,
	},
	{
		ID: "L-15", Name: "no-starvation", Class: harness.Live, Profile: harness.Standard, Typical: 4 * time.Second, Limit: 3 * time.Minute,
		Requirement:  "the last stable offset advances after each commit even if another transaction is always open",
		Consequence:  "consumers receive no records as long as short transactions keep overlapping",
		Precondition: "at each check, one transaction had its marker and the next was open",
		Log:          "p and q in turn: each commits after the other has begun, 20 times each",
		KnownBugs:    "Tansu 0.6.0 and Krabka 0.4.0 keep the last stable offset at 0 throughout",
		Run:          noStarvation,
	},
}

func emptyRegistration(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	before := t.WriteNonTransactional(p, 2)
	w.AddPartitions(p)
	t.Precondition(w.Added[p], "%s was not added to the transaction", p)
	after := t.WriteNonTransactional(p, 1)
	t.WaitHighWatermark(p, after+1)
	stable := after + 1
	switch lso := t.FetchEndOffsets(p).LastStableOffset; {
	case lso < after && t.IsOpenFence(p, lso):
		// The transaction is not empty to this broker, and blocks consumers like any other.
		t.Notef("AddPartitionsToTxn writes a batch that is never served, which holds back the last stable offset until the transaction ends")
	case t.WantEventualLSO(p, stable):
		t.WantBatchesUpTo(t.FetchCommitted(p, 0), stable)
	default:
		w.EndTxn(false)
		return
	}
	endEmpty(t, w, p, false)
	if !t.WantLSOAtHighWatermark(p) {
		return
	}
	t.WantAbortedTxns(t.FetchVisible(p, 0, 0))
	checkAfterEmptyTxn(t, w, p, []int64{before, before + 1, after})
}

// checkAfterEmptyTxn asserts that an aborted empty transaction does not affect the
// producer's later transactions.
func checkAfterEmptyTxn(t *harness.T, w *harness.Producer, p model.Partition, visible []int64) {
	second := w.Write(p, 2)
	visible = append(visible, second, second+1)
	w.Commit()
	if !t.WantLSOAtHighWatermark(p) {
		return
	}
	t.WantAbortedTxns(t.FetchVisible(p, 0, 0))
	t.WantDelivered(p, 0, visible...)
	w.AddPartitions(p)
	endEmpty(t, w, p, true)
	fourth := w.Write(p, 1)
	w.Abort()
	if t.WantLSOAtHighWatermark(p) {
		t.WantAbortedTxns(t.FetchVisible(p, 0, 0), model.AbortedTxn{ProducerID: w.ID, FirstOffset: fourth})
		t.WantDelivered(p, 0, visible...)
	}
}

// endEmpty ends a transaction that wrote no records to p. A missing marker does
// not affect consumers, so it is only a warning.
func endEmpty(t *harness.T, w *harness.Producer, p model.Partition, commit bool) {
	before := t.CountMarkers(p, w.ID)
	t.BeginWrite(p) // the marker is an in-flight write
	defer t.EndWrite(p, nil)
	w.EndTxn(commit)
	found := t.WaitUntil(t.Scale(harness.SettleTimeout), "a marker in "+p.String(), func() bool { return t.CountMarkers(p, w.ID) > before })
	t.ExpectAs(harness.Should, found, p, -1, "a marker in every partition of the transaction, including partitions without records",
		"none within "+t.Scale(harness.SettleTimeout).String())
}

func allAbortedTail(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	for range 10 {
		w.Write(p, 100)
	}
	w.Abort()
	if !t.WantLSOAtHighWatermark(p) {
		return
	}
	end := t.FetchEndOffsets(p).HighWatermark
	limit := t.Scale(5 * time.Second)
	position := skipTo(t, p, 0, end, t.Stopwatch(), limit)
	t.Expect(position >= end, p, position, fmt.Sprintf("the consumer position at the high watermark %d within %s", end, limit),
		fmt.Sprintf("position %d", position))
	l := t.ReadLog(p)
	t.Precondition(len(l.Transactions) == 1 && l.Transactions[0].Outcome == model.Aborted, "the log of %s is %s", p, l)
}

func endIsNotCompleteness(t *harness.T) {
	p := t.NewPartition()
	t1 := t.NewProducer()
	t2 := t.NewProducer()
	t1.Write(p, 1)
	first := t2.Write(p, 2)
	t2.Commit()
	end := t.ListOffset(p, model.ReadCommitted, harness.LatestTimestamp)
	l := t.ReadLog(p)
	t.Precondition(len(l.Transactions) == 2 && l.Transactions[0].Outcome == model.Open && l.Transactions[1].Outcome == model.Committed, "the log of %s is %s", p, l)
	t.Notef("records %d..%d are committed but the latest offset at read_committed is %d, so it is not an upper bound on committed records", first, first+1, end)
	t1.Commit()
}

func overlapEnded(t *harness.T) {
	p := t.NewPartition()
	older := t.NewProducer()
	younger := t.NewProducer()
	first := older.Write(p, 1)
	plain := t.WriteNonTransactional(p, 1)
	second := younger.Write(p, 1)
	t.WaitHighWatermark(p, second+1)
	t.WantLSO(t.FetchCommitted(p, 0), first)
	older.Commit()
	l := t.ReadLog(p)
	t.Precondition(len(l.Transactions) == 2 && l.Transactions[0].Outcome == model.Committed && l.Transactions[1].Outcome == model.Open, "the log of %s is %s", p, l)
	if t.WantEventualLSO(p, second) {
		a := t.FetchCommitted(p, 0)
		t.WantLSO(a, second)
		t.WantBatchesUpTo(a, second)
		t.WantDelivered(p, 0, first, plain)
	}
	younger.Commit()
	if t.WantLSOAtHighWatermark(p) {
		t.WantDelivered(p, 0, first, plain, second)
	}
}

func noStarvation(t *harness.T) {
	p := t.NewPartition()
	ending, next := t.NewProducer(), t.NewProducer()
	ending.Write(p, 1)
	ended, stable := 0, true
	for ; ended < overlaps && stable; ended++ {
		first := next.Write(p, 1)
		ending.Commit()
		stable = t.WantEventualLSO(p, first)
		ending, next = next, ending
	}
	ending.Commit()
	l := t.ReadLog(p)
	t.Precondition(countOverlappingCommits(l) >= ended, "%d transactions ended, but only %d while another was open: the log of %s is %s", ended, countOverlappingCommits(l), p, l)
	if stable {
		t.WantLSOAtHighWatermark(p)
	}
}

// overlaps is the number of times L-15 begins a transaction before the previous
// one ends.
const overlaps = 40

// countOverlappingCommits returns the number of transactions in l that committed after the next
// transaction began.
func countOverlappingCommits(l *model.Log) (n int) {
	for i := 1; i < len(l.Transactions); i++ {
		if before := l.Transactions[i-1]; before.Outcome == model.Committed && before.Marker > l.Transactions[i].First {
			n++
		}
	}
	return n
}
