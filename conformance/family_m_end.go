package conformance

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// endRetry ends a transaction, says so twice again, and then says the opposite.
// Nothing but the first may count.
func endRetry(t *T, commit bool) {
	p, w := t.NewPartition(), t.NewProducer()
	first, id := w.Write(p, 2), w.ID
	same, other := w.EndTxnRequest(commit), w.EndTxnRequest(!commit)
	before := t.CountMarkers(p, id)
	w.EndTxn(commit)
	w.wantRepeated(p, same)
	t.WaitMarker(p, id, before+1)
	w.wantRepeated(p, same)
	r := w.SendEndTxn(other)
	t.ExpectSafe(Must, !r.OK(), p, first, fmt.Sprintf("EndTxn (commit %v) of a transaction that ended otherwise: refused", !commit), r.String())
	t.ExpectAs(Should, r.OK() || r.HasError(FencedEndTxnErrors), p, first, "INVALID_TXN_STATE or an error of fenced producers", r.String())
	last := w.Write(p, 1)
	w.Commit()
	t.TryWaitStable(p)
	t.WantTxnOutcomes(p, id, TxnOutcomeOf(commit), model.Committed)
	if commit {
		t.WantDelivered(p, 0, first, first+1, last)
	} else {
		t.WantDelivered(p, 0, last)
	}
}

// TrySendEndTxn sends an EndTxn whose answer changes nothing of what the producer
// believes.
func (w *Producer) TrySendEndTxn(req *kmsg.EndTxnRequest) Response {
	r := w.T.Retry("EndTxn", func() Response {
		return ResponseOf(w.T.Do(w.Coordinator(), w.lane(), req))
	})
	if r.Err == nil && IsRetriable(r.Code) {
		w.T.InconclusiveCausef(CauseUnavailable, "EndTxn sent again: %s for too long", r)
	}
	return r
}

// SendEndTxn is TrySendEndTxn for who needs an answer.
func (w *Producer) SendEndTxn(req *kmsg.EndTxnRequest) Response {
	r := w.T.again("EndTxn", w.TrySendEndTxn(req))
	if r.Err != nil {
		r.Stop(w.T, "EndTxn")
	}
	return r
}

// wantRepeated sends an EndTxn that was carried out once more. A client that
// lost the first answer needs this one; one that is refused instead at least
// knows that it knows nothing.
func (w *Producer) wantRepeated(p model.Partition, req *kmsg.EndTxnRequest) {
	r := w.SendEndTxn(req)
	if !w.T.ExpectAs(Should, r.OK(), p, -1, "EndTxn sent again: NONE", r.String()) || req.Version < 5 {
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
func commitAndLeave(t *T) {
	ps, name := t.NewPartitions(4), t.NewTransactionalID()
	visible, committed, whole := map[model.Partition][]int64{}, 0, true
	for n := range leavings {
		w := t.NewProducerWithID(name, DefaultTxnTimeout)
		bases, before := map[model.Partition]int64{}, map[model.Partition]int{}
		for _, p := range ps {
			bases[p], before[p] = w.Write(p, 1), t.CountMarkers(p, w.ID)
		}
		w.CommitAndDisconnect()
		if n == leavings-1 && committed == 0 { // whoever takes over may have been faster so far
			t.WaitUntil(t.Scale(PropagationTimeout), "a commit whose client left", func() bool { return t.CountMarkers(ps[0], w.ID) > before[ps[0]] })
		}
		t.NewProducerWithID(name, DefaultTxnTimeout)
		for _, p := range ps {
			t.WaitMarker(p, w.ID, before[p]+1)
		}
		fate, same := t.wantSameEnd(ps, bases)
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

// CommitAndDisconnect sends the commit on a connection of its own and closes that.
func (w *Producer) CommitAndDisconnect() {
	t, req := w.T, w.EndTxnRequest(true)
	broker := w.Coordinator()
	t.MarkTxnEnding(w.TransactionalID)
	e := t.SendAndDisconnect(broker, req)
	t.Precondition(!e.Sent.IsZero(), "the commit was not sent")
}

// SendAndDisconnect sends a request on a connection of its own, which it closes
// without waiting for the answer.
func (t *T) SendAndDisconnect(broker int32, req kmsg.Request) *wire.Exchange {
	conn, err := t.Client.Fresh(t.Context(), broker)
	if err != nil {
		t.InconclusiveCausef(CauseOfError(err), "a connection to broker %d: %v", broker, err)
	}
	defer conn.Close()
	e := conn.SendAndLeave(t.Context(), req)
	t.run.Resources.Observe(e)
	t.RecordExchange(e)
	if !errors.Is(e.Err, wire.ErrCut) {
		t.StopRequestFailed(kmsg.NameForKey(req.Key()), e)
	}
	return e
}

// wantSameEnd asserts that what a transaction wrote ended alike everywhere, and
// returns how.
func (t *T) wantSameEnd(ps []model.Partition, bases map[model.Partition]int64) (one model.Fate, same bool) {
	fates, lost := map[model.Fate]int{}, false
	for _, p := range ps {
		l := t.ReadLog(p)
		i, ok := l.Find(bases[p])
		if !ok {
			t.ExpectSafe(t.SafetyClass(), false, p, bases[p], fmt.Sprintf("the batch that was acknowledged at %d", bases[p]), "none")
			lost = true
			continue
		}
		one = l.Fate(i)
		fates[one]++
	}
	same = t.ExpectTxnEnd(t.SafetyClass(), fates[model.Open] > 0, len(fates) == 1 && fates[model.Open] == 0, ps[0], bases[ps[0]],
		"one outcome in all partitions of a transaction", fmt.Sprint(fates))
	t.Notef("%s: a commit whose client left was %s", t.TxnVersion, one)
	return one, same && !lost
}
