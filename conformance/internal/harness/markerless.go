package harness

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"

	"example.com/readcommitted/conformance/internal/chanlock"
	"example.com/readcommitted/conformance/internal/model"
)

// Some brokers filter aborted records themselves and serve no markers, or remove both soon after
// the write. Their log cannot show a transaction's outcome. Scenarios with [Case.MarkersOptional]
// then check the delivered records against the acknowledged requests, and the others are skipped.
//
// One missing marker may be a fault, so only a separate probe decides that a cluster is markerless.

// markerProbe holds the result of that probe for a whole run.
type markerProbe struct {
	mu         chanlock.Mutex // held while the probe runs
	attempts   int
	decided    bool
	markerless atomic.Bool
}

// maxMarkerProbes limits the probes on a cluster where they are inconclusive.
const maxMarkerProbes = 2

const (
	markerlessSkip = "the cluster serves no transaction markers, which this scenario reads"
	markerlessNote = "the cluster serves no transaction markers, so the expected records are those that it acknowledged"
)

// probeMarkers finds out whether the cluster is markerless, unless that is known.
func (r *Runner) probeMarkers(ctx context.Context, version TxnVersion) {
	probe := &r.markers
	probe.mu.Lock()
	defer probe.mu.Unlock()
	if probe.decided || probe.attempts == maxMarkerProbes {
		return
	}
	probe.attempts++
	r.runBody(ctx, &Case{ID: "M-00", Class: Info, Run: func(t *T) {
		probe.markerless.Store(t.markersVanish())
		probe.decided = true
	}}, version, probe.attempts)
}

// markersVanish commits one transaction and aborts another. It reports whether the log comes to
// lack both markers.
func (t *T) markersVanish() bool {
	p := t.NewPartition()
	w := t.NewProducer()
	for _, commit := range []bool{true, false} {
		w.Write(p, 1)
		w.EndTxn(commit)
		t.WaitStable(p)
	}
	// A read that returns this record has passed the offsets of the markers. A wrong acknowledgement
	// must not end the read before them.
	acknowledged := t.WriteNonTransactional(p, 1)
	end := max(acknowledged+1, t.HighWatermark(p))
	return t.WaitUntil(t.Scale(SettleTimeout), "the removal of markers", func() bool {
		return len(model.NewLog(p, 0, end, t.ReadBatches(p, 0, end)).Markers(w.ID)) == 0
	})
}

// lacksMarker reports whether a transaction has no marker in l, although it is not what holds back the LSO.
// l is nil if the log could not be read to its end.
func (t *T) lacksMarker(p model.Partition, l *model.Log) (lacks bool) {
	var unmarked []openTxn
	t.mu.Lock()
	for _, txn := range t.stateLocked(p).openTxns {
		if !txn.empty && (l == nil || !hasOwnMarker(l, txn.first)) {
			unmarked = append(unmarked, *txn)
		}
	}
	t.mu.Unlock()
	if len(unmarked) == 0 {
		return false
	}
	t.Try(func() {
		lso := t.ListOffset(p, model.ReadCommitted, LatestTimestamp)
		lacks = slices.ContainsFunc(unmarked, func(txn openTxn) bool {
			endedBehindAnother := lso < txn.first && !txn.ended.IsZero()
			return lso > txn.first || endedBehindAnother
		})
	})
	return lacks
}

// hasOwnMarker reports whether a transaction of l begins at first and has a marker.
func hasOwnMarker(l *model.Log, first int64) bool {
	i, ok := l.Find(first)
	if !ok {
		return false
	}
	txn := l.Transaction(i)
	return txn != nil && txn.First == first && txn.Marker >= 0
}

// recordProduced notes an acknowledged batch.
func (w *Producer) recordProduced(p model.Partition, raw []byte, base int64, records int) {
	t := w.T
	t.mu.Lock()
	defer t.mu.Unlock()
	state := t.stateLocked(p)
	state.ackedEnd = max(state.ackedEnd, base+int64(records))
	if !t.markerless || base < 0 {
		return
	}
	i, retried := slices.BinarySearchFunc(state.produced, base, func(b model.ProducedBatch, base int64) int { return cmp.Compare(b.Base, base) })
	parsed, _, _ := model.Parse(raw)
	if retried || len(parsed) == 0 {
		return
	}
	b := model.ProducedBatch{Batch: parsed[0]}
	b.Base += base
	b.Last += base
	if w.Transactional() {
		b.Txn = cmp.Or(t.producedTxns[w.TransactionalID], &model.ProducedTxn{Outcome: model.Open})
		t.producedTxns[w.TransactionalID] = b.Txn
	}
	state.produced = slices.Insert(state.produced, i, b)
}

// recordTxnEnd notes the acknowledged outcome of a transactional ID's open transaction.
func (t *T) recordTxnEnd(transactionalID string, outcome model.TxnOutcome) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if txn := t.producedTxns[transactionalID]; txn != nil {
		txn.Outcome = outcome
		delete(t.producedTxns, transactionalID)
	}
}

func (t *T) producedLog(p model.Partition, end int64) *model.Log {
	t.mu.Lock()
	defer t.mu.Unlock()
	return model.NewProducedLog(p, end, t.stateLocked(p).produced)
}

// Markerless reports whether the cluster is known to serve no markers.
func (t *T) Markerless() bool { return t.markerless }
