package audit

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/model"
)

// txnData locates the records that a producer has written since its latest marker.
type txnData struct {
	producerID  int64
	first, last int64 // base offsets of batches with records
	epoch       int16 // of the last
}

func newTxnData(b *model.Batch) txnData { return txnData{b.ProducerID, b.Base, b.Base, b.Epoch} }

func (d *txnData) extend(b *model.Batch) {
	d.last = b.Base
	d.epoch = b.Epoch
}

// endsTxn reports whether a batch is a marker, or was one before compaction emptied it.
func endsTxn(b *model.Batch) bool { return b.Control() && b.Kind != model.OtherControl }

// markerWatch finds the transactions of one log that have ended without a marker.
type markerWatch struct {
	open   map[int64]*txnData // by producer ID
	next   int64              // the offset after the latest batch
	gapEnd int64              // the end of the latest offsets that no batch spans
}

// markerEvidence shows that a transaction has ended without a marker. The zero value shows nothing.
type markerEvidence struct {
	fault KnownFault // LostMarker or UnwrittenMarker
	text  string
}

// observe takes the next batch. If that shows the end of a transaction whose marker was not seen,
// it returns the transaction and the evidence. Those that begin at or after until are ignored.
func (w *markerWatch) observe(b *model.Batch, until int64) (ended txnData, evidence markerEvidence) {
	if b.Base > w.next {
		w.gapEnd = b.Base
	}
	w.next = b.Last + 1
	if !b.Transactional() {
		return ended, evidence
	}
	if d := w.open[b.ProducerID]; d != nil {
		ended = *d
		evidence = w.evidence(d, b)
	}
	if evidence.fault != "" || endsTxn(b) {
		delete(w.open, b.ProducerID)
	}
	switch d := w.open[b.ProducerID]; {
	case b.Control(), b.Count == 0:
	case d != nil:
		d.extend(b)
	case b.Base < until:
		if w.open == nil {
			w.open = map[int64]*txnData{}
		}
		w.open[b.ProducerID] = new(newTxnData(b))
	}
	return ended, evidence
}

// evidence says why b cannot belong to its producer's open transaction. A transaction's data has one epoch. With
// transaction version 2, its marker has the next, and fencing can raise an abort marker's further.
//
// The consumer has the same rule in markerwait.MarkerEvidenceOf, with which the audit must share no code.
func (w *markerWatch) evidence(d *txnData, b *model.Batch) markerEvidence {
	rise := int(b.Epoch) - int(d.epoch)
	otherData := b.Kind == model.Data && rise != 0
	switch {
	case b.Kind == model.EmptyControl:
		return markerEvidence{LostMarker, fmt.Sprintf("its marker at offset %d is empty", b.Base)}
	case w.gapEnd > d.last && (otherData || b.Kind == model.CommitMarker && rise > 1):
		return markerEvidence{LostMarker, fmt.Sprintf("no marker lies before its %s of epoch %d at offset %d, and offsets in between are compacted", b.Kind, b.Epoch, b.Base)}
	case otherData:
		return markerEvidence{UnwrittenMarker, fmt.Sprintf("no marker and no gap lie before its %s of epoch %d at offset %d, so every replica has the same log", b.Kind, b.Epoch, b.Base)}
	}
	return markerEvidence{}
}

// checkMarkers applies AU1 to the next chunk.
func (a *auditor) checkMarkers(ctx context.Context, chunk *response) error {
	for i := range chunk.all {
		ended, evidence := a.markers.observe(&chunk.all[i], a.result.Until)
		if evidence.fault == "" || a.excuseUnmarked(ctx, ended.last) {
			continue
		}
		f, confirmed, err := a.confirmMissingMarker(ctx, ended, evidence)
		if confirmed {
			err = a.reportFinding(ctx, f)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// confirmMissingMarker reads a transaction's records again. Compaction removes them before their
// marker, so the marker is missing only if they are still there.
func (s *source) confirmMissingMarker(ctx context.Context, d txnData, evidence markerEvidence) (f Finding, confirmed bool, err error) {
	see := seeLostMarker
	if evidence.fault == UnwrittenMarker {
		see = seeUnwrittenMarker
	}
	for _, base := range []int64{d.first, d.last} {
		b, err := s.batchAt(ctx, base)
		if err != nil {
			return f, false, err
		}
		if b != nil && b.Count > 0 && b.ProducerID == d.producerID {
			return Finding{
				Rule: "AU1", Broker: s.target().node, Offset: b.Base, KnownFault: evidence.fault, See: see,
				Consequence: "the producer's next marker decides instead, so every client may deliver aborted records, skip committed ones or stall",
				Expected:    "a transaction's marker is in the log as long as its records",
				Observed:    fmt.Sprintf("a marker is missing: pid %d has batch %d..%d of epoch %d, but %s", b.ProducerID, b.Base, b.Last, b.Epoch, evidence.text),
			}, true, nil
		}
	}
	return f, false, nil
}

// batchAt fetches the batch with a base offset. It returns nil if compaction or retention has removed it.
func (s *source) batchAt(ctx context.Context, base int64) (*model.Batch, error) {
	r, err := s.fetch(ctx, fetchSpec{model.ReadUncommitted, max(base, s.logStart), oneBatch}, needData)
	switch {
	case errors.Is(err, kerr.OffsetOutOfRange):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return r.find(base), nil
}
