package lso

import (
	"fmt"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// stableMoves are the scenarios on how the last stable offset moves on.
var stableMoves = []*harness.Case{
	{
		ID: "L-10", Name: "empty-registration", Class: harness.Must, Profile: harness.Standard, Typical: time.Second, TxnVersions: harness.OnlyTV1,
		Requirement:  "a transaction that a partition belongs to without a record in it holds nothing back there, and leaves no entry in the list",
		Consequence:  "readers wait for a transaction that has nothing for them, or drop later records of its producer",
		Precondition: "AddPartitionsToTxn was answered without an error",
		Log:          "0..1 plain | t1 registered | 2 plain | abort t1 | t2 committed | empty t3 committed | t4 aborted",
		KnownBugs:    "librdkafka lost committed messages behind the marker of such a transaction",
		Run:          emptyRegistration,
	},
	{
		ID: "L-11", Name: "lso-under-load", Class: harness.Must, Profile: harness.Standard, Typical: loadTime, Limit: 3 * time.Minute,
		Requirement:  "while producers write, commit and abort, the last stable offset stays at or below every open transaction, and neither it nor the high watermark ever goes back",
		Consequence:  "readers get undecided records, or positions and lag go back",
		Precondition: "samples were taken while transactions were open",
		KnownBugs:    "Redpanda 10671: a bound ahead of what was applied",
		Run:          stableUnderLoad,
	},
	{
		ID: "L-12", Name: "all-aborted-tail", Class: harness.Live, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "a reader gets through 1,000 aborted records with nothing after them to the high watermark within 5 s",
		Consequence:  "readers stand still, and their lag never goes away",
		Precondition: "the log ends with the abort marker",
		Log:          "0..999 aborted | 1000 abort",
		Run:          allAbortedTail,
	},
	{
		ID: "L-13", Name: "end-offset-is-not-completeness", Class: harness.Info, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "the latest offset at read_committed says nothing of committed records above an open transaction",
		Consequence:  "who takes it for the end of what is committed misses records",
		Precondition: "the log holds a committed transaction above the open one",
		Log:          "0 t1, open | 1..2 t2 | 3 commit t2",
		Run:          endIsNotCompleteness,
	},
	{
		ID: "L-14", Name: "overlap-ended", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "once the older of two transactions that overlap has ended, the last stable offset moves to the younger one",
		Consequence:  "committed records are hidden while any transaction that overlapped is open",
		Precondition: "the older transaction's marker is in the log, and the younger one's is not",
		Log:          "0 p | 1 plain | 2 q, open | 3 commit p",
		KnownBugs:    "Tansu 0.6.0 and Krabka 0.4.0 stay at 0",
		Run:          overlapEnded,
	},
	{
		ID: "L-15", Name: "no-starvation", Class: harness.Live, Profile: harness.Standard, Typical: 4 * time.Second,
		Requirement:  "the last stable offset moves on after each commit though another transaction is open at any time",
		Consequence:  "readers get nothing for as long as short transactions overlap",
		Precondition: "at each look one transaction had its marker and the next was open",
		Log:          "p and q in turn: each commits after the other has begun, 20 times each",
		KnownBugs:    "Tansu 0.6.0 and Krabka 0.4.0 stay at 0 for the whole chain",
		Run:          noStarvation,
	},
}

func emptyRegistration(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducer()
	t.WriteNonTransactional(p, 2)
	w.AddPartitions(p)
	t.Precondition(w.Added[p], "%s does not belong to the transaction", p)
	t.WriteNonTransactional(p, 1)
	t.WaitHighWatermark(p, 3)
	if !t.WantEventualLSO(p, 3) {
		w.EndTxn(false)
		return
	}
	t.WantBatchesUpTo(t.FetchCommitted(p, 0), 3)
	endEmpty(t, w, p, false)
	if !t.WantLSOAtHighWatermark(p) {
		return
	}
	t.WantAbortedTxns(t.FetchVisible(p, 0, 0))
	afterEmptyOne(t, w, p)
}

// afterEmptyOne goes on with a producer whose transaction without records was
// aborted: nothing of it may stick to what comes later.
func afterEmptyOne(t *harness.T, w *harness.Producer, p model.Partition) {
	second := w.Write(p, 2)
	w.Commit()
	if !t.WantLSOAtHighWatermark(p) {
		return
	}
	t.WantAbortedTxns(t.FetchVisible(p, 0, 0))
	t.WantDelivered(p, 0, 0, 1, 2, second, second+1)
	w.AddPartitions(p)
	endEmpty(t, w, p, true)
	fourth := w.Write(p, 1)
	w.Abort()
	if t.WantLSOAtHighWatermark(p) {
		t.WantAbortedTxns(t.FetchVisible(p, 0, 0), model.AbortedTxn{ProducerID: w.ID, FirstOffset: fourth})
		t.WantDelivered(p, 0, 0, 1, 2, second, second+1)
	}
}

// endEmpty ends a transaction that wrote nothing to a partition. Without the
// marker nobody misses a thing, so that its absence is only worth a warning.
func endEmpty(t *harness.T, w *harness.Producer, p model.Partition, commit bool) {
	before := t.CountMarkers(p, w.ID)
	t.BeginWrite(p) // a marker is on its way
	defer t.EndWrite(p, nil)
	w.EndTxn(commit)
	came := t.WaitUntil(t.Scale(harness.SettleTimeout), "a marker in "+p.String(), func() bool { return t.CountMarkers(p, w.ID) > before })
	t.ExpectAs(harness.Should, came, p, -1, "a marker in every partition of the transaction, also where it wrote nothing", "none within 10 s")
}

func allAbortedTail(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducer()
	for range 10 {
		w.Write(p, 100)
	}
	w.Abort()
	if !t.WantLSOAtHighWatermark(p) {
		return
	}
	end := t.FetchEndOffsets(p).HighWatermark
	limit := t.Scale(5 * time.Second)
	took, position := t.Stopwatch(), int64(0)
	for position < end && took() <= limit {
		position = wantSkipped(t, t.FetchCommitted(p, position))
	}
	t.Expect(position >= end, p, position, fmt.Sprintf("a reader's position at the high watermark %d within %s", end, limit),
		fmt.Sprintf("position %d", position))
	l := t.ReadLog(p)
	t.Precondition(len(l.Transactions) == 1 && l.Transactions[0].Outcome == model.Aborted, "the log of %s is %s", p, l)
}

func endIsNotCompleteness(t *harness.T) {
	p, t1, t2 := t.NewPartition(), t.NewProducer(), t.NewProducer()
	t1.Write(p, 1)
	first := t2.Write(p, 2)
	t2.Commit()
	end, l := t.ListOffset(p, model.ReadCommitted, harness.LatestTimestamp), t.ReadLog(p)
	t.Precondition(len(l.Transactions) == 2 && l.Transactions[0].Outcome == model.Open && l.Transactions[1].Outcome == model.Committed, "the log of %s is %s", p, l)
	t.Notef("the records %d..%d are committed, and the latest offset at read_committed is %d: it is no bound of what is committed", first, first+1, end)
	t1.Commit()
}

func overlapEnded(t *harness.T) {
	p, older, younger := t.NewPartition(), t.NewProducer(), t.NewProducer()
	older.Write(p, 1)
	t.WriteNonTransactional(p, 1)
	younger.Write(p, 1)
	t.WaitHighWatermark(p, 3)
	t.WantLSO(t.FetchCommitted(p, 0), 0)
	older.Commit()
	l := t.ReadLog(p)
	t.Precondition(len(l.Transactions) == 2 && l.Transactions[0].Outcome == model.Committed && l.Transactions[1].Outcome == model.Open, "the log of %s is %s", p, l)
	if t.WantEventualLSO(p, 2) {
		a := t.FetchCommitted(p, 0)
		t.WantLSO(a, 2)
		t.WantBatchesUpTo(a, 2)
		t.WantDelivered(p, 0, 0, 1)
	}
	younger.Commit()
	if t.WantLSOAtHighWatermark(p) {
		t.WantDelivered(p, 0, 0, 1, 2)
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
	t.Precondition(chained(l) >= ended, "of %d transactions that ended, %d did so with another one open: the log of %s is %s", ended, chained(l), p, l)
	if stable {
		t.WantLSOAtHighWatermark(p)
	}
}

// overlaps is how often L-15 begins a transaction before another one ends.
const overlaps = 40

// chained counts the transactions of a log that were committed after the one
// behind them had begun.
func chained(l *model.Log) (n int) {
	for i := 1; i < len(l.Transactions); i++ {
		if before := l.Transactions[i-1]; before.Outcome == model.Committed && before.Marker > l.Transactions[i].First {
			n++
		}
	}
	return n
}
