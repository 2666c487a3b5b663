package harness

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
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
// Even if all are missing, the broker may merely lose them, so the probe also looks for the filter.

// markerProbe holds the result of that probe for a whole run.
type markerProbe struct {
	mu         chanlock.Mutex // held while the probe runs
	attempts   int
	decided    bool
	harm       []Finding // set if the markers vanish and consumers get wrong records
	markerless atomic.Bool
}

// maxMarkerProbes limits the probes on a cluster where they are inconclusive.
const maxMarkerProbes = 2

const (
	markerlessRequirement = "a cluster that serves no transaction markers still gives read_committed consumers exactly the committed records"
	markerlessSkip        = "the cluster serves no transaction markers, which this scenario reads"
	markerlessNote        = "the cluster serves no transaction markers, so the expected records are those that it acknowledged"
)

// probeMarkers finds out whether the cluster is markerless, unless that is known. It returns a
// finding if the cluster instead loses markers that consumers need.
func (r *Runner) probeMarkers(ctx context.Context, version TxnVersion) []Finding {
	probe := &r.markers
	if !probe.mu.LockContext(ctx) { // another scenario's probe may have more time left
		return nil
	}
	defer probe.mu.Unlock()
	if probe.decided || len(probe.harm) > 0 || probe.attempts == maxMarkerProbes {
		return probe.harm
	}
	probe.attempts++
	t := r.runBody(ctx, &Case{ID: "M-00", Class: Info, Run: func(t *T) {
		probe.markerless.Store(t.filtersWithoutMarkers())
		probe.decided = true
	}}, version, probe.attempts)
	probe.harm = slices.DeleteFunc(t.result.Findings, func(f Finding) bool { return f.Requirement != markerlessRequirement })
	return probe.harm
}

// filtersWithoutMarkers lets one producer commit, abort and commit. It reports whether the log comes
// to lack the markers and the aborted record, and consumers get the others. If only the markers are
// lost, the list of aborted transactions cannot separate the last two transactions.
func (t *T) filtersWithoutMarkers() bool {
	p := t.NewPartition()
	w := t.NewProducer()
	write := func(commit bool) int64 {
		offset := w.Write(p, 1)
		w.EndTxn(commit)
		t.WaitStable(p)
		return offset
	}
	before := write(true)
	aborted := write(false)
	after := write(true)
	// A read that returns this record has passed the offsets of the markers. A wrong acknowledgement
	// must not end the read before them.
	plain := t.WriteNonTransactional(p, 1)
	end := max(plain+1, t.HighWatermark(p))

	want := []int64{before, after, plain}
	return t.WaitUntil(t.Scale(SettleTimeout), "the removal of markers", func() bool {
		l := model.NewLog(p, 0, end, t.ReadBatches(p, 0, end))
		if len(l.Markers(w.ID)) > 0 {
			return false
		}
		responses := t.FetchRange(p, 0, end, FetchSpec{Isolation: model.ReadCommitted})
		t.requireDeliveredWithoutMarkers(p, responses, want)
		atReadCommitted := model.NewLog(p, 0, end, BatchesOf(responses))
		return !l.Serves(aborted, aborted+1) || !atReadCommitted.Serves(aborted, aborted+1)
	})
}

// requireDeliveredWithoutMarkers fails the probe unless a consumer gets exactly the wanted offsets.
func (t *T) requireDeliveredWithoutMarkers(p model.Partition, responses []FetchResult, want []int64) {
	var got []int64
	for _, a := range responses {
		offsets, err := model.DeliveredOffsets(a.AbortedTxns, a.Batches, a.FetchOffset)
		if err != nil {
			t.Inconclusivef("reading %s at %d: %v", p, a.FetchOffset, err)
		}
		got = append(got, offsets...)
	}
	if slices.Equal(got, want) {
		return
	}
	t.report(Finding{
		Outcome: Fail, Harm: HarmRecords, Topic: p.Topic, Partition: p.Index, Offset: -1,
		Requirement: markerlessRequirement,
		Consequence: "clients may deliver aborted records or lose committed records",
		Expected:    "after a commit, an abort, a commit and a plain record: offsets " + model.FormatOffsets(want),
		Observed:    fmt.Sprintf("no markers, and offsets %s are delivered", model.FormatOffsets(got)),
	})
	t.Stop(Fail, "")
}

// failuresWithoutLog returns the violations that a missing marker cannot explain.
func (r *Result) failuresWithoutLog() []Finding {
	return slices.DeleteFunc(slices.Clone(r.Findings), func(f Finding) bool {
		singleResponse := slices.ContainsFunc(model.Rules, func(rule model.Rule) bool { return rule.Name == f.Invariant && !rule.NeedsLog })
		return f.Outcome != Fail || !singleResponse && f.Invariant != model.RuleMonotonicBounds
	})
}

// failWith adds failures from outside the attempt, if there are any.
func (r *Result) failWith(failures []Finding) {
	if len(failures) == 0 {
		return
	}
	r.Findings = append(r.Findings, failures...)
	r.raise(Fail)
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
	stored := slices.Clone(raw)
	binary.BigEndian.PutUint64(stored, uint64(base)) // the CRC does not cover the base offset
	parsed, _, _ := model.Parse(stored)
	if retried || len(parsed) == 0 {
		return
	}
	b := model.ProducedBatch{Batch: parsed[0]}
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
