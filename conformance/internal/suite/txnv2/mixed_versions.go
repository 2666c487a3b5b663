package txnv2

import (
	"fmt"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// sameEpoch runs consecutive transactions with the same producer epoch.
func sameEpoch(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	gen := w.Identity()
	visible := []int64{w.Write(p, 1)}
	w.Commit()
	t.Precondition(t.CountMarkers(p, gen.ID) > 0, "no marker for the first transaction in %s", p)
	for i, commit := range []bool{true, false, true} {
		which := fmt.Sprintf("transaction %d of %s", i+2, gen)
		if !t.WantAccepted(p, "AddPartitionsToTxn for "+which, w.TryAddPartitions(p), harness.FencedEndTxnErrors) {
			return
		}
		r := w.TryWrite(p, 1)
		if !t.WantAccepted(p, "Produce for "+which, r, harness.FencedProduceErrors) {
			return
		}
		markersBefore := t.CountMarkers(p, gen.ID)
		if !t.WantAccepted(p, "EndTxn for "+which, w.TryEndTxn(commit), harness.FencedEndTxnErrors) {
			return
		}
		t.WaitMarker(p, gen.ID, markersBefore+1)
		if commit {
			visible = append(visible, r.BaseOffset)
		}
	}
	t.TryWaitStable(p)
	t.WantTxnOutcomes(p, gen.ID, model.Committed, model.Committed, model.Aborted, model.Committed)
	t.WantDelivered(p, 0, visible...)
}

// takeovers is the number of times the transactional ID switches between TV1 and
// TV2 producers.
const takeovers = 4

func mixedClients(t *harness.T) {
	ps := t.NewPartitions(2)
	old := t.NewUninitializedProducer(t.NewTransactionalID(), harness.DefaultTxnTimeout)
	old.TxnVersion = harness.TV1
	old.Init()
	visible := map[model.Partition][]int64{}
	for range takeovers {
		for _, p := range ps {
			visible[p] = append(visible[p], old.Write(p, 1))
		}
		old.Commit()
		successor, ok := fenceWithOtherVersion(old, ps)
		if !ok {
			t.PreconditionMet()
			return
		}
		old = successor
	}
	for _, p := range ps {
		t.WantEventuallyStable(p) // the last transaction is aborted
		l := t.ReadLog(p)
		t.Precondition(len(l.Transactions) == 3*takeovers, "the log of %s is %s", p, l)
		t.WantDelivered(p, 0, visible[p]...)
	}
}

// fenceWithOtherVersion leaves a transaction open and fences w with a producer of the other
// transaction version. The successor writes and aborts a transaction, during
// which w tries to write and commit. ok is false if a failed check prevents
// further rounds.
func fenceWithOtherVersion(w *harness.Producer, ps []model.Partition) (successor *harness.Producer, ok bool) {
	t := w.T
	markersBefore := markerCounts(w, ps)
	for _, p := range ps {
		w.Write(p, 1)
	}
	successor = t.NewUninitializedProducer(w.TransactionalID, harness.DefaultTxnTimeout)
	successor.TxnVersion = harness.TV1 + harness.TV2 - w.TxnVersion
	successor.Init()
	for i, p := range ps {
		t.WaitMarker(p, w.ID, markersBefore[i]+1)
	}
	markersBefore = markerCounts(successor, ps)
	successor.Write(ps[0], 1)
	suffix := fmt.Sprintf("from a %s producer fenced by a %s producer", w.TxnVersion, successor.TxnVersion)
	written := t.WantRejected(ps[1], "Produce "+suffix, w.TryWrite(ps[1], 1), harness.FencedProduceErrors)
	ended := t.WantRejected(ps[0], "EndTxn "+suffix, w.TryEndTxn(true), harness.FencedEndTxnErrors)
	return successor, written && ended && finishAndAbort(successor, ps, markersBefore)
}

// markerCounts counts the producer's markers in each partition.
func markerCounts(w *harness.Producer, ps []model.Partition) []int {
	out := make([]int, len(ps))
	for i, p := range ps {
		out[i] = w.T.CountMarkers(p, w.ID)
	}
	return out
}

// finishAndAbort writes the rest of the transaction and aborts it, asserting that
// the fenced producer has not ended it.
func finishAndAbort(w *harness.Producer, ps []model.Partition, markersBefore []int) bool {
	t := w.T
	before := w.Identity()
	suffix := fmt.Sprintf(" for %s after the fenced producer's requests", before)
	if w.TxnVersion < harness.TV2 && !t.WantAccepted(ps[1], "AddPartitionsToTxn"+suffix, w.TryAddPartitions(ps[1]), harness.FencedEndTxnErrors) {
		return false
	}
	if !t.WantAccepted(ps[1], "Produce"+suffix, w.TryWrite(ps[1], 1), harness.FencedProduceErrors) ||
		!t.WantAccepted(ps[0], "EndTxn(abort)"+suffix, w.TryEndTxn(false), harness.FencedEndTxnErrors) {
		return false
	}
	for i, p := range ps {
		t.WaitMarker(p, before.ID, markersBefore[i]+1)
	}
	return true
}
