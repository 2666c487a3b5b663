package markers

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// endRetry ends a transaction, retries the EndTxn twice, then requests the
// opposite outcome. Only the first request may take effect.
func endRetry(t *harness.T, commit bool) {
	p := t.NewPartition()
	w := t.NewProducer()
	first := w.Write(p, 2)
	id := w.ID
	same, other := w.EndTxnRequest(commit), w.EndTxnRequest(!commit)
	before := t.CountMarkers(p, id)
	w.EndTxn(commit)
	wantEndTxnRetrySucceeds(w, p, same)
	t.WaitMarker(p, id, before+1)
	wantEndTxnRetrySucceeds(w, p, same)
	r := w.SendEndTxn(other)
	t.ExpectSafe(harness.Must, !r.OK(), p, first, fmt.Sprintf("EndTxn (commit %v) after the opposite outcome: rejected", !commit), r.String())
	t.ExpectAs(harness.Should, r.OK() || r.HasError(harness.FencedEndTxnErrors), p, first, "INVALID_TXN_STATE or a fencing error", r.String())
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

// wantEndTxnRetrySucceeds asserts that a retry of a completed EndTxn succeeds, as a client
// that lost the first response needs. A rejection is only a SHOULD violation,
// because it leaves the outcome unknown rather than wrong.
func wantEndTxnRetrySucceeds(w *harness.Producer, p model.Partition, req *kmsg.EndTxnRequest) {
	r := w.SendEndTxn(req)
	if !w.T.ExpectAs(harness.Should, r.OK(), p, -1, "retried EndTxn: NONE", r.String()) || req.Version < 5 {
		return
	}
	resp := r.Exchange.Response.(*kmsg.EndTxnResponse)
	w.T.ExpectSafe(w.T.SafetyClass(), resp.ProducerID == w.ID && resp.ProducerEpoch == w.Epoch, p, -1,
		fmt.Sprintf("retried EndTxn: pid %d/%d, as in the first response", w.ID, w.Epoch),
		fmt.Sprintf("pid %d/%d", resp.ProducerID, resp.ProducerEpoch))
}

// disconnectRounds is the number of commit-and-disconnect rounds.
const disconnectRounds = 3

// commitAndDisconnect sends commits and disconnects before each response. It then
// fences the producer to resolve any transaction that is still open.
func commitAndDisconnect(t *harness.T) {
	ps := t.NewPartitions(4)
	name := t.NewTransactionalID()
	visible := map[model.Partition][]int64{}
	committed := 0
	atomic := true
	for n := range disconnectRounds {
		w := t.NewProducerWithID(name, harness.DefaultTxnTimeout)
		bases := map[model.Partition]int64{}
		before := map[model.Partition]int{}
		for _, p := range ps {
			bases[p] = w.Write(p, 1)
			before[p] = t.CountMarkers(p, w.ID)
		}
		w.CommitAndDisconnect()
		if n == disconnectRounds-1 && committed == 0 { // InitProducerId may have overtaken every commit so far
			t.WaitUntil(t.Scale(harness.PropagationTimeout), "a disconnected client's commit", func() bool { return t.CountMarkers(ps[0], w.ID) > before[ps[0]] })
		}
		t.NewProducerWithID(name, harness.DefaultTxnTimeout)
		for _, p := range ps {
			t.WaitMarker(p, w.ID, before[p]+1)
		}
		outcome, same := wantSameOutcome(t, ps, bases)
		atomic = atomic && same
		if outcome == model.Committed {
			committed++
			for _, p := range ps {
				visible[p] = append(visible[p], bases[p])
			}
		}
	}
	t.Precondition(!atomic || committed > 0, "none of %d commits from disconnected clients took effect", disconnectRounds)
	for _, p := range ps {
		t.WantEventuallyStable(p) // the last transaction may have been aborted
		t.WantDelivered(p, 0, visible[p]...)
	}
}

// wantSameOutcome asserts that a transaction has the same outcome in all partitions,
// and returns that outcome.
func wantSameOutcome(t *harness.T, ps []model.Partition, bases map[model.Partition]int64) (outcome model.TxnOutcome, same bool) {
	outcomes := map[model.TxnOutcome]int{}
	lost := false
	for _, p := range ps {
		l := t.ReadLog(p)
		i, ok := l.Find(bases[p])
		if !ok {
			t.ExpectSafe(t.SafetyClass(), false, p, bases[p], fmt.Sprintf("the batch that was acknowledged at %d", bases[p]), "none")
			lost = true
			continue
		}
		outcome = l.Outcome(i)
		outcomes[outcome]++
	}
	same = t.ExpectTxnEnd(t.SafetyClass(), outcomes[model.Open] > 0, len(outcomes) == 1 && outcomes[model.Open] == 0, ps[0], bases[ps[0]],
		"the same outcome in all partitions of a transaction", fmt.Sprint(outcomes))
	t.Notef("%s: the client disconnected after sending a commit, and the transaction was %s", t.TxnVersion, outcome)
	return outcome, same && !lost
}
