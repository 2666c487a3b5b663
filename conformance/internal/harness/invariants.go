package harness

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/trace"
)

// drawnAround is how many batches are drawn before and after the offending one.
const drawnAround = 12

// judge holds every answer of the trial against the invariants, and adds the
// evidence to what was found.
func (t *T) judge() {
	logs := map[model.Partition]*model.Log{}
	unread, cause := "", ""
	for _, p := range t.judgeable() {
		l, end := t.finalLog(p)
		if end == nil {
			logs[p] = l
		} else {
			unread, cause = cmp.Or(unread, end.Reason), cmp.Or(cause, end.Cause)
			t.Try(func() { t.begins(p, t.ListOffset(p, model.ReadUncommitted, EarliestTimestamp)) })
		}
		t.kept(p)
	}
	if !t.run.options.AssertionsOnly {
		if unsure := t.judgeViews(logs); unread == "" {
			unread = unsure
		}
	}
	t.illustrate(logs)
	if unread != "" && !t.run.options.AssertionsOnly {
		t.InconclusiveCausef(cmp.Or(cause, CauseStepFailed), "its answers could not be judged: %s", unread)
	}
}

// judgeable are the partitions that still exist.
func (t *T) judgeable() []model.Partition {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []model.Partition
	for _, p := range t.order {
		if !t.partitionStates[p].gone && t.partitionStates[p].leader >= 0 {
			out = append(out, p)
		}
	}
	return out
}

// finalLog reads a partition as it is at the end of the trial. If that does not
// work, only rules that need no log are applied.
func (t *T) finalLog(p model.Partition) (l *model.Log, end *Stop) {
	end = t.Try(func() {
		told := t.toldEnd(p)
		t.WaitUntil(t.Scale(PropagationTimeout), "the high watermark of "+p.String(), func() bool { return t.HighWatermark(p) >= told })
		l = t.ReadLog(p)
	})
	return l, end
}

// toldEnd is the highest end that an answer told of. The high watermark of a
// new leader may be lower for a moment.
func (t *T) toldEnd(p model.Partition) (end int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, v := range t.fetches {
		if v.Partition == p && v.ErrorCode == 0 {
			end = max(end, endTold(v))
		}
	}
	return end
}

func endTold(v *model.FetchObservation) int64 {
	if v.Isolation == model.ReadCommitted {
		return max(v.End(), v.HighWatermark, v.LastStableOffset)
	}
	return max(v.End(), v.HighWatermark)
}

// judgeViews returns what cannot be judged for not knowing who led, "" for
// nothing.
func (t *T) judgeViews(logs map[model.Partition]*model.Log) (unsure string) {
	t.mu.Lock()
	views := slices.Clone(t.fetches)
	t.mu.Unlock()
	views = inOrder(views)
	var history model.MonotonicityChecker
	for _, v := range views {
		if v.Throttled {
			continue
		}
		before := history.Previous(v)
		breaches, compared := history.Check(v)
		if len(breaches) > 0 && !t.SameLeaderEpoch(before, v) {
			unsure = unsureOf(v.Partition, breaches[0])
			breaches, compared = nil, false
		}
		if compared {
			t.count("U10")
		}
		for _, b := range breaches {
			t.reportViolation(v.Partition, b, nil, before, v)
		}
		if v.ErrorCode != 0 || v.Stripped {
			continue
		}
		for _, b := range t.rules(v, logs[v.Partition]) {
			t.reportViolation(v.Partition, b, nil, v)
		}
	}
	for p, l := range logs {
		if len(l.Transactions) > 0 {
			t.count("U9")
		}
		for _, b := range model.U9(l) {
			t.reportViolation(p, b, nil)
		}
		t.Try(func() {
			if why := t.judgeEnds(p); why != "" {
				unsure = why
			}
		})
	}
	return unsure
}

// judgeAlone applies the rules over single answers that need no log.
func (t *T) judgeAlone(v *model.FetchObservation) {
	if t.run.options.AssertionsOnly || v.Throttled || v.ErrorCode != 0 {
		return
	}
	for _, b := range t.rules(v, nil) {
		t.reportViolation(v.Partition, b, nil, v)
	}
}

// inOrder are views in the order in which they came: those who read on one
// connection side by side may have kept them in another.
func inOrder(views []*model.FetchObservation) []*model.FetchObservation {
	return slices.SortedStableFunc(slices.Values(views), func(a, b *model.FetchObservation) int { return a.Received.Compare(b.Received) })
}

// judgeEnds holds ListOffsets against Fetch, if the partition is quiet. It
// returns what cannot be judged for not knowing who led.
func (t *T) judgeEnds(p model.Partition) (unsure string) {
	before, quietBefore := t.idleState(p)
	ends := model.EndOffsets{LatestUncommitted: t.HighWatermark(p), LatestCommitted: t.ListOffset(p, model.ReadCommitted, LatestTimestamp)}
	a := t.Fetch(p, ends.LatestUncommitted, FetchSpec{Isolation: model.ReadCommitted, MaxWait: time.Millisecond})
	ends.HighWatermark, ends.LastStableOffset = a.HighWatermark, a.LastStableOffset
	if after, quiet := t.idleState(p); !quietBefore || !quiet || before != after || a.ErrorCode != 0 {
		return ""
	}
	breaches := model.U12(ends)
	if len(breaches) > 0 && !t.SameLeaderEpoch(a.FetchObservation, a.FetchObservation) {
		return unsureOf(p, breaches[0])
	}
	t.count("U12")
	for _, b := range breaches {
		t.reportViolation(p, b, &ends, a.FetchObservation)
	}
	return ""
}

// unsureOf says of a breach that another leader may be behind it.
func unsureOf(p model.Partition, b model.Violation) string {
	return fmt.Sprintf("%s: expected %s, observed %s, perhaps of another leader in between", p, b.Expected, b.Observed)
}

// rules applies the rules over single answers; only those that need no log, if
// the log was cleaned since or does not reach as far as the answer.
func (t *T) rules(v *model.FetchObservation, l *model.Log) []model.Violation {
	var out []model.Violation
	for _, rule := range model.Rules {
		if !rule.Applies(v) || rule.NeedsLog && (l == nil || t.cleaned || endTold(v) > l.End) {
			continue
		}
		out = append(out, rule.Check(v, l)...)
		t.count(rule.Name)
	}
	return out
}

func (t *T) count(invariant string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.result.InvariantChecks == nil {
		t.result.InvariantChecks = map[string]int{}
	}
	t.result.InvariantChecks[invariant]++
}

// reportViolation turns a breach into a finding. views are the answers that it rests on,
// the one that is wrong last; none: the log alone is.
func (t *T) reportViolation(p model.Partition, b model.Violation, ends *model.EndOffsets, views ...*model.FetchObservation) {
	outcome, bad := OutcomeOf(b.Severity)
	if !bad {
		t.NoteOnce(b.Invariant + ": " + b.Requirement + "; observed " + b.Observed)
		return
	}
	f := Finding{
		Invariant: b.Invariant, Requirement: b.Requirement, Consequence: b.Consequence, Outcome: outcome,
		Expected: b.Expected, Observed: b.Observed, Topic: p.Topic, Partition: p.Index, Offset: b.Offset,
		Ends: ends, Fetches: views,
	}
	if ends == nil && len(views) > 0 {
		f.Exchanges = t.decidedBefore(p, views)
	}
	t.report(f)
}

// decidedBefore are lines of what decided over a partition before answers came,
// and of the answers.
func (t *T) decidedBefore(p model.Partition, views []*model.FetchObservation) []string {
	t.mu.Lock()
	out := t.trace.WritesBefore(p, views[len(views)-1].Received)
	t.mu.Unlock()
	for _, v := range views {
		out = append(out, trace.FormatFetch(v))
	}
	return out
}

// NoteOnce records a fact that many answers may show.
func (t *T) NoteOnce(fact string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, known := range t.result.Notes {
		if strings.HasPrefix(known, fact[:min(len(fact), len(known))]) {
			return
		}
	}
	t.result.Notes = append(t.result.Notes, fact)
}

// illustrate draws the log around each finding, and keeps what it rests on.
func (t *T) illustrate(logs map[model.Partition]*model.Log) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range t.result.Findings {
		f := &t.result.Findings[i]
		p := model.Partition{Topic: f.Topic, Index: f.Partition}
		if l := logs[p]; l != nil {
			at := 0
			if f.Offset >= 0 {
				at = l.Search(f.Offset)
			}
			f.Log = l.FormatRange(at-drawnAround, at+drawnAround)
		}
	}
	t.result.keepLogs(logs)
}

// MarkCompacted disables the invariants that compare responses with the final log.
func (t *T) MarkCompacted() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cleaned = true
}

// AllowLateRequests disables the checks that rely on knowing which transactions are
// open, because a delayed request may end one. Call it before starting goroutines.
func (t *T) AllowLateRequests() { t.unpinned = true }
