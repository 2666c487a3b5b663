package harness

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// LSO returns the last stable offset from a Fetch response, or -1 on an error
// code. It retries OFFSET_OUT_OF_RANGE, because a new leader's high watermark
// may briefly be lower.
func (t *T) LSO(p model.Partition) int64 {
	lso := int64(-1)
	t.WaitUntil(t.Scale(PropagationTimeout), "the last stable offset of "+p.String(), func() bool {
		end := t.HighWatermark(p)
		a := t.Fetch(p, end, FetchSpec{Isolation: model.ReadCommitted, MaxWait: time.Millisecond})
		switch a.ErrorCode {
		case 0:
			lso = t.WithEndOffsets(a).LastStableOffset
		case kerr.OffsetOutOfRange.Code:
			t.requireRetained(p, end)
		}
		return a.ErrorCode != kerr.OffsetOutOfRange.Code
	})
	return lso
}

// retryMaxWait is the Fetch max wait after an unexpectedly empty response. Slow
// storage may need longer than the default.
const retryMaxWait = 500 * time.Millisecond

// ReadBatches returns the batches in [from, to), read at read_uncommitted.
func (t *T) ReadBatches(p model.Partition, from, to int64) []model.Batch {
	var out []model.Batch
	spec := FetchSpec{Isolation: model.ReadUncommitted}
	deadline := time.Now().Add(t.Scale(SettleTimeout))
	for from < to {
		a := t.Fetch(p, from, spec)
		if a.ErrorCode != 0 {
			t.Inconclusivef("reading %s at %d: %s", p, from, wire.ErrorName(a.ErrorCode))
		}
		if a.ParseErr != nil {
			t.StopCorrupt(p, a)
		}
		before := from
		for _, b := range a.Batches {
			if b.Last >= from && b.Base < to {
				out = append(out, b)
				from = b.Last + 1
			}
		}
		passed := len(a.Batches) > 0 && a.Batches[len(a.Batches)-1].Base >= to
		emptyTwice := from == before && spec.MaxWait == retryMaxWait
		if passed || emptyTwice && t.mayEndWithFences(p, from, to) {
			break
		}
		spec.MaxWait = 0
		if from > before {
			deadline = time.Now().Add(t.Scale(SettleTimeout))
		} else {
			spec.MaxWait = retryMaxWait
			if t.Overdue(a.Sent, deadline) {
				t.Inconclusivef("reading %s: no data at offset %d, below end offset %d", p, from, to)
			}
		}
	}
	return out
}

// StopCorrupt reports unparsable record batches as a failure and stops the
// scenario.
func (t *T) StopCorrupt(p model.Partition, a FetchResult) {
	t.report(Finding{
		Outcome: Fail, Harm: HarmStall, Invariant: model.RuleValidBatches, Topic: p.Topic, Partition: p.Index, Offset: a.ParseErr.Offset,
		Requirement: "a Fetch response contains valid v2 record batches",
		Consequence: "clients may be unable to read the partition",
		Expected:    "batches", Observed: a.ParseErr.Error(), fetches: []*model.FetchObservation{a.FetchObservation},
	})
	t.Inconclusivef("reading %s: %v", p, a.ParseErr)
}

// ReadLog reads the whole partition at read_uncommitted, up to the current high
// watermark, and determines each transaction's outcome. But see [Case.MarkersOptional].
func (t *T) ReadLog(p model.Partition) *model.Log {
	start := t.ListOffset(p, model.ReadUncommitted, EarliestTimestamp)
	end := t.HighWatermark(p)
	t.setLogStart(p, start)
	if t.markerless {
		return t.producedLog(p, end)
	}
	l := model.NewLog(p, start, end, t.ReadBatches(p, start, end))
	t.mu.Lock()
	defer t.mu.Unlock()
	return l.MergeOlder(t.stateLocked(p).snapshot)
}

func (t *T) setLogStart(p model.Partition, start int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stateLocked(p).logStart = start
}

// snapshotLog saves a copy of the log before records are deleted.
func (t *T) snapshotLog(p model.Partition) {
	l := t.ReadLog(p)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stateLocked(p).snapshot = l
}

// OnlyDuplicateMarkers reports whether [from, to) holds only markers of
// transactions that had already ended. A coordinator may resend a marker at any
// time if WriteTxnMarkers returned an error after the append.
func (t *T) OnlyDuplicateMarkers(p model.Partition, from, to int64) bool {
	var l *model.Log
	t.Try(func() { l = t.ReadLog(p) })
	if l == nil || from >= to || l.End < to {
		return false
	}
	inside := func(offset int64) bool { return from <= offset && offset < to }
	return !slices.ContainsFunc(l.Transactions, func(r model.Transaction) bool { return inside(r.Marker) }) &&
		!slices.ContainsFunc(l.Batches, func(b model.Batch) bool { return inside(b.Last) && !b.Control() })
}

// ScanBatches returns all batches of a partition, fetching only those appended
// since the last call.
func (t *T) ScanBatches(p model.Partition) []model.Batch {
	t.mu.Lock()
	state := t.stateLocked(p)
	t.mu.Unlock()
	state.scanning.Lock()
	defer state.scanning.Unlock()
	t.mu.Lock()
	next := state.next
	t.mu.Unlock()
	start := t.ListOffset(p, model.ReadUncommitted, EarliestTimestamp)
	t.setLogStart(p, start)
	fresh := t.ReadBatches(p, max(next, start), t.HighWatermark(p))
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range fresh {
		if b.Base >= state.next {
			state.scanned = append(state.scanned, b)
			state.next = b.Last + 1
		}
	}
	return state.scanned[:len(state.scanned):len(state.scanned)]
}

// CountMarkers returns the number of a producer's markers in a partition.
func (t *T) CountMarkers(p model.Partition, producerID int64) int {
	if t.markerless {
		return 0
	}
	n := 0
	for _, b := range t.ScanBatches(p) {
		if b.ProducerID == producerID && (b.Kind == model.CommitMarker || b.Kind == model.AbortMarker) {
			n++
		}
	}
	return n
}

// DeliveredOffsets returns the offsets that a read_committed consumer would
// deliver between from and the LSO, given the aborted transactions that the
// broker reports.
func (t *T) DeliveredOffsets(p model.Partition, from int64) []int64 {
	return t.deliveredOffsetsWith(p, from, FetchSpec{Isolation: model.ReadCommitted})
}

// deliveredOffsetsWith is like DeliveredOffsets but uses the given Fetch parameters.
func (t *T) deliveredOffsetsWith(p model.Partition, from int64, spec FetchSpec) []int64 {
	var out []int64
	t.ForEachStableFetch(p, from, spec, func(a FetchResult) {
		got, err := model.DeliveredOffsets(a.AbortedTxns, a.Batches, a.FetchOffset)
		if err != nil {
			t.Inconclusivef("reading %s at %d: %v", p, a.FetchOffset, err)
		}
		out = append(out, got...)
	})
	return out
}

// ForEachStableFetch fetches from an offset up to the LSO and calls visit with
// each response.
func (t *T) ForEachStableFetch(p model.Partition, from int64, spec FetchSpec, visit func(FetchResult)) {
	end := t.LSO(p)
	if end < 0 {
		t.Inconclusivef("%s has no last stable offset", p)
	}
	deadline := time.Now().Add(t.Scale(SettleTimeout))
	for from < end {
		a := t.Fetch(p, from, spec)
		if a.ErrorCode != 0 {
			t.Inconclusivef("reading %s at %d: %s", p, from, wire.ErrorName(a.ErrorCode))
		}
		if a.ParseErr != nil {
			t.StopCorrupt(p, a)
		}
		visit(a)
		if next := a.End(); next > from {
			from = next
			deadline = time.Now().Add(t.Scale(SettleTimeout))
		} else {
			if t.NothingToFetch(p, from, end) {
				return
			}
			spec.MaxWait = max(spec.MaxWait, retryMaxWait)
			if t.Overdue(a.Sent, deadline) {
				t.ReportAs(Live, p, from, "data at every offset below the last stable offset", "no data at an offset below the LSO")
				t.Stop(Inconclusive, "the consumer is stuck at an offset")
			}
		}
	}
}
