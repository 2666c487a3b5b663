package markers

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// openForAdmin writes 0 committed | 1 commit and leaves n records open after
// that. The transaction before tells the partition of the coordinator's epoch.
func openForAdmin(t *harness.T, p model.Partition, w *harness.Producer, n int) (first int64, m harness.AdminMarker) {
	w.Write(p, 1)
	w.Commit()
	first = w.Write(p, n)
	a := t.ActiveProducer(p, w.ID)
	t.Precondition(a != nil && a.CurrentTxnStartOffset == first, "DescribeProducers of %s gives %+v for pid %d", p, a, w.ID)
	if a == nil {
		t.Inconclusivef("DescribeProducers of %s does not have the open transaction of pid %d", p, w.ID)
	}
	return first, harness.AdminMarker{ProducerID: w.ID, Epoch: int16(a.ProducerEpoch), CoordinatorEpoch: max(0, a.CoordinatorEpoch)}
}

// adminAbort ends a transaction as tools for hanging ones do, and then lets its
// coordinator end it too.
func adminAbort(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducer()
	first, m := openForAdmin(t, p, w, 2)
	id, before := w.ID, t.CountMarkers(p, w.ID)
	r := t.TryAbortMarker(p, m)
	if !t.Expect(r.OK(), p, first, "WriteTxnMarkers with the epochs of DescribeProducers: NONE", r.String()) {
		w.Abort()
		return
	}
	t.WaitMarker(p, id, before+1)
	t.Expect(t.TryWaitStable(p), p, first, "the last stable offset at the high watermark after the marker", "it stays below")
	t.WantAbortedTxns(t.FetchVisible(p, 0, 0), model.AbortedTxn{ProducerID: id, FirstOffset: first})
	t.WantDelivered(p, 0, 0)
	t.WithPossibleMarker(p, id, func() { w.EndTxn(false) })
	last := w.Write(p, 1)
	w.Commit()
	wantNothingOpen(t, p)
	t.WantTxnOutcomes(p, id, model.Committed, model.Aborted, model.Committed)
	t.WantDelivered(p, 0, 0, last)
}

// wantNothingOpen asserts that nothing holds a partition back and that no
// producer is said to.
func wantNothingOpen(t *harness.T, p model.Partition) {
	t.Expect(t.TryWaitStable(p), p, -1, "the last stable offset at the high watermark with nothing open", "it stays below")
	if !t.Features().Supports(kmsg.DescribeProducers, 0) {
		return
	}
	for _, a := range t.ActiveProducers(p) {
		t.ExpectAs(harness.Should, a.CurrentTxnStartOffset < 0, p, a.CurrentTxnStartOffset, "no transaction in DescribeProducers",
			fmt.Sprintf("one of pid %d from %d on", a.ProducerID, a.CurrentTxnStartOffset))
	}
}

// staleMarkers writes markers with an epoch too low, of the producer and then
// of the coordinator, into an open transaction.
func staleMarkers(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducer()
	w.Init() // an epoch above 0, so that there is one below it
	first, m := openForAdmin(t, p, w, 1)
	if m.Epoch == 0 {
		w.Abort()
		t.Inconclusivef("no epoch above 0 after the ID was taken over")
	}
	high := t.HighWatermark(p)
	lowEpoch, lowCoordinator := m, m
	lowEpoch.Epoch--
	lowCoordinator.CoordinatorEpoch--
	if wantStale(t, p, "producer epoch below that of the transaction", lowEpoch, kerr.InvalidProducerEpoch) &&
		wantStale(t, p, "coordinator epoch below the last", lowCoordinator, kerr.TransactionCoordinatorFenced) {
		a := t.FetchCommitted(p, 0)
		t.WantHighWatermark(a, high)
		t.WantLSO(a, first)
	}
	t.WithPossibleMarker(p, w.ID, w.Abort)
	wantNothingOpen(t, p)
	t.WantDelivered(p, 0, 0)
}

// wantStale asserts that a marker is refused, and reports if it is, for
// whatever reason.
func wantStale(t *harness.T, p model.Partition, what string, m harness.AdminMarker, want *kerr.Error) (refused bool) {
	r := t.TryAbortMarker(p, m)
	t.Expect(r.Code == want.Code, p, -1, "WriteTxnMarkers with a "+what+": "+want.Message, r.String())
	return !r.OK()
}

// nobody is a producer ID far above those that any cluster has given out in
// its order.
const nobody = int64(1) << 60

// foreignMarker writes a marker of a producer ID that nobody has.
func foreignMarker(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducer()
	w.Write(p, 1)
	w.Commit()
	t.TryWaitStable(p)
	var r harness.Response
	id := nobody + t.Rand.Int64N(1<<40)
	t.WithPossibleMarker(p, id, func() { r = t.TryAbortMarker(p, harness.AdminMarker{ProducerID: id}) })
	t.PreconditionCause(harness.CauseUnavailable, r.Exchange != nil, "no answer")
	t.Notef("%s: a marker of an unknown producer ID is answered with %s, and %d are in the log", t.TxnVersion, r, t.CountMarkers(p, id))
	wantNothingOpen(t, p)
	t.WantAbortedTxns(t.FetchVisible(p, 0, 0))
	t.WantDelivered(p, 0, 0)
}
