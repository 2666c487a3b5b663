package harness

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// ExpectedRecords holds the records that a consumer must return, derived from
// the log.
type ExpectedRecords struct {
	Log       *model.Log
	isolation int8
	Start     int64       // the consumer's start offset
	End       int64       // LSO or high watermark, depending on the isolation level
	Records   []Delivered // visible records in [Start, End)
}

// ExpectedRecords reads a partition's log and returns its visible records. At
// read_committed it waits for the broker's LSO to match the log. The partition
// must not be written to while the result is in use.
func (t *T) ExpectedRecords(p model.Partition, isolation int8) ExpectedRecords {
	l := t.ReadLog(p)
	w := ExpectedRecords{Log: l, isolation: isolation, Start: l.Start, End: l.End}
	visible := l.DataOffsets
	if isolation == model.ReadCommitted {
		w.End = l.LSO()
		visible = l.VisibleOffsets
		if l.Produced && w.End == l.End {
			// The last marker may still raise the high watermark.
			t.WaitStable(p)
		} else if !t.TryWaitLSO(p, w.End) {
			t.Inconclusivef("the last stable offset of %s did not reach %d, the value derived from the log", p, w.End)
		}
	}
	offsets, err := visible(w.Start, w.End)
	if err == nil {
		w.Records, err = RecordsAt(l.Batches, offsets)
	}
	if err != nil {
		t.Inconclusivef("reading the log of %s: %v", p, err)
	}
	return w
}

// From returns the expected records for a consumer that starts at offset.
func (w ExpectedRecords) From(offset int64) ExpectedRecords {
	at, _ := slices.BinarySearchFunc(w.Records, offset, func(d Delivered, o int64) int { return int(d.Offset - o) })
	w.Start = offset
	w.Records = w.Records[at:]
	return w
}

// endsWithVisibleRecord reports whether the log ends with a visible record.
func (w ExpectedRecords) endsWithVisibleRecord() bool {
	n := len(w.Records)
	return n > 0 && w.Records[n-1].Offset == w.Log.End-1
}

// LastOffset returns the offset of the last expected record, or Start-1 if there
// is none.
func (w ExpectedRecords) LastOffset() int64 {
	if len(w.Records) == 0 {
		return w.Start - 1
	}
	return w.Records[len(w.Records)-1].Offset
}

// Assignment returns the assignment that should yield the expected records.
func (w ExpectedRecords) Assignment() Assignment {
	return Assignment{
		Topic: w.Log.Partition.Topic, Partition: w.Log.Partition.Index,
		Offset: w.Start, Committed: w.isolation == model.ReadCommitted,
	}
}

// Mismatch is a difference between the expected records and a consumer's output
// or a Fetch response.
type Mismatch struct {
	Offset      int64
	Description string // a clause for use in messages
	Kind        MismatchKind
	Truncated   bool // the returned records end before Offset
}

// MismatchKind classifies mismatches by their possible causes.
type MismatchKind int8

// Mismatch kinds.
const (
	ExtraRecord   MismatchKind = iota // also a response that omits an aborted transaction
	MissingRecord                     // also a response that lists committed data as aborted
	OtherMismatch                     // may cause, or be caused by, any other kind
)

// Diff returns the first mismatch between got and the expected records, or nil.
func (w ExpectedRecords) Diff(got []Delivered) *Mismatch {
	for i, d := range got {
		switch {
		case i > 0 && d.Offset <= got[i-1].Offset:
			return &Mismatch{d.Offset, fmt.Sprintf("offset %d comes after offset %d", d.Offset, got[i-1].Offset), OtherMismatch, false}
		case i == len(w.Records) || d.Offset < w.Records[i].Offset:
			return &Mismatch{d.Offset, fmt.Sprintf("offset %d, %s, is returned", d.Offset, w.DescribeOffset(d.Offset)), ExtraRecord, false}
		case d.Offset > w.Records[i].Offset:
			return w.missing(w.Records[i].Offset, false)
		case !EqualNullable(d.Key, w.Records[i].Key) || !EqualNullable(d.Value, w.Records[i].Value):
			return &Mismatch{d.Offset, fmt.Sprintf("offset %d has a different key or value", d.Offset), OtherMismatch, false}
		}
	}
	if len(got) < len(w.Records) {
		return w.missing(w.Records[len(got)].Offset, true)
	}
	return nil
}

func (w ExpectedRecords) missing(offset int64, short bool) *Mismatch {
	return &Mismatch{offset, fmt.Sprintf("offset %d, %s, is missing", offset, w.DescribeOffset(offset)), MissingRecord, short}
}

// DescribeOffset describes the status of an offset in the log.
func (w ExpectedRecords) DescribeOffset(offset int64) string {
	at := w.Log.Search(offset)
	switch {
	case offset < w.Start:
		return "before the requested offset"
	case at == len(w.Log.Batches) || w.Log.Batches[at].Base > offset:
		return "not in the log"
	case offset >= w.End:
		return fmt.Sprintf("%s and at or above end offset %d", w.Log.Outcome(at), w.End)
	}
	return w.Log.Outcome(at).String()
}

// EqualNullable is like bytes.Equal but distinguishes nil from empty.
func EqualNullable(a, b []byte) bool { return (a == nil) == (b == nil) && bytes.Equal(a, b) }

// RecordsAt returns the records at the given offsets, which must be ascending.
func RecordsAt(batches []model.Batch, offsets []int64) ([]Delivered, error) {
	out := make([]Delivered, 0, len(offsets))
	for i := range batches {
		b := &batches[i]
		if len(offsets) == 0 || offsets[0] > b.Last {
			continue
		}
		records, err := b.Records()
		if err != nil {
			return out, fmt.Errorf("batch at %d: %w", b.Base, err)
		}
		for _, r := range records {
			if len(offsets) > 0 && r.Offset == offsets[0] {
				out = append(out, Delivered{Offset: r.Offset, Key: r.Key, Value: r.Value})
				offsets = offsets[1:]
			}
		}
	}
	return out, nil
}

// fetchSizeVariants covers the size limits that a consumer may have used: large,
// small per partition, and small per request. Brokers apply the last two limits
// differently.
var fetchSizeVariants = []FetchSpec{{}, {PartitionMaxBytes: 1}, {MaxBytes: 1 << 20}}

// fetchMismatches fetches the expected range with several size limits and checks
// each response against the log. If it finds no mismatch, a correct consumer
// would return the expected records.
func (t *T) fetchMismatches(w ExpectedRecords) (faults []Mismatch) {
	for _, spec := range fetchSizeVariants {
		spec.Isolation = w.isolation
		faults = append(faults, t.fetchMismatchesWith(w, spec)...)
	}
	return faults
}

func (t *T) fetchMismatchesWith(w ExpectedRecords, spec FetchSpec) (faults []Mismatch) {
	var got []Delivered
	p := w.Log.Partition
	deadline := time.Now().Add(t.Scale(SettleTimeout))
	for from := w.Start; from < w.End; {
		a := t.Fetch(p, from, spec)
		switch {
		case a.ErrorCode != 0:
			t.Inconclusivef("reading %s at %d: %s", p, from, wire.ErrorName(a.ErrorCode))
		case a.ParseErr != nil:
			t.StopCorrupt(p, a)
		}
		faults = append(faults, AbortedTxnMismatches(a, w)...)
		records, err := VisibleRecords(a.FetchObservation)
		if err != nil {
			t.Inconclusivef("reading %s at %d: %v", p, from, err)
		}
		got = append(got, records...)
		if a.End() > from {
			from = a.End()
			deadline = time.Now().Add(t.Scale(SettleTimeout))
			continue
		}
		if t.NothingToFetch(p, from, w.End) {
			break
		}
		if t.Overdue(a.Sent, deadline) {
			return append(faults, Mismatch{from, fmt.Sprintf("no data is returned at offset %d, below end offset %d", from, w.End), MissingRecord, true})
		}
	}
	if d := w.Diff(got); d != nil {
		faults = append(faults, *d)
	}
	return faults
}

// VisibleRecords returns the records of a response after filtering by its
// aborted transactions.
func VisibleRecords(v *model.FetchObservation) ([]Delivered, error) {
	offsets, err := model.DeliveredOffsets(v.AbortedTxns, v.Batches, v.FetchOffset)
	if err != nil {
		return nil, err
	}
	return RecordsAt(v.Batches, offsets)
}

// AbortedTxnMismatches checks a response's aborted transactions against the log.
func AbortedTxnMismatches(a FetchResult, w ExpectedRecords) (faults []Mismatch) {
	if a.Isolation == model.ReadUncommitted {
		if len(a.AbortedTxns) > 0 {
			faults = append(faults, Mismatch{a.FetchOffset, "aborted transactions at read_uncommitted: " + model.FormatAbortedTxns(a.AbortedTxns), MissingRecord, false})
		}
		return faults
	}
	add := func(leadsTo MismatchKind, violations []model.Violation) {
		for _, b := range violations {
			if b.Severity == model.Failure {
				what := fmt.Sprintf("%s: expected %s, observed %s", a.DescribeRequest(), b.Expected, b.Observed)
				faults = append(faults, Mismatch{b.Offset, what, leadsTo, false})
			}
		}
	}
	add(ExtraRecord, model.CheckCompleteList(a.FetchObservation, w.Log))
	if !w.Log.Produced {
		add(MissingRecord, model.CheckCorrectList(a.FetchObservation, w.Log))
	}
	add(MissingRecord, model.CheckUniqueEntries(a.FetchObservation))
	return faults
}
