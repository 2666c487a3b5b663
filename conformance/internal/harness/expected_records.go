package harness

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// ExpectedRecords is what a partition has to give a reader, by its log.
type ExpectedRecords struct {
	Log       *model.Log
	isolation int8
	Start     int64    // where the reader begins
	End       int64    // the bound of the isolation level, exclusive
	Records   []Record // in [start, end)
}

// ExpectedRecords reads the log of a partition and works out what it has to give, once
// the last stable offset is where the log has it. Nothing may be written to the
// partition until it was used.
func (t *T) ExpectedRecords(p model.Partition, isolation int8) ExpectedRecords {
	l := t.ReadLog(p)
	w := ExpectedRecords{Log: l, isolation: isolation, Start: l.Start, End: l.End}
	visible := l.DataOffsets
	if isolation == model.ReadCommitted {
		w.End, visible = l.LSO(), l.VisibleOffsets
		if !t.TryWaitLSO(p, w.End) {
			t.Inconclusivef("the last stable offset of %s does not get to %d, where its log has it", p, w.End)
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

// From is the part of the truth that a reader gets who begins at an offset.
func (w ExpectedRecords) From(offset int64) ExpectedRecords {
	at, _ := slices.BinarySearchFunc(w.Records, offset, func(d Record, o int64) int { return int(d.Offset - o) })
	w.Start, w.Records = offset, w.Records[at:]
	return w
}

// closed reports whether the log ends with a record that the reader gets: a
// reader that got it can get nothing more.
func (w ExpectedRecords) closed() bool {
	n := len(w.Records)
	return n > 0 && w.Records[n-1].Offset == w.Log.End-1
}

// LastOffset is the offset of the last record to get, below start if there is none.
func (w ExpectedRecords) LastOffset() int64 {
	if len(w.Records) == 0 {
		return w.Start - 1
	}
	return w.Records[len(w.Records)-1].Offset
}

// Assignment is what a reader has to be told to get the truth.
func (w ExpectedRecords) Assignment() Assignment {
	return Assignment{
		Topic: w.Log.Partition.Topic, Partition: w.Log.Partition.Index,
		Offset: w.Start, Committed: w.isolation == model.ReadCommitted,
	}
}

// Mismatch is a place where what was handed out, or was answered, is not the
// truth.
type Mismatch struct {
	Offset      int64
	Description string // as a clause
	Kind        MismatchKind
	Truncated   bool // it is where the records that were handed out end
}

// MismatchKind tells differences apart by what can have caused them.
type MismatchKind int8

const (
	ExtraRecord   MismatchKind = iota // or an answer that leads to that: aborted data without an entry
	MissingRecord                     // or an answer that leads to that: an entry for committed data
	OtherMismatch                     // something that can lead to anything
)

// Diff compares what was handed out with the truth; nil if they are equal.
func (w ExpectedRecords) Diff(got []Record) *Mismatch {
	for i, d := range got {
		switch {
		case i > 0 && d.Offset <= got[i-1].Offset:
			return &Mismatch{d.Offset, fmt.Sprintf("offset %d comes after offset %d", d.Offset, got[i-1].Offset), OtherMismatch, false}
		case i == len(w.Records) || d.Offset < w.Records[i].Offset:
			return &Mismatch{d.Offset, fmt.Sprintf("offset %d, %s, is handed out", d.Offset, w.DescribeOffset(d.Offset)), ExtraRecord, false}
		case d.Offset > w.Records[i].Offset:
			return w.missing(w.Records[i].Offset, false)
		case !EqualNullable(d.Key, w.Records[i].Key) || !EqualNullable(d.Value, w.Records[i].Value):
			return &Mismatch{d.Offset, fmt.Sprintf("offset %d has another key or value", d.Offset), OtherMismatch, false}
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

// DescribeOffset what the log says of an offset.
func (w ExpectedRecords) DescribeOffset(offset int64) string {
	at := w.Log.Search(offset)
	switch {
	case offset < w.Start:
		return "before the offset asked for"
	case at == len(w.Log.Batches) || w.Log.Batches[at].Base > offset:
		return "where the log has nothing"
	case offset >= w.End:
		return fmt.Sprintf("%s and at or above the bound %d", w.Log.Outcome(at), w.End)
	}
	return w.Log.Outcome(at).String()
}

// EqualNullable compares bytes; nothing is not the same as no bytes.
func EqualNullable(a, b []byte) bool { return (a == nil) == (b == nil) && bytes.Equal(a, b) }

// RecordsAt are the records at some offsets, ascending.
func RecordsAt(batches []model.Batch, offsets []int64) ([]Record, error) {
	out := make([]Record, 0, len(offsets))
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
				out = append(out, Record{Offset: r.Offset, Key: r.Key, Value: r.Value})
				offsets = offsets[1:]
			}
		}
	}
	return out, nil
}

// answerShapes are the limits with which answers are looked at that some reader
// may have got: large ones, small ones, and ones that the limit of the whole
// request cuts, which is another rule in a broker than that of the partition.
var answerShapes = []FetchSpec{{}, {PartitionMaxBytes: 1}, {MaxBytes: 1 << 20}}

// wrongAnswers looks for faults in the cluster: it fetches what the truth spans,
// in answers of several shapes, and holds each against the log. None: a reader
// that believes the answers gets the truth.
func (t *T) wrongAnswers(w ExpectedRecords) (faults []Mismatch) {
	for _, spec := range answerShapes {
		spec.Isolation = w.isolation
		faults = append(faults, t.wrongAnswersBy(w, spec)...)
	}
	return faults
}

func (t *T) wrongAnswersBy(w ExpectedRecords, spec FetchSpec) (faults []Mismatch) {
	var got []Record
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
			from, deadline = a.End(), time.Now().Add(t.Scale(SettleTimeout))
		} else if time.Now().After(deadline) {
			return append(faults, Mismatch{from, fmt.Sprintf("nothing comes at offset %d, below the bound %d", from, w.End), MissingRecord, true})
		}
	}
	if d := w.Diff(got); d != nil {
		faults = append(faults, *d)
	}
	return faults
}

// VisibleRecords are the records that a reader gets of an answer whose list it
// believes.
func VisibleRecords(v *model.FetchObservation) ([]Record, error) {
	offsets, err := model.DeliveredOffsets(v.AbortedTxns, v.Batches, v.FetchOffset)
	if err != nil {
		return nil, err
	}
	return RecordsAt(v.Batches, offsets)
}

// AbortedTxnMismatches holds the list of one answer against the log.
func AbortedTxnMismatches(a FetchResult, w ExpectedRecords) (faults []Mismatch) {
	if a.Isolation == model.ReadUncommitted {
		if len(a.AbortedTxns) > 0 {
			faults = append(faults, Mismatch{a.FetchOffset, "a list at read_uncommitted: " + model.FormatAbortedTxns(a.AbortedTxns), MissingRecord, false})
		}
		return faults
	}
	add := func(leadsTo MismatchKind, breaches []model.Violation) {
		for _, b := range breaches {
			if b.Severity == model.Failure {
				what := fmt.Sprintf("%s: expected %s, observed %s", a.DescribeRequest(), b.Expected, b.Observed)
				faults = append(faults, Mismatch{b.Offset, what, leadsTo, false})
			}
		}
	}
	add(ExtraRecord, model.U3(a.FetchObservation, w.Log))
	add(MissingRecord, model.U4(a.FetchObservation, w.Log))
	add(MissingRecord, model.U5(a.FetchObservation))
	return faults
}
