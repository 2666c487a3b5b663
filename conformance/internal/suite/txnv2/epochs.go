package txnv2

import (
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// lastEpoch is the highest epoch that a producer receives before it is assigned
// a new producer ID.
const lastEpoch = math.MaxInt16 - 1

// wantBump asserts that an EndTxn response carries a higher epoch or a new
// producer ID.
func wantBump(w *harness.Producer, p model.Partition, before harness.ProducerIdentity, r harness.Response) bool {
	t, resp := w.T, r.Exchange.Response.(*kmsg.EndTxnResponse)
	next := harness.ProducerIdentity{ID: resp.ProducerID, Epoch: resp.ProducerEpoch}
	expected := fmt.Sprintf("EndTxn for %s: pid %d/%d", before, before.ID, before.Epoch+1)
	observed := next.String()
	valid := next.ID >= 0 && next.Epoch >= 0
	fresh := valid && (next.ID != before.ID || next.Epoch > before.Epoch)
	if !t.Expect(fresh, p, -1, expected, observed) {
		return false
	}
	following := next == harness.ProducerIdentity{ID: before.ID, Epoch: before.Epoch + 1} || before.Epoch >= lastEpoch-1 && next.ID != before.ID
	t.ExpectAs(harness.Should, following, p, -1, expected, observed)
	return true
}

// epochBump runs consecutive transactions, each with the producer ID and epoch
// returned by the previous EndTxn.
func epochBump(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	var visible []int64
	for i := range 5 {
		before := w.Identity()
		markersBefore := t.CountMarkers(p, w.ID)
		commit := i%2 == 0
		r := w.TryWrite(p, 1)
		if !t.WantAccepted(p, fmt.Sprintf("Produce with %s from the previous EndTxn response", before), r, harness.FencedProduceErrors) {
			t.PreconditionMet()
			return
		}
		if commit {
			visible = append(visible, r.BaseOffset)
		}
		end := w.TryEndTxn(commit)
		if !t.WantAccepted(p, "EndTxn for "+before.String(), end, harness.FencedEndTxnErrors) || !wantBump(w, p, before, end) {
			t.PreconditionMet()
			return
		}
		t.WaitMarker(p, before.ID, markersBefore+1)
	}
	t.TryWaitStable(p)
	l := t.ReadLog(p)
	t.Precondition(len(l.Transactions) == 5, "the log of %s is %s", p, l)
	wantEpochsGrow(t, l)
	t.WantDelivered(p, 0, visible...)
}

// wantEpochsGrow asserts that the epoch increases between a producer's
// consecutive transactions.
func wantEpochsGrow(t *harness.T, l *model.Log) {
	for i, r := range l.Transactions {
		if i > 0 && l.Transactions[i-1].ProducerID == r.ProducerID && !t.Expect(r.Epoch > l.Transactions[i-1].Epoch, l.Partition, r.First,
			fmt.Sprintf("an epoch above %d", l.Transactions[i-1].Epoch), l.String()) {
			return
		}
	}
}

// implicitAdd aborts one transaction and commits another, both without
// AddPartitionsToTxn.
func implicitAdd(t *harness.T) {
	ps := t.NewPartitions(5)
	w := t.NewProducer()
	inside, outside, id := ps[:4], ps[4], w.ID
	bases := map[model.Partition][]int64{}
	for _, commit := range []bool{false, true} {
		for _, p := range inside {
			r := w.TryWrite(p, 1)
			if !t.WantAccepted(p, "Produce v12 without AddPartitionsToTxn", r, harness.PartitionNotAddedErrors) {
				t.PreconditionMet()
				return
			}
			bases[p] = append(bases[p], r.BaseOffset)
		}
		held := true
		for _, p := range inside {
			held = t.WantEventualLSO(p, bases[p][len(bases[p])-1]) && held
		}
		if !held {
			t.PreconditionMet()
			return
		}
		w.Finish(commit)
	}
	for _, p := range inside {
		t.TryWaitStable(p)
		t.WantTxnOutcomes(p, id, model.Aborted, model.Committed)
		t.WantDelivered(p, 0, bases[p][1])
	}
	l := t.ReadLog(outside)
	t.Expect(len(l.Batches) == 0, outside, 0, "no batches in a partition that was in no transaction", l.String())
}

// emptyEnds ends an empty transaction after InitProducerId, after a commit and
// after an abort.
func emptyEnds(t *harness.T) {
	for _, commit := range []bool{false, true} {
		p := t.NewPartition()
		w := t.NewProducer()
		if !emptyEnd(w, p, commit, "after InitProducerId") {
			return
		}
		first, ok := wantTxnAccepted(w, p, true)
		if !ok || !emptyEnd(w, p, commit, "after a commit") {
			return
		}
		if _, ok = wantTxnAccepted(w, p, false); !ok || !emptyEnd(w, p, commit, "after an abort") {
			return
		}
		last, ok := wantTxnAccepted(w, p, true)
		if !ok {
			return
		}
		t.TryWaitStable(p)
		l := t.ReadLog(p)
		t.Precondition(len(l.Transactions) == 3, "the log of %s is %s", p, l)
		t.WantDelivered(p, 0, first, last)
	}
}

// emptyEnd ends a transaction in which nothing was written.
func emptyEnd(w *harness.Producer, p model.Partition, commit bool, which string) bool {
	t := w.T
	before := w.Identity()
	r := w.TryEndTxn(commit)
	what := fmt.Sprintf("EndTxn (commit %v) for an empty transaction %s", commit, which)
	switch {
	case r.OK():
		t.PreconditionMet()
		wantBump(w, p, before, r)
		return true
	case commit && r.HasError([]*kerr.Error{kerr.InvalidTxnState}):
		t.Notef("%s: %s", what, r)
		return true
	case r.HasError(harness.FencedEndTxnErrors):
		t.PreconditionMet()
		return t.Expect(false, p, -1, what+": NONE", r.String())
	}
	r.Stop(t, what)
	return false
}

// wantTxnAccepted runs a one-record transaction and asserts that the producer is not
// fenced.
func wantTxnAccepted(w *harness.Producer, p model.Partition, commit bool) (base int64, ok bool) {
	t := w.T
	before := w.Identity()
	markersBefore := w.T.CountMarkers(p, w.ID)
	r := w.TryWrite(p, 1)
	if !t.WantAccepted(p, fmt.Sprintf("Produce for %s after an empty transaction", before), r, harness.FencedProduceErrors) {
		return 0, false
	}
	if !t.WantAccepted(p, fmt.Sprintf("EndTxn for %s after an empty transaction", before), w.TryEndTxn(commit), harness.FencedEndTxnErrors) {
		return 0, false
	}
	t.WaitMarker(p, before.ID, markersBefore+1)
	return r.BaseOffset, true
}

var epochCases = []*harness.Case{
	{
		ID: "V-07", Name: "epoch-exhaustion", Class: harness.Must, Profile: harness.Soak, Typical: 4 * time.Minute, Limit: 30 * time.Minute,
		Requirement:  "a producer that exhausts its epochs receives a new producer ID and continues",
		Consequence:  "a long-running producer fences itself, or its epoch wraps around and old requests become indistinguishable from new ones",
		Harm:         harness.HarmStall,
		Precondition: "the producer ID changed, and the log contains the transactions from before and after the change",
		Log:          "epoch 32759: 0 committed | 1 commit | epoch 32760: 2 committed | 3 commit | and so on, beyond the last epoch",
		KnownBugs:    "KAFKA-18660, where epoch overflow was not handled",
		Run:          exhaustEpochs,
	},
}

// epochsLeft is the number of epochs that remain when the transactions start.
const epochsLeft = 8

// exhaustEpochs repeats InitProducerId until the epoch is nearly exhausted, then
// runs one transaction per epoch across the overflow.
func exhaustEpochs(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	for old := w.Identity(); w.ID == old.ID && w.Epoch < lastEpoch-epochsLeft; old = w.Identity() {
		if !wantInitBump(w, p, old) {
			t.PreconditionMet()
			return
		}
	}
	ids := []int64{w.ID}
	offsets := []int64{}
	for range 2 * epochsLeft {
		base, ok := commitAndBump(w, p)
		if !ok {
			t.PreconditionMet()
			return
		}
		offsets = append(offsets, base)
		if w.ID != ids[len(ids)-1] {
			ids = append(ids, w.ID)
		}
	}
	t.TryWaitStable(p)
	l := t.ReadLog(p)
	t.Notef("%s: producer IDs %v, final epoch %d", t.TxnVersion, ids, w.Epoch)
	t.Precondition(len(l.Transactions) == 2*epochsLeft, "the log of %s is %s", p, l)
	t.Expect(len(ids) > 1, p, -1, fmt.Sprintf("another producer ID after epoch %d", lastEpoch), w.Identity().String())
	wantEpochsGrow(t, l)
	t.WantDelivered(p, 0, offsets...)
}

// wantInitBump asserts that InitProducerId returns a higher epoch or a new producer
// ID.
func wantInitBump(w *harness.Producer, p model.Partition, old harness.ProducerIdentity) bool {
	if !w.T.WantAccepted(p, "InitProducerId after "+old.String(), w.TryInit(), harness.FencedInitErrors) {
		return false
	}
	return w.T.Expect(w.Epoch >= 0 && (w.ID != old.ID || w.Epoch > old.Epoch), p, -1, "an epoch above "+old.String()+", or another producer ID", w.Identity().String())
}

// commitAndBump commits a one-record transaction and bumps the epoch. ok is
// false if the producer was fenced or the bump failed.
func commitAndBump(w *harness.Producer, p model.Partition) (base int64, ok bool) {
	t := w.T
	before := w.Identity()
	markersBefore := w.T.CountMarkers(p, w.ID)
	if w.TxnVersion < harness.TV2 && !t.WantAccepted(p, "AddPartitionsToTxn for "+before.String(), w.TryAddPartitions(p), harness.FencedEndTxnErrors) {
		return 0, false
	}
	r := w.TryWrite(p, 1)
	if !t.WantAccepted(p, "Produce for "+before.String(), r, harness.FencedProduceErrors) {
		return 0, false
	}
	end := w.TryEndTxn(true)
	if !t.WantAccepted(p, "EndTxn for "+before.String(), end, harness.FencedEndTxnErrors) {
		return 0, false
	}
	t.WaitMarker(p, before.ID, markersBefore+1)
	if w.TxnVersion < harness.TV2 {
		return r.BaseOffset, wantInitBump(w, p, before)
	}
	return r.BaseOffset, wantBump(w, p, before, end)
}
