package conformance

import (
	"fmt"
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

var familyVEpochs = []*Scenario{
	{
		ID: "V-07", Name: "epoch-exhaustion", Class: Must, Profile: Soak, Typical: 4 * time.Minute, Limit: 30 * time.Minute,
		Requirement: "a producer whose epochs are used up gets another producer ID and goes on",
		Consequence: "a producer that has run for long enough fences itself, or its epochs begin anew and nobody can tell old requests from new ones",
		Witness:     "the producer ID changed, and the log holds the transactions before and after that",
		Log:         "epoch 32759: 0 committed | 1 commit | epoch 32760: 2 committed | 3 commit | and so on, beyond the last epoch",
		Known:       "KAFKA-18660, where the epoch after the last one was not handled",
		run:         exhaustEpochs,
	},
}

// epochsLeft is how many epochs before the last one the transactions begin.
const epochsLeft = 8

// exhaustEpochs takes a transactional ID over until its epochs are nearly used
// up, and then runs transactions, each in a new epoch, past that.
func exhaustEpochs(t *T) {
	p, w := t.NewPartition(), t.NewProducer()
	for old := w.Identity(); w.ID == old.ID && w.Epoch < lastEpoch-epochsLeft; old = w.Identity() {
		if !w.wantNext(p, old) {
			t.Precondition(true, "")
			return
		}
	}
	ids, offsets := []int64{w.ID}, []int64{}
	for range 2 * epochsLeft {
		base, ok := w.runsInNewEpoch(p)
		if !ok {
			t.Precondition(true, "")
			return
		}
		offsets = append(offsets, base)
		if w.ID != ids[len(ids)-1] {
			ids = append(ids, w.ID)
		}
	}
	t.TryWaitStable(p)
	l := t.ReadLog(p)
	t.Notef("%s: producer IDs %v, the last epoch %d", t.TxnVersion, ids, w.Epoch)
	t.Precondition(len(l.Runs) == 2*epochsLeft, "the log of %s is %s", p, l)
	t.Expect(len(ids) > 1, p, -1, fmt.Sprintf("another producer ID after epoch %d", lastEpoch), w.Identity().String())
	t.wantEpochsGrow(l)
	t.WantDelivered(p, 0, offsets...)
}

// wantNext takes the transactional ID over, which has to give an epoch that
// nobody had.
func (w *Producer) wantNext(p model.Partition, old ProducerIdentity) bool {
	if !w.T.WantAccepted(p, "InitProducerId after "+old.String(), w.TryInit(), FencedInitErrors) {
		return false
	}
	return w.T.Expect(w.Epoch >= 0 && (w.ID != old.ID || w.Epoch > old.Epoch), p, -1, "an epoch above "+old.String()+", or another producer ID", w.Identity().String())
}

// runsInNewEpoch commits a transaction of one record and begins a new epoch. ok
// is false if the producer was fenced on the way.
func (w *Producer) runsInNewEpoch(p model.Partition) (base int64, ok bool) {
	t, before, marked := w.T, w.Identity(), w.T.CountMarkers(p, w.ID)
	if w.TxnVersion < TV2 && !t.WantAccepted(p, "AddPartitionsToTxn of "+before.String(), w.TryAddPartitions(p), FencedEndTxnErrors) {
		return 0, false
	}
	r := w.TryWrite(p, 1)
	if !t.WantAccepted(p, "Produce of "+before.String(), r, FencedProduceErrors) {
		return 0, false
	}
	end := w.TryEndTxn(true)
	if !t.WantAccepted(p, "EndTxn of "+before.String(), end, FencedEndTxnErrors) {
		return 0, false
	}
	t.WaitMarker(p, before.ID, marked+1)
	if w.TxnVersion < TV2 {
		return r.BaseOffset, w.wantNext(p, before)
	}
	return r.BaseOffset, w.wantBump(p, before, end)
}
