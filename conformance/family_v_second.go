package conformance

import (
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// lastEpoch is the highest epoch that a producer is given; then it gets another
// producer ID.
const lastEpoch = math.MaxInt16 - 1

// wantBump asserts what the answer to an EndTxn says of the next transaction.
func (w *Producer) wantBump(p model.Partition, before ProducerIdentity, r Response) bool {
	t, resp := w.T, r.Exchange.Response.(*kmsg.EndTxnResponse)
	next := ProducerIdentity{resp.ProducerID, resp.ProducerEpoch}
	expected, observed := fmt.Sprintf("EndTxn of %s: pid %d/%d", before, before.ID, before.Epoch+1), next.String()
	fresh := next.ID >= 0 && next.Epoch >= 0 && (next.ID != before.ID || next.Epoch > before.Epoch)
	if !t.Expect(fresh, p, -1, expected, observed) {
		return false
	}
	following := next == ProducerIdentity{before.ID, before.Epoch + 1} || before.Epoch >= lastEpoch-1 && next.ID != before.ID
	t.ExpectAs(Should, following, p, -1, expected, observed)
	return true
}

// epochBump runs transactions one after another, each with what the end of the
// one before gave.
func epochBump(t *T) {
	p, w := t.NewPartition(), t.NewProducer()
	var visible []int64
	for i := range 5 {
		before, marked, commit := w.Identity(), t.CountMarkers(p, w.ID), i%2 == 0
		r := w.TryWrite(p, 1)
		if !t.WantAccepted(p, fmt.Sprintf("Produce of %s, as the last EndTxn gave it", before), r, FencedProduceErrors) {
			t.Precondition(true, "")
			return
		}
		if commit {
			visible = append(visible, r.BaseOffset)
		}
		end := w.TryEndTxn(commit)
		if !t.WantAccepted(p, "EndTxn of "+before.String(), end, FencedEndTxnErrors) || !w.wantBump(p, before, end) {
			t.Precondition(true, "")
			return
		}
		t.WaitMarker(p, before.ID, marked+1)
	}
	t.TryWaitStable(p)
	l := t.ReadLog(p)
	t.Precondition(len(l.Runs) == 5, "the log of %s is %s", p, l)
	t.wantEpochsGrow(l)
	t.WantDelivered(p, 0, visible...)
}

// wantEpochsGrow asserts that each transaction in the log has a higher epoch
// than the one of its producer before.
func (t *T) wantEpochsGrow(l *model.Log) {
	for i, r := range l.Runs {
		if i > 0 && l.Runs[i-1].ProducerID == r.ProducerID && !t.Expect(r.Epoch > l.Runs[i-1].Epoch, l.Partition, r.First,
			fmt.Sprintf("an epoch above %d", l.Runs[i-1].Epoch), l.String()) {
			return
		}
	}
}

// implicitAdd runs an aborted transaction and a committed one over partitions
// that nobody adds.
func implicitAdd(t *T) {
	ps, w := t.NewPartitions(5), t.NewProducer()
	inside, outside, id := ps[:4], ps[4], w.ID
	bases := map[model.Partition][]int64{}
	for _, commit := range []bool{false, true} {
		for _, p := range inside {
			r := w.TryWrite(p, 1)
			if !t.WantAccepted(p, "Produce v12 to a partition that nobody added", r, PartitionNotAddedErrors) {
				t.Precondition(true, "")
				return
			}
			bases[p] = append(bases[p], r.BaseOffset)
		}
		held := true
		for _, p := range inside {
			held = t.WantEventualLSO(p, bases[p][len(bases[p])-1]) && held
		}
		if !held {
			t.Precondition(true, "")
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
	t.Expect(len(l.Batches) == 0, outside, 0, "nothing in a partition that no transaction touched", l.String())
}

// emptyEnds ends transactions that have nothing: the first of a producer, one
// after a commit and one after an abort.
func emptyEnds(t *T) {
	for _, commit := range []bool{false, true} {
		p, w := t.NewPartition(), t.NewProducer()
		if !w.emptyEnd(p, commit, "its first") {
			return
		}
		first, ok := w.goesOn(p, true)
		if !ok || !w.emptyEnd(p, commit, "the one after a commit") {
			return
		}
		if _, ok = w.goesOn(p, false); !ok || !w.emptyEnd(p, commit, "the one after an abort") {
			return
		}
		last, ok := w.goesOn(p, true)
		if !ok {
			return
		}
		t.TryWaitStable(p)
		l := t.ReadLog(p)
		t.Precondition(len(l.Runs) == 3, "the log of %s is %s", p, l)
		t.WantDelivered(p, 0, first, last)
	}
}

// emptyEnd ends a transaction in which nothing was written.
func (w *Producer) emptyEnd(p model.Partition, commit bool, which string) bool {
	t, before := w.T, w.Identity()
	r := w.TryEndTxn(commit)
	what := fmt.Sprintf("EndTxn (commit %v) of an empty transaction, %s", commit, which)
	switch {
	case r.OK():
		t.Precondition(true, "")
		w.wantBump(p, before, r)
		return true
	case commit && r.HasError([]*kerr.Error{kerr.InvalidTxnState}):
		t.Notef("%s: %s", what, r)
		return true
	case r.HasError(FencedEndTxnErrors):
		t.Precondition(true, "")
		return t.Expect(false, p, -1, what+": NONE", r.String())
	}
	r.Stop(t, what)
	return false
}

// goesOn runs a transaction of one record, which nothing may have fenced.
func (w *Producer) goesOn(p model.Partition, commit bool) (base int64, ok bool) {
	t, before, marked := w.T, w.Identity(), w.T.CountMarkers(p, w.ID)
	r := w.TryWrite(p, 1)
	if !t.WantAccepted(p, fmt.Sprintf("Produce of %s after an empty transaction", before), r, FencedProduceErrors) {
		return 0, false
	}
	if !t.WantAccepted(p, fmt.Sprintf("EndTxn of %s after an empty transaction", before), w.TryEndTxn(commit), FencedEndTxnErrors) {
		return 0, false
	}
	t.WaitMarker(p, before.ID, marked+1)
	return r.BaseOffset, true
}
