package harness

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// Expect holds an assertion of the scenario; a miss weighs as its class says.
// offset is the offending one, -1 for none. The script goes on.
func (t *T) Expect(ok bool, p model.Partition, offset int64, expected, observed string) bool {
	return t.ExpectAs(t.Case.Class, ok, p, offset, expected, observed)
}

// ExpectAs is expect for a part of the scenario that weighs less, or more.
func (t *T) ExpectAs(class Class, ok bool, p model.Partition, offset int64, expected, observed string) bool {
	if !ok {
		t.ReportAs(class, p, offset, expected, observed)
	}
	return ok
}

// SafetyClass is the class of what readers get, and of how transactions ended: where
// a scenario is about the time that something takes, that has to be right at
// once all the same.
func (t *T) SafetyClass() Class {
	if t.Case.Class == Live {
		return Must
	}
	return t.Case.Class
}

// ExpectSafe is ExpectAs for what nothing that comes late explains: that an
// acknowledged record is there, and that nothing is given out that must not be.
func (t *T) ExpectSafe(class Class, ok bool, p model.Partition, offset int64, expected, observed string) bool {
	if !ok {
		f := t.finding(p, offset, expected, observed)
		f.SafetyViolation = true
		t.ReportFinding(class, f)
	}
	return ok
}

// ExpectTxnEnd is ExpectSafe for how transactions ended; a marker that is not there
// may come late.
func (t *T) ExpectTxnEnd(class Class, open, ok bool, p model.Partition, offset int64, expected, observed string) bool {
	if open {
		return t.ExpectAs(class, ok, p, offset, expected, observed)
	}
	return t.ExpectSafe(class, ok, p, offset, expected, observed)
}

// reportShort is ReportAs for what is less than there has to be, and no other:
// after a bound was over, that alone explains it.
func (t *T) reportShort(class Class, p model.Partition, offset int64, expected, observed string) {
	f := t.finding(p, offset, expected, observed)
	f.short = true
	t.ReportFinding(class, f)
}

func (t *T) ReportAs(class Class, p model.Partition, offset int64, expected, observed string) {
	t.ReportFinding(class, t.finding(p, offset, expected, observed))
}

// finding is one about what the scenario requires.
func (t *T) finding(p model.Partition, offset int64, expected, observed string) Finding {
	return Finding{
		Requirement: t.Case.Requirement, Consequence: t.Case.Consequence,
		Topic: p.Topic, Partition: p.Index, Offset: offset,
		Expected: expected, Observed: observed,
	}
}

// ReportFinding reports what an assertion of the scenario missed. It weighs as a class
// says.
func (t *T) ReportFinding(class Class, f Finding) {
	late := t.isLate()
	f.own, f.late = true, class == Live || late && f.short
	f.doubtful = late && !f.late && !f.SafetyViolation
	switch class {
	case Must, Live:
		f.Outcome = Fail
	case Should:
		f.Outcome = Warn
	default:
		t.Notef("%s/%d: expected %s, observed %s", f.Topic, f.Partition, f.Expected, f.Observed)
		return
	}
	t.report(f)
}

// DescribeRequest names a Fetch in a line of evidence.
func (a FetchResult) DescribeRequest() string {
	return fmt.Sprintf("fetch(isolation %d, offset %d)", a.Isolation, a.FetchOffset)
}

// WantLSO asserts the last stable offset of an answer.
func (t *T) WantLSO(a FetchResult, want int64) bool {
	if a.LastStableOffset == want {
		return true
	}
	report := t.ReportAs
	if a.LastStableOffset < want {
		report = t.reportShort
	}
	report(t.Case.Class, a.Partition, a.LastStableOffset,
		fmt.Sprintf("%s: LSO %d", a.DescribeRequest(), want), fmt.Sprintf("LSO %d", a.LastStableOffset))
	return false
}

// WantHighWatermark asserts the high watermark of an answer.
func (t *T) WantHighWatermark(a FetchResult, want int64) {
	t.Expect(a.HighWatermark == want || t.OnlyDuplicateMarkers(a.Partition, want, a.HighWatermark), a.Partition, a.HighWatermark,
		fmt.Sprintf("%s: HW %d", a.DescribeRequest(), want), fmt.Sprintf("HW %d", a.HighWatermark))
}

// WantNoError asserts that an answer has no error.
func (t *T) WantNoError(a FetchResult) bool {
	return t.Expect(a.ErrorCode == 0, a.Partition, a.FetchOffset, a.DescribeRequest()+": no error", wire.ErrorName(a.ErrorCode))
}

// WantBatchesUpTo asserts how far an answer's batches reach: want is one past the last
// offset; the fetch offset stands for none. An answer that does not get as far is
// continued by others: brokers end it where they like, and storage may need
// longer than a short wait.
func (t *T) WantBatchesUpTo(a FetchResult, want int64) {
	end, spec := a.End(), FetchSpec{Isolation: a.Isolation}
	for deadline := time.Now().Add(t.Scale(SettleTimeout)); a.ErrorCode == 0 && end < want && time.Now().Before(deadline); {
		more := t.Fetch(a.Partition, end, spec)
		if more.ErrorCode != 0 {
			break
		}
		if more.End() <= end {
			spec.MaxWait = LongMaxWait
		}
		end = more.End()
	}
	t.Expect(end == want, a.Partition, end,
		fmt.Sprintf("%s: batches up to %d, exclusive", a.DescribeRequest(), want), fmt.Sprintf("batches up to %d", end))
}

// WantAbortedTxns asserts that the list of an answer holds these entries and no
// others, each once, in any order. One that stands for no data of the answer may
// be missing: brokers trim the list, and answers end where they like.
func (t *T) WantAbortedTxns(a FetchResult, want ...model.AbortedTxn) bool {
	left := slices.Clone(want)
	ok := true
	for _, e := range a.AbortedTxns {
		i := slices.Index(left, e)
		if ok = ok && i >= 0; ok {
			left = slices.Delete(left, i, i+1)
		}
	}
	ok = ok && !slices.ContainsFunc(left, a.HasDataOf)
	want = slices.SortedFunc(slices.Values(want), compareEntries)
	return t.ExpectAs(t.SafetyClass(), ok, a.Partition, a.FetchOffset,
		a.DescribeRequest()+": aborted "+model.FormatAbortedTxns(want), "aborted "+model.FormatAbortedTxns(a.AbortedTxns))
}

// HasDataOf reports whether the answer holds data that the entry is in force for.
func (a FetchResult) HasDataOf(e model.AbortedTxn) bool {
	for i := range a.Batches {
		b := &a.Batches[i]
		switch {
		case b.ProducerID != e.ProducerID || b.Last < e.FirstOffset:
		case b.Kind == model.AbortMarker:
			return false
		case b.Transactional() && !b.Control():
			return true
		}
	}
	return false
}

func compareEntries(a, b model.AbortedTxn) int {
	return cmp.Or(cmp.Compare(a.ProducerID, b.ProducerID), cmp.Compare(a.FirstOffset, b.FirstOffset))
}

// WantOffsets asserts offsets that were delivered.
func (t *T) WantOffsets(p model.Partition, what string, got, want []int64) {
	t.WantOffsetsAs(t.SafetyClass(), p, what, got, want)
}

// WantOffsetsAs is WantOffsets with a weight of its own.
func (t *T) WantOffsetsAs(class Class, p model.Partition, what string, got, want []int64) {
	if slices.Equal(got, want) {
		return
	}
	extra, lost := model.Difference(got, want)
	expected, observed := what+": offsets "+model.FormatOffsets(want), "offsets "+model.FormatOffsets(got)
	switch {
	case len(extra) > 0:
		t.ExpectSafe(class, false, p, extra[0], expected, observed)
	case len(got) < len(want) && slices.Equal(got, want[:len(got)]): // as far as the last stable offset is
		t.reportShort(class, p, lost[0], expected, observed)
	case len(lost) > 0:
		t.ReportAs(class, p, lost[0], expected, observed)
	default: // in another order
		t.ExpectSafe(class, false, p, -1, expected, observed)
	}
}

// WantDelivered asserts what a client that follows the lists gets at
// read_committed from an offset on.
func (t *T) WantDelivered(p model.Partition, from int64, want ...int64) {
	t.WantOffsets(p, fmt.Sprintf("delivered at read_committed from %d on", from), t.DeliveredOffsets(p, from), want)
}

// WantCommitted asserts that a client that follows the lists gets from an
// offset on what the log says is committed, and returns the log. It asserts that
// the last stable offset comes to where the log says.
func (t *T) WantCommitted(p model.Partition, from int64) *model.Log {
	l := t.ReadLog(p)
	if !t.WaitLSOCondition(SettleTimeout, p, func() bool { return t.LSO(p) >= l.LSO() }) {
		t.ReportAs(t.LivenessClass(), p, l.LSO(), fmt.Sprintf("LSO %d, as the log says, within %v", l.LSO(), t.Scale(SettleTimeout)), fmt.Sprintf("LSO %d", t.LSO(p)))
	}
	got := t.DeliveredOffsets(p, from)
	want, err := l.VisibleOffsets(from, l.LSO())
	if err != nil {
		t.Inconclusivef("reading the log of %s: %v", p, err)
	}
	t.WantOffsets(p, fmt.Sprintf("delivered at read_committed from %d on, as the log says", from), got, want)
	return l
}

// OffsetRange are the offsets in [from, to).
func OffsetRange(from, to int64) []int64 {
	var out []int64
	for ; from < to; from++ {
		out = append(out, from)
	}
	return out
}

// LivenessClass is how much it weighs that something does not come in time.
func (t *T) LivenessClass() Class {
	if t.Case.Class.Required() {
		return Live
	}
	return Should
}

// WantTxnOutcomes asserts how the transactions of a producer ended in a partition, and
// that no marker says otherwise. A marker that repeats the one before is legal:
// coordinators write again what they had no answer to.
func (t *T) WantTxnOutcomes(p model.Partition, id int64, want ...model.TxnOutcome) {
	l := t.ReadLog(p)
	got := []model.TxnOutcome{}
	for _, r := range l.Transactions {
		if r.ProducerID == id {
			got = append(got, r.Outcome)
		}
	}
	t.Precondition(len(got) == len(want), "the log of %s is %s", p, l)
	t.Expect(fmt.Sprint(got) == fmt.Sprint(want), p, -1, fmt.Sprintf("transactions that ended as %v", want), fmt.Sprint(got))
	var last model.Kind
	for _, i := range l.Markers(id) {
		b := &l.Batches[i]
		if l.Transaction(i) == nil {
			t.Expect(b.Kind == last, p, b.Base, fmt.Sprintf("no other marker after a %s", last), b.Kind.String())
			t.NoteOnce("a marker came twice in one partition")
		}
		last = b.Kind
	}
}
