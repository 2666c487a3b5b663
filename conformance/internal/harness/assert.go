package harness

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// Expect reports a finding of the scenario's class unless ok, and returns ok. It
// does not stop the scenario. offset is the offending offset, or -1.
func (t *T) Expect(ok bool, p model.Partition, offset int64, expected, observed string) bool {
	return t.ExpectAs(t.Case.Class, ok, p, offset, expected, observed)
}

// ExpectAs is like Expect with an explicit class.
func (t *T) ExpectAs(class Class, ok bool, p model.Partition, offset int64, expected, observed string) bool {
	if !ok {
		t.ReportAs(class, p, offset, expected, observed)
	}
	return ok
}

// SafetyClass returns the class for assertions on delivered records and
// transaction outcomes. These are Must even in a Live scenario.
func (t *T) SafetyClass() Class {
	if t.Case.Class == Live {
		return Must
	}
	return t.Case.Class
}

// ExpectSafe is like ExpectAs for safety violations, which no delay can explain:
// a lost acknowledged record, or a delivered record that must stay hidden.
func (t *T) ExpectSafe(class Class, ok bool, p model.Partition, offset int64, expected, observed string) bool {
	if !ok {
		t.ReportUnsafe(class, t.finding(p, offset, expected, observed))
	}
	return ok
}

// ReportUnsafe is like ReportFinding for a safety violation.
func (t *T) ReportUnsafe(class Class, f Finding) {
	f.safetyViolation = true
	t.ReportFinding(class, f)
}

// ExpectOffset is like ExpectAs for an offset that the broker only reports, such as the result of
// ListOffsets. A wrong one misleads about lag, whatever the scenario's own harm.
func (t *T) ExpectOffset(class Class, ok bool, p model.Partition, offset int64, expected, observed string) bool {
	if !ok {
		f := t.finding(p, offset, expected, observed)
		f.Harm = HarmOther
		f.Consequence = "end offsets and lag may be wrong, and a consumer that reads to the end may wait forever or stop early"
		t.ReportFinding(class, f)
	}
	return ok
}

// ExpectTxnEnd asserts a transaction outcome. It acts as ExpectSafe unless the
// transaction is still open, in which case the marker may just be late.
func (t *T) ExpectTxnEnd(class Class, open, ok bool, p model.Partition, offset int64, expected, observed string) bool {
	if open {
		return t.ExpectAs(class, ok, p, offset, expected, observed)
	}
	return t.ExpectSafe(class, ok, p, offset, expected, observed)
}

// ReportAs reports a finding of the given class.
func (t *T) ReportAs(class Class, p model.Partition, offset int64, expected, observed string) {
	t.ReportFinding(class, t.finding(p, offset, expected, observed))
}

// finding returns a finding for the scenario's requirement.
func (t *T) finding(p model.Partition, offset int64, expected, observed string) Finding {
	return Finding{
		Requirement: t.Case.Requirement, Consequence: t.Case.PossibleConsequence(),
		Topic: p.Topic, Partition: p.Index, Offset: offset,
		Expected: expected, Observed: observed,
	}
}

// ReportFinding reports a failed assertion as a failure, warning or note,
// depending on class.
func (t *T) ReportFinding(class Class, f Finding) {
	late := t.isLate()
	f.fromAssertion = true
	f.late = class == Live || late && f.explainedByDelay
	f.afterTimeout = late && !f.late && !f.safetyViolation
	f.Harm = cmp.Or(f.Harm, t.harmOf(class, f))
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

// DescribeRequest formats the Fetch request for use in a finding.
func (a FetchResult) DescribeRequest() string {
	return fmt.Sprintf("fetch(isolation %d, offset %d)", a.Isolation, a.FetchOffset)
}

// WantLSO asserts the LSO of a Fetch response, in the sense of [T.SameOffset].
func (t *T) WantLSO(a FetchResult, want int64) bool {
	a = t.WithEndOffsets(a)
	if t.SameOffset(a.Partition, a.LastStableOffset, want) {
		return true
	}
	f := t.finding(a.Partition, a.LastStableOffset,
		fmt.Sprintf("%s: LSO %d", a.DescribeRequest(), want), fmt.Sprintf("LSO %d", a.LastStableOffset))
	if a.LastStableOffset < want {
		f.explainedByDelay = true
		f.Harm = HarmStall
	}
	t.ReportFinding(t.Case.Class, f)
	return false
}

// WantHighWatermark asserts the high watermark of a Fetch response.
func (t *T) WantHighWatermark(a FetchResult, want int64) {
	a = t.WithEndOffsets(a)
	t.ExpectOffset(t.Case.Class, a.HighWatermark == want || t.OnlyDuplicateMarkers(a.Partition, want, a.HighWatermark), a.Partition, a.HighWatermark,
		fmt.Sprintf("%s: HW %d", a.DescribeRequest(), want), fmt.Sprintf("HW %d", a.HighWatermark))
}

// WantLogStartOffset asserts the log start offset of a Fetch response, if it has one. U1 warns if
// it has none.
func (t *T) WantLogStartOffset(a FetchResult, want int64) {
	t.ExpectOffset(t.Case.Class, a.LogStartOffset == want || a.LogStartOffset == -1, a.Partition, a.LogStartOffset,
		fmt.Sprintf("%s in v%d: log start %d", a.DescribeRequest(), a.Version, want), fmt.Sprintf("log start %d", a.LogStartOffset))
}

// WantNoError asserts that a Fetch response has no error code.
func (t *T) WantNoError(a FetchResult) bool {
	return t.Expect(a.ErrorCode == 0, a.Partition, a.FetchOffset, a.DescribeRequest()+": no error", wire.ErrorName(a.ErrorCode))
}

// WantBatchesUpTo asserts that the batches end at want, exclusive. Pass the
// fetch offset to expect none. If the response ends earlier, it keeps fetching,
// because brokers may return less data and storage may be slow.
func (t *T) WantBatchesUpTo(a FetchResult, want int64) {
	end := a.End()
	spec := FetchSpec{Isolation: a.Isolation}
	deadline := time.Now().Add(t.Scale(SettleTimeout))
	for a.ErrorCode == 0 && end < want {
		more := t.Fetch(a.Partition, end, spec)
		if more.ErrorCode != 0 {
			break
		}
		if more.End() > end {
			end = more.End()
			deadline = time.Now().Add(t.Scale(SettleTimeout))
			continue
		}
		if t.SameOffset(a.Partition, end, want) {
			return
		}
		if t.Overdue(more.Sent, deadline) {
			break
		}
		spec.MaxWait = LongMaxWait
	}
	t.Expect(end == want, a.Partition, end,
		fmt.Sprintf("%s: batches up to %d, exclusive", a.DescribeRequest(), want), fmt.Sprintf("batches up to %d", end))
}

// WantAbortedTxns asserts that a response lists exactly these aborted
// transactions, in any order. A transaction with no data in the response may be
// missing, because brokers may trim the list or return less data.
func (t *T) WantAbortedTxns(a FetchResult, want ...model.AbortedTxn) bool {
	listed := a.AbortedTxns
	if slices.ContainsFunc(listed, func(e model.AbortedTxn) bool { return !slices.Contains(want, e) }) {
		listed = t.knownLog(a.Partition).NormalizeAborts(a.FetchObservation)
	}
	left := slices.Clone(want)
	ok := true
	for _, e := range listed {
		i := slices.Index(left, e)
		if ok = ok && i >= 0; ok {
			left = slices.Delete(left, i, i+1)
		}
	}
	ok = ok && !slices.ContainsFunc(left, a.HasDataOf)
	want = slices.SortedFunc(slices.Values(want), compareAbortedTxns)
	return t.ExpectAs(t.SafetyClass(), ok, a.Partition, a.FetchOffset,
		a.DescribeRequest()+": aborted "+model.FormatAbortedTxns(want), "aborted "+model.FormatAbortedTxns(a.AbortedTxns))
}

// HasDataOf reports whether the response contains data of the aborted
// transaction e.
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

func compareAbortedTxns(a, b model.AbortedTxn) int {
	return cmp.Or(cmp.Compare(a.ProducerID, b.ProducerID), cmp.Compare(a.FirstOffset, b.FirstOffset))
}

// WantOffsets asserts that the delivered offsets equal want.
func (t *T) WantOffsets(p model.Partition, what string, got, want []int64) {
	t.WantOffsetsAs(t.SafetyClass(), p, what, got, want)
}

// WantOffsetsAs is like WantOffsets with an explicit class.
func (t *T) WantOffsetsAs(class Class, p model.Partition, what string, got, want []int64) {
	if slices.Equal(got, want) {
		return
	}
	extra, lost := model.Difference(got, want)
	f := t.finding(p, -1, what+": offsets "+model.FormatOffsets(want), "offsets "+model.FormatOffsets(got))
	f.Harm = HarmRecords
	switch {
	case len(extra) > 0:
		f.Offset = extra[0]
		f.safetyViolation = true
	case len(lost) > 0:
		f.Offset = lost[0]
		f.explainedByDelay = len(got) < len(want) && slices.Equal(got, want[:len(got)]) // the LSO may be lagging
	default: // out of order
		f.safetyViolation = true
	}
	if f.explainedByDelay && t.isLate() {
		f.Harm = HarmStall
	}
	t.ReportFinding(class, f)
}

// WantDelivered asserts the offsets that a read_committed consumer starting at
// from would deliver.
func (t *T) WantDelivered(p model.Partition, from int64, want ...int64) {
	t.WantOffsets(p, fmt.Sprintf("delivered at read_committed from offset %d", from), t.DeliveredOffsets(p, from), want)
}

// WantCommitted asserts that the LSO reaches the value derived from the log, and
// that a read_committed consumer starting at from would deliver exactly the
// committed records. It returns the log.
func (t *T) WantCommitted(p model.Partition, from int64) *model.Log {
	l := t.ReadLog(p)
	if !t.WaitLSOCondition(SettleTimeout, p, func() bool { return t.LSOReaches(p, l.LSO()) }) {
		t.ReportAs(t.LivenessClass(), p, l.LSO(), fmt.Sprintf("LSO %d (derived from the log) within %v", l.LSO(), t.Scale(SettleTimeout)), fmt.Sprintf("LSO %d", t.LSO(p)))
	}
	got := t.DeliveredOffsets(p, from)
	want, err := l.VisibleOffsets(from, l.LSO())
	if err != nil {
		t.Inconclusivef("reading the log of %s: %v", p, err)
	}
	t.WantOffsets(p, fmt.Sprintf("delivered at read_committed from offset %d, according to the log", from), got, want)
	return l
}

// OffsetRange returns the offsets in [from, to).
func OffsetRange(from, to int64) []int64 {
	var out []int64
	for ; from < to; from++ {
		out = append(out, from)
	}
	return out
}

// LivenessClass returns the class for findings caused by a timeout.
func (t *T) LivenessClass() Class {
	if t.Case.Class.Required() {
		return Live
	}
	return Should
}

// WantTxnOutcomes asserts the outcomes of a producer's transactions in a
// partition, and that no marker contradicts them. Duplicate markers are legal
// because coordinators retry unacknowledged WriteTxnMarkers requests.
func (t *T) WantTxnOutcomes(p model.Partition, id int64, want ...model.TxnOutcome) {
	l := t.ReadLog(p)
	got := []model.TxnOutcome{}
	for _, r := range l.Transactions {
		if r.ProducerID == id {
			got = append(got, r.Outcome)
		}
	}
	t.Precondition(len(got) == len(want), "the log of %s is %s", p, l)
	t.Expect(fmt.Sprint(got) == fmt.Sprint(want), p, -1, fmt.Sprintf("transaction outcomes %v", want), fmt.Sprint(got))
	var last model.Kind
	for _, i := range l.Markers(id) {
		b := &l.Batches[i]
		if l.Transaction(i) == nil {
			t.Expect(b.Kind == last, p, b.Base, fmt.Sprintf("no conflicting marker after the %s", last), b.Kind.String())
			t.NoteOnce("a partition has a duplicate marker")
		}
		last = b.Kind
	}
}
