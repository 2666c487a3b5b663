package txnv2

import (
	"fmt"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// unregisteredWrites writes without AddPartitionsToTxn, first with no open
// transaction and then with a transaction open in another partition.
func unregisteredWrites(t *harness.T) {
	ps := t.NewPartitions(2)
	w := t.NewProducer()
	if !wantUnregisteredRejected(w, ps[0], "with no transaction open") {
		return
	}
	first := w.Write(ps[0], 1)
	id := w.ID
	if !wantUnregisteredRejected(w, ps[1], "with a transaction open in another partition") {
		return
	}
	w.Commit()
	t.TryWaitStable(ps[0])
	t.WantTxnOutcomes(ps[0], id, model.Committed)
	t.WantDelivered(ps[0], 0, first)
}

// wantUnregisteredRejected asserts that a write to a partition outside the transaction
// is rejected. If the broker accepts the write, wantUnregisteredRejected aborts
// it.
func wantUnregisteredRejected(w *harness.Producer, p model.Partition, when string) bool {
	t := w.T
	high := w.T.HighWatermark(p)
	what := fmt.Sprintf("Produce v%d to a partition that is not part of the transaction, %s", t.APIVersion(0, w.MaxProduceVersion()), when)
	r := w.TryWrite(p, 1)
	if !r.OK() {
		return t.WantRejected(p, what, r, harness.PartitionNotAddedErrors) && t.WantLogEnd(p, high, "a rejected write")
	}
	t.PreconditionMet()
	observed := "accepted as part of the transaction"
	switch {
	case abortReaches(w, p):
	case t.LSO(p) > r.BaseOffset:
		observed = "accepted outside any transaction"
	default:
		observed = "accepted, and an abort by the coordinator does not end it: the transaction hangs"
	}
	t.Expect(false, p, r.BaseOffset, what+": rejected", observed)
	abortHangingTxn(w, p)
	return false
}

// abortReaches aborts through the coordinator and reports whether a marker
// reaches p.
func abortReaches(w *harness.Producer, p model.Partition) bool {
	t := w.T
	before := w.T.CountMarkers(p, w.ID)
	id := w.ID
	if r := w.TryEndTxn(false); !r.OK() {
		return false
	}
	return t.WaitUntil(t.Scale(harness.PropagationTimeout), "a marker in "+p.String(), func() bool { return t.CountMarkers(p, id) > before })
}

// abortHangingTxn aborts any transaction that w left hanging in p. Adding p to a
// transaction first makes the coordinator write the abort marker there.
func abortHangingTxn(w *harness.Producer, p model.Partition) {
	w.AddPartitions(p)
	w.Abort()
	w.T.ExpectAs(harness.Live, w.T.TryWaitStable(p), p, -1, "the last stable offset at the high watermark after AddPartitionsToTxn and EndTxn(abort)", "the LSO stays below the high watermark")
}

// lateTimeout is long enough for a one-record transaction and short enough to
// wait out.
const lateTimeout = 10 * time.Second

// lateProduce sends a batch after its transaction has ended, simulating a
// network delay.
func lateProduce(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducerWithID(t.NewTransactionalID(), t.Scale(lateTimeout))
	first := w.Write(p, 1)
	late := w.NextBatch(p, w.NewValues(1))
	w.Commit()
	high := t.HighWatermark(p)
	r := w.TrySend(p, late)
	if r.OK() {
		t.PreconditionMet()
		t.Expect(false, p, r.BaseOffset, "Produce for a completed transaction: rejected", "accepted")
		wantLateEnded(w, p, r)
		return
	}
	if !t.WantRejected(p, "Produce for a completed transaction", r, harness.FencedProduceErrors) || !t.WantLogEnd(p, high, "a late batch") {
		t.PreconditionMet()
		return
	}
	next := w.Write(p, 1)
	w.Commit()
	t.TryWaitStable(p)
	l := t.ReadLog(p)
	t.Precondition(len(l.Transactions) == 2, "the log of %s is %s", p, l)
	t.WantDelivered(p, 0, first, next)
}

// wantLateEnded asserts that an accepted late batch blocks the LSO only until
// the transaction times out, and that the preceding commit does not make it
// visible.
func wantLateEnded(w *harness.Producer, p model.Partition, late harness.Response) {
	t := w.T
	began := time.Now()
	t.MarkTxnEnding(w.TransactionalID)
	over := t.WaitTxnTimeout(w, began, func() bool { return t.LSO(p) > late.BaseOffset })
	if !t.ExpectAs(harness.Live, over == "", p, late.BaseOffset, "the end of the late batch's transaction by "+over, "the last stable offset stays at the batch") {
		abortHangingTxn(w, p)
	}
	l := t.ReadLog(p)
	if i, ok := l.Find(late.BaseOffset); ok {
		t.ExpectAs(harness.Must, l.Outcome(i) != model.Committed, p, late.BaseOffset, "the late batch not committed", l.String())
	}
}

// delayedEnd resends a transaction's commit midway through the next transaction,
// then aborts the second transaction.
func delayedEnd(t *harness.T) {
	ps := t.NewPartitions(2)
	w := t.NewProducer()
	id := w.ID
	visible := w.Write(ps[0], 1)
	stale := w.EndTxnRequest(true)
	w.Commit()
	first := w.Write(ps[0], 1)
	held := t.FetchCommitted(ps[0], 0)
	t.Precondition(t.SameOffset(ps[0], held.LastStableOffset, first), "%s: LSO %d, not %d", held.DescribeRequest(), held.LastStableOffset, first)
	if w.TxnVersion < harness.TV2 {
		t.MarkTxnEnding(w.TransactionalID) // the broker cannot detect that the request is stale
	}
	late := *w
	late.LaneSuffix = " late"
	r := late.TrySendEndTxn(stale)
	if w.TxnVersion < harness.TV2 {
		delayedEndExposed(t, ps, w, id, r)
		return
	}
	what := "EndTxn for a completed transaction"
	if r.OK() { // success is accurate provided that the request has no effect
		t.ExpectAs(harness.Should, false, ps[0], first, what+": rejected", "accepted")
	} else {
		t.WantRejected(ps[0], what, r, harness.FencedEndTxnErrors)
	}
	t.WantLSO(t.FetchCommitted(ps[0], 0), first)
	before := w.Identity()
	if other := w.TryWrite(ps[1], 1); !t.WantAccepted(ps[1], "Produce after a stale EndTxn", other, harness.FencedProduceErrors) ||
		!t.WantAccepted(ps[0], "EndTxn(abort) after a stale EndTxn", w.TryEndTxn(false), harness.FencedEndTxnErrors) {
		return
	}
	t.WaitMarker(ps[0], before.ID, 2)
	t.WaitMarker(ps[1], before.ID, 1)
	t.WantTxnOutcomes(ps[0], id, model.Committed, model.Aborted)
	t.WantTxnOutcomes(ps[1], id, model.Aborted)
	for _, p := range ps {
		t.WantEventuallyStable(p)
	}
	t.WantDelivered(ps[0], 0, visible)
	t.WantDelivered(ps[1], 0)
}

// delayedEndExposed finishes the scenario below transaction version 2, where the
// protocol cannot detect a delayed EndTxn, and records the transaction's outcome.
func delayedEndExposed(t *harness.T, ps []model.Partition, w *harness.Producer, id int64, r harness.Response) {
	add := w.TryAddPartitions(ps[1])
	rest := harness.Response{}
	if add.OK() {
		rest = w.TryWrite(ps[1], 1)
	}
	end := w.TryEndTxn(false)
	w.Fence() // abort any transaction that is still open
	t.WaitMarker(ps[0], id, 2)
	if add.OK() && rest.OK() {
		t.WaitMarker(ps[1], id, 1)
	}
	l := t.ReadLog(ps[0])
	outcome := model.Open
	if len(l.Transactions) > 1 {
		outcome = l.Transactions[1].Outcome
	}
	what := "not exposed to KAFKA-17754: the next transaction was " + outcome.String()
	if outcome == model.Committed {
		what = "exposed to KAFKA-17754: half of the next transaction was committed"
	}
	t.Notef("%s: %s; delayed EndTxn(commit): %s, then AddPartitionsToTxn: %s, Produce: %s, EndTxn(abort): %s", t.TxnVersion, what, r, add, rest, end)
}
