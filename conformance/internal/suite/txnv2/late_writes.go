package txnv2

import (
	"fmt"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// unregisteredWrites writes without AddPartitionsToTxn: outside a transaction,
// and then within one that has another partition.
func unregisteredWrites(t *harness.T) {
	ps, w := t.NewPartitions(2), t.NewProducer()
	if !wantUnregistered(w, ps[0], "with no transaction open") {
		return
	}
	first, id := w.Write(ps[0], 1), w.ID
	if !wantUnregistered(w, ps[1], "with a transaction open elsewhere") {
		return
	}
	w.Commit()
	t.TryWaitStable(ps[0])
	t.WantTxnOutcomes(ps[0], id, model.Committed)
	t.WantDelivered(ps[0], 0, first)
}

// wantUnregistered asserts that a write to a partition is refused which no
// transaction has. One that is accepted is removed.
func wantUnregistered(w *harness.Producer, p model.Partition, when string) bool {
	t, high := w.T, w.T.HighWatermark(p)
	what := fmt.Sprintf("Produce v%d to a partition that is not part of the transaction, %s", t.APIVersion(0, w.MaxProduceVersion()), when)
	r := w.TryWrite(p, 1)
	if !r.OK() {
		return t.WantRejected(p, what, r, harness.PartitionNotAddedErrors) && t.WantLogEnd(p, high, "a write that was refused")
	}
	t.Precondition(true, "")
	observed := "accepted as part of the transaction"
	switch {
	case abortReaches(w, p):
	case t.LSO(p) > r.BaseOffset:
		observed = "accepted, in no transaction"
	default:
		observed = "accepted, and an abort by the coordinator does not end it: the transaction hangs"
	}
	t.Expect(false, p, r.BaseOffset, what+": refused", observed)
	freed(w, p)
	return false
}

// abortReaches aborts what the coordinator knows of, and reports whether that
// ends what the producer wrote to a partition.
func abortReaches(w *harness.Producer, p model.Partition) bool {
	t, before := w.T, w.T.CountMarkers(p, w.ID)
	id := w.ID
	if r := w.TryEndTxn(false); !r.OK() {
		return false
	}
	return t.WaitUntil(t.Scale(harness.PropagationTimeout), "a marker in "+p.String(), func() bool { return t.CountMarkers(p, id) > before })
}

// freed ends what a producer may have left hanging in a partition: with the
// partition in a transaction, the abort puts a marker there.
func freed(w *harness.Producer, p model.Partition) {
	w.AddPartitions(p)
	w.Abort()
	w.T.ExpectAs(harness.Live, w.T.TryWaitStable(p), p, -1, "the last stable offset at the high watermark after AddPartitionsToTxn and EndTxn(abort)", "it stays below")
}

// lateTimeout is long for a transaction of one record, and short for somebody
// who waits until it is over.
const lateTimeout = 10 * time.Second

// lateProduce sends a batch of a transaction that has ended, as if the network
// had kept it.
func lateProduce(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducerWithID(t.NewTransactionalID(), t.Scale(lateTimeout))
	first, late := w.Write(p, 1), w.NextBatch(p, w.NewValues(1))
	w.Commit()
	high := t.HighWatermark(p)
	r := w.TrySend(p, late)
	if r.OK() {
		t.Precondition(true, "")
		t.Expect(false, p, r.BaseOffset, "Produce of a transaction that has ended: refused", "accepted")
		wantLateEnded(w, p, r)
		return
	}
	if !t.WantRejected(p, "Produce of a transaction that has ended", r, harness.FencedProduceErrors) || !t.WantLogEnd(p, high, "a batch that came late") {
		t.Precondition(true, "")
		return
	}
	next := w.Write(p, 1)
	w.Commit()
	t.TryWaitStable(p)
	l := t.ReadLog(p)
	t.Precondition(len(l.Transactions) == 2, "the log of %s is %s", p, l)
	t.WantDelivered(p, 0, first, next)
}

// wantLateEnded asserts that a late batch which was accepted does not hold
// readers back for longer than the transaction's timeout, and that the commit
// before it does not make it visible.
func wantLateEnded(w *harness.Producer, p model.Partition, late harness.Response) {
	t := w.T
	began := time.Now()
	t.MarkTxnEnding(w.TransactionalID)
	over := t.WaitTxnTimeout(w, began, func() bool { return t.LSO(p) > late.BaseOffset })
	if !t.ExpectAs(harness.Live, over == "", p, late.BaseOffset, "the transaction that the late batch began ended by "+over, "the last stable offset stays at the batch") {
		freed(w, p)
	}
	l := t.ReadLog(p)
	if i, ok := l.Find(late.BaseOffset); ok {
		t.ExpectAs(harness.Must, l.Outcome(i) != model.Committed, p, late.BaseOffset, "the late batch not committed", l.String())
	}
}

// delayedEnd sends the commit of a transaction once more while the next one is
// half written, and then aborts that.
func delayedEnd(t *harness.T) {
	ps, w := t.NewPartitions(2), t.NewProducer()
	id, visible := w.ID, w.Write(ps[0], 1)
	stale := w.EndTxnRequest(true)
	w.Commit()
	first := w.Write(ps[0], 1)
	held := t.FetchCommitted(ps[0], 0)
	t.Precondition(held.LastStableOffset == first, "%s: LSO %d, not %d", held.DescribeRequest(), held.LastStableOffset, first)
	if w.TxnVersion < harness.TV2 {
		t.MarkTxnEnding(w.TransactionalID) // nobody can tell that it is not meant
	}
	late := *w
	late.LaneSuffix = " late"
	r := late.TrySendEndTxn(stale)
	if w.TxnVersion < harness.TV2 {
		delayedEndExposed(t, ps, w, id, r)
		return
	}
	what := "EndTxn of a transaction that had ended"
	if r.OK() { // as long as it changes nothing, it told the truth
		t.ExpectAs(harness.Should, false, ps[0], first, what+": refused", "accepted")
	} else {
		t.WantRejected(ps[0], what, r, harness.FencedEndTxnErrors)
	}
	t.WantLSO(t.FetchCommitted(ps[0], 0), first)
	before := w.Identity()
	if other := w.TryWrite(ps[1], 1); !t.WantAccepted(ps[1], "Produce after an EndTxn of the transaction before", other, harness.FencedProduceErrors) ||
		!t.WantAccepted(ps[0], "EndTxn(abort) after an EndTxn of the transaction before", w.TryEndTxn(false), harness.FencedEndTxnErrors) {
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

// delayedEndExposed goes on where the protocol has no means against a delayed
// EndTxn, and records what became of the transaction.
func delayedEndExposed(t *harness.T, ps []model.Partition, w *harness.Producer, id int64, r harness.Response) {
	add, rest := w.TryAddPartitions(ps[1]), harness.Response{}
	if add.OK() {
		rest = w.TryWrite(ps[1], 1)
	}
	end := w.TryEndTxn(false)
	w.Fence() // ends what may still be open
	t.WaitMarker(ps[0], id, 2)
	if add.OK() && rest.OK() {
		t.WaitMarker(ps[1], id, 1)
	}
	l := t.ReadLog(ps[0])
	fate := model.Open
	if len(l.Transactions) > 1 {
		fate = l.Transactions[1].Outcome
	}
	what := "not exposed to KAFKA-17754: the next transaction was " + fate.String()
	if fate == model.Committed {
		what = "exposed to KAFKA-17754: half of the next transaction was committed"
	}
	t.Notef("%s: %s; the EndTxn(commit) that came late: %s, then AddPartitionsToTxn: %s, Produce: %s, EndTxn(abort): %s", t.TxnVersion, what, r, add, rest, end)
}
