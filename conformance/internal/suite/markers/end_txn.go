package markers

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// endRetry ends a transaction, says so twice again, and then says the opposite.
// Nothing but the first may count.
func endRetry(t *harness.T, commit bool) {
	p, w := t.NewPartition(), t.NewProducer()
	first, id := w.Write(p, 2), w.ID
	same, other := w.EndTxnRequest(commit), w.EndTxnRequest(!commit)
	before := t.CountMarkers(p, id)
	w.EndTxn(commit)
	wantRepeated(w, p, same)
	t.WaitMarker(p, id, before+1)
	wantRepeated(w, p, same)
	r := w.SendEndTxn(other)
	t.ExpectSafe(harness.Must, !r.OK(), p, first, fmt.Sprintf("EndTxn (commit %v) of a transaction that ended otherwise: refused", !commit), r.String())
	t.ExpectAs(harness.Should, r.OK() || r.HasError(harness.FencedEndTxnErrors), p, first, "INVALID_TXN_STATE or an error of fenced producers", r.String())
	last := w.Write(p, 1)
	w.Commit()
	t.TryWaitStable(p)
	t.WantTxnOutcomes(p, id, harness.TxnOutcomeOf(commit), model.Committed)
	if commit {
		t.WantDelivered(p, 0, first, first+1, last)
	} else {
		t.WantDelivered(p, 0, last)
	}
}

// wantRepeated sends an EndTxn that was carried out once more. A client that
// lost the first answer needs this one; one that is refused instead at least
// knows that it knows nothing.
func wantRepeated(w *harness.Producer, p model.Partition, req *kmsg.EndTxnRequest) {
	r := w.SendEndTxn(req)
	if !w.T.ExpectAs(harness.Should, r.OK(), p, -1, "EndTxn sent again: NONE", r.String()) || req.Version < 5 {
		return
	}
	resp := r.Exchange.Response.(*kmsg.EndTxnResponse)
	w.T.ExpectSafe(w.T.SafetyClass(), resp.ProducerID == w.ID && resp.ProducerEpoch == w.Epoch, p, -1,
		fmt.Sprintf("EndTxn sent again: pid %d/%d, as at first", w.ID, w.Epoch),
		fmt.Sprintf("pid %d/%d", resp.ProducerID, resp.ProducerEpoch))
}

// leavings is how many commits are sent by a client that leaves.
const leavings = 3

// commitAndLeave commits from connections that end before the answer, and has
// another producer of the same ID decide what is left.
func commitAndLeave(t *harness.T) {
	ps, name := t.NewPartitions(4), t.NewTransactionalID()
	visible, committed, whole := map[model.Partition][]int64{}, 0, true
	for n := range leavings {
		w := t.NewProducerWithID(name, harness.DefaultTxnTimeout)
		bases, before := map[model.Partition]int64{}, map[model.Partition]int{}
		for _, p := range ps {
			bases[p], before[p] = w.Write(p, 1), t.CountMarkers(p, w.ID)
		}
		w.CommitAndDisconnect()
		if n == leavings-1 && committed == 0 { // whoever takes over may have been faster so far
			t.WaitUntil(t.Scale(harness.PropagationTimeout), "a commit whose client left", func() bool { return t.CountMarkers(ps[0], w.ID) > before[ps[0]] })
		}
		t.NewProducerWithID(name, harness.DefaultTxnTimeout)
		for _, p := range ps {
			t.WaitMarker(p, w.ID, before[p]+1)
		}
		fate, same := wantSameEnd(t, ps, bases)
		whole = whole && same
		if fate == model.Committed {
			committed++
			for _, p := range ps {
				visible[p] = append(visible[p], bases[p])
			}
		}
	}
	t.Precondition(!whole || committed > 0, "none of %d commits whose clients left was carried out", leavings)
	for _, p := range ps {
		t.WantEventuallyStable(p) // an abort may have come last
		t.WantDelivered(p, 0, visible[p]...)
	}
}

// wantSameEnd asserts that what a transaction wrote ended alike everywhere, and
// returns how.
func wantSameEnd(t *harness.T, ps []model.Partition, bases map[model.Partition]int64) (one model.TxnOutcome, same bool) {
	fates, lost := map[model.TxnOutcome]int{}, false
	for _, p := range ps {
		l := t.ReadLog(p)
		i, ok := l.Find(bases[p])
		if !ok {
			t.ExpectSafe(t.SafetyClass(), false, p, bases[p], fmt.Sprintf("the batch that was acknowledged at %d", bases[p]), "none")
			lost = true
			continue
		}
		one = l.Outcome(i)
		fates[one]++
	}
	same = t.ExpectTxnEnd(t.SafetyClass(), fates[model.Open] > 0, len(fates) == 1 && fates[model.Open] == 0, ps[0], bases[ps[0]],
		"one outcome in all partitions of a transaction", fmt.Sprint(fates))
	t.Notef("%s: a commit whose client left was %s", t.TxnVersion, one)
	return one, same && !lost
}
