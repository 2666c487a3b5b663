package markers

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// openForAdmin commits one record, then writes n records in a transaction that
// it leaves open. The commit marker gives the partition the coordinator epoch.
func openForAdmin(t *harness.T, p model.Partition, w *harness.Producer, n int) (committed, first int64, m harness.AdminMarker) {
	committed = w.Write(p, 1)
	w.Commit()
	first = w.Write(p, n)
	a := t.ActiveProducer(p, w.ID)
	t.Precondition(a != nil && t.SameOffset(p, a.CurrentTxnStartOffset, first), "DescribeProducers for %s returned %+v for pid %d", p, a, w.ID)
	if a == nil {
		t.Inconclusivef("DescribeProducers for %s does not list the open transaction of pid %d", p, w.ID)
	}
	return committed, first, harness.AdminMarker{ProducerID: w.ID, Epoch: int16(a.ProducerEpoch), CoordinatorEpoch: max(0, a.CoordinatorEpoch)}
}

// adminAbort aborts a transaction with WriteTxnMarkers, as tools for hanging
// transactions do, then aborts it again through the coordinator.
func adminAbort(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	committed, first, m := openForAdmin(t, p, w, 2)
	id := w.ID
	before := t.CountMarkers(p, w.ID)
	r := t.TryAbortMarker(p, m)
	if !t.Expect(r.OK(), p, first, "WriteTxnMarkers with the epochs from DescribeProducers: NONE", r.String()) {
		w.Abort()
		return
	}
	t.WaitMarker(p, id, before+1)
	t.Expect(t.TryWaitStable(p), p, first, "the last stable offset at the high watermark after the marker", "the LSO stays below the high watermark")
	t.WantAbortedTxns(t.FetchVisible(p, 0, committed), model.AbortedTxn{ProducerID: id, FirstOffset: first})
	t.WantDelivered(p, 0, committed)
	t.WithPossibleMarker(p, id, func() { w.EndTxn(false) })
	last := w.Write(p, 1)
	w.Commit()
	wantNothingOpen(t, p)
	t.WantTxnOutcomes(p, id, model.Committed, model.Aborted, model.Committed)
	t.WantDelivered(p, 0, committed, last)
}

// wantNothingOpen asserts that the LSO reaches the high watermark and that
// DescribeProducers lists no open transaction.
func wantNothingOpen(t *harness.T, p model.Partition) {
	t.Expect(t.TryWaitStable(p), p, -1, "the last stable offset at the high watermark with no open transaction", "the LSO stays below the high watermark")
	if !t.Features().Supports(kmsg.DescribeProducers, 0) {
		return
	}
	for _, a := range t.ActiveProducers(p) {
		t.ExpectAs(harness.Should, a.CurrentTxnStartOffset < 0, p, a.CurrentTxnStartOffset, "no transaction in DescribeProducers",
			fmt.Sprintf("a transaction of pid %d starting at %d", a.ProducerID, a.CurrentTxnStartOffset))
	}
}

// staleMarkers tries to abort an open transaction with a stale producer epoch,
// then with a stale coordinator epoch.
func staleMarkers(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	w.Init() // bump the epoch so that a lower one exists
	committed, first, m := openForAdmin(t, p, w, 1)
	if m.Epoch == 0 {
		w.Abort()
		t.Inconclusivef("the epoch is still 0 after a second InitProducerId")
	}
	high := t.HighWatermark(p)
	lowEpoch, lowCoordinator := m, m
	lowEpoch.Epoch--
	lowCoordinator.CoordinatorEpoch--
	if wantMarkerRejected(t, p, "stale producer epoch", lowEpoch, kerr.InvalidProducerEpoch) &&
		wantMarkerRejected(t, p, "stale coordinator epoch", lowCoordinator, kerr.TransactionCoordinatorFenced) {
		a := t.FetchCommitted(p, 0)
		t.WantHighWatermark(a, high)
		t.WantLSO(a, first)
	}
	t.WithPossibleMarker(p, w.ID, w.Abort)
	wantNothingOpen(t, p)
	t.WantDelivered(p, 0, committed)
}

// wantMarkerRejected asserts that the marker is rejected with want. It reports whether
// the marker was rejected with any error.
func wantMarkerRejected(t *harness.T, p model.Partition, what string, m harness.AdminMarker, want *kerr.Error) (rejected bool) {
	r := t.TryAbortMarker(p, m)
	t.Expect(r.Code == want.Code, p, -1, "WriteTxnMarkers with a "+what+": "+want.Message, r.String())
	return !r.OK()
}

// unknownProducerIDBase is far above any sequentially allocated producer ID.
const unknownProducerIDBase = int64(1) << 60

// unknownProducerMarker writes a marker for an unallocated producer ID.
func unknownProducerMarker(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	committed := w.Write(p, 1)
	w.Commit()
	t.TryWaitStable(p)
	var r harness.Response
	id := unknownProducerIDBase + t.Rand.Int64N(1<<40)
	t.WithPossibleMarker(p, id, func() { r = t.TryAbortMarker(p, harness.AdminMarker{ProducerID: id}) })
	t.PreconditionCause(harness.CauseUnavailable, r.Exchange != nil, "no response")
	t.Notef("%s: WriteTxnMarkers for an unknown producer ID returned %s; markers in the log: %d", t.TxnVersion, r, t.CountMarkers(p, id))
	wantNothingOpen(t, p)
	t.WantAbortedTxns(t.FetchVisible(p, 0, committed))
	t.WantDelivered(p, 0, committed)
}
