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

// excerptBatches is the number of batches shown before and after the offending
// batch.
const excerptBatches = 12

// checkInvariants checks every Fetch response against the invariants and attaches evidence
// to the findings.
func (t *T) checkInvariants() {
	logs := map[model.Partition]*model.Log{}
	unchecked, cause := "", ""
	for _, p := range t.livePartitions() {
		l, end := t.finalLog(p)
		if end == nil {
			logs[p] = l
		} else {
			unchecked = cmp.Or(unchecked, end.Reason)
			cause = cmp.Or(cause, end.Cause)
			t.Try(func() { t.setLogStart(p, t.ListOffset(p, model.ReadUncommitted, EarliestTimestamp)) })
		}
		t.checkRetention(p)
		if reachable := end == nil || end.Cause == CauseStepFailed; reachable && !t.markerless && !t.markerMissing {
			t.markerMissing = t.lacksMarker(p, l)
		}
	}
	if !t.run.options.AssertionsOnly {
		if unconfirmed := t.checkFetches(logs); unchecked == "" {
			unchecked = unconfirmed
		}
	}
	t.attachLogs(logs)
	if unchecked != "" && !t.run.options.AssertionsOnly {
		t.InconclusiveCausef(cmp.Or(cause, CauseStepFailed), "could not check the invariants: %s", unchecked)
	}
}

// livePartitions returns the partitions that still exist.
func (t *T) livePartitions() []model.Partition {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []model.Partition
	for _, p := range t.order {
		if !t.partitionStates[p].topicDeleted && t.partitionStates[p].leader >= 0 {
			out = append(out, p)
		}
	}
	return out
}

// finalLog reads a partition at the end of the scenario. If the read fails, only
// the rules that need no log are applied.
func (t *T) finalLog(p model.Partition) (l *model.Log, end *Stop) {
	end = t.Try(func() {
		knownEnd := t.maxReportedEnd(p)
		t.WaitUntil(t.Scale(PropagationTimeout), "the high watermark of "+p.String(), func() bool { return t.HighWatermark(p) >= knownEnd })
		l = t.ReadLog(p)
	})
	return l, end
}

// maxReportedEnd returns the highest end offset in any Fetch response. A new leader's
// high watermark may briefly be lower.
func (t *T) maxReportedEnd(p model.Partition) (end int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, v := range t.fetches {
		if v.Partition == p && v.ErrorCode == 0 {
			end = max(end, reportedEnd(v))
		}
	}
	return end
}

func reportedEnd(v *model.FetchObservation) int64 {
	if v.Isolation == model.ReadCommitted {
		return max(v.End(), v.HighWatermark, v.LastStableOffset)
	}
	return max(v.End(), v.HighWatermark)
}

// checkFetches checks the recorded Fetch responses. If an undetected leader change
// could explain a violation, it returns a description instead of reporting it.
func (t *T) checkFetches(logs map[model.Partition]*model.Log) (unconfirmed string) {
	t.mu.Lock()
	fetches := slices.Clone(t.fetches)
	t.mu.Unlock()
	fetches = sortByReceived(fetches)
	var history model.MonotonicityChecker
	for _, v := range fetches {
		if v.Throttled {
			continue
		}
		before := history.Previous(v)
		violations, compared := history.Check(v)
		if len(violations) > 0 && !t.SameLeaderEpoch(before, v) {
			unconfirmed = describeUnconfirmed(v.Partition, violations[0])
			violations = nil
			compared = false
		}
		if compared {
			t.countCheck(model.RuleMonotonicBounds)
		}
		for _, b := range violations {
			t.reportViolation(v.Partition, b, nil, before, v)
		}
		if v.ErrorCode != 0 || v.Stripped {
			continue
		}
		for _, b := range t.applyRules(v, logs[v.Partition]) {
			t.reportViolation(v.Partition, b, nil, v)
		}
	}
	for p, l := range logs {
		if len(l.Transactions) > 0 && !l.Produced {
			t.countCheck(model.RuleMarkerEpoch)
		}
		for _, b := range model.CheckMarkerEpoch(l) {
			t.reportViolation(p, b, nil)
		}
		t.Try(func() {
			if why := t.checkEndOffsets(p); why != "" {
				unconfirmed = why
			}
		})
	}
	return unconfirmed
}

// checkWithoutLog applies the single-response rules that need no log.
func (t *T) checkWithoutLog(v *model.FetchObservation) {
	if t.run.options.AssertionsOnly || v.Throttled || v.ErrorCode != 0 {
		return
	}
	for _, b := range t.applyRules(v, nil) {
		t.reportViolation(v.Partition, b, nil, v)
	}
}

// sortByReceived sorts fetches by receive time. Goroutines that share a connection may
// record them out of order.
func sortByReceived(fetches []*model.FetchObservation) []*model.FetchObservation {
	return slices.SortedStableFunc(slices.Values(fetches), func(a, b *model.FetchObservation) int { return a.Received.Compare(b.Received) })
}

// checkEndOffsets compares the end offsets from ListOffsets and Fetch if the partition
// is idle. If an undetected leader change could explain a mismatch, it returns a
// description instead of reporting it.
func (t *T) checkEndOffsets(p model.Partition) (unconfirmed string) {
	before, idleBefore := t.idleState(p)
	ends := model.EndOffsets{LatestUncommitted: t.HighWatermark(p), LatestCommitted: t.ListOffset(p, model.ReadCommitted, LatestTimestamp)}
	a := t.Fetch(p, ends.LatestUncommitted, FetchSpec{Isolation: model.ReadCommitted, MaxWait: time.Millisecond})
	a = t.WithEndOffsets(a)
	ends.HighWatermark = a.HighWatermark
	ends.LastStableOffset = a.LastStableOffset
	if after, idle := t.idleState(p); !idleBefore || !idle || before != after || a.ErrorCode != 0 {
		return ""
	}
	violations := model.CheckConsistentEndOffsets(ends)
	if len(violations) > 0 && !t.SameLeaderEpoch(a.FetchObservation, a.FetchObservation) {
		return describeUnconfirmed(p, violations[0])
	}
	t.countCheck(model.RuleConsistentEndOffsets)
	for _, b := range violations {
		t.reportViolation(p, b, &ends, a.FetchObservation)
	}
	return ""
}

// describeUnconfirmed describes a violation that a leader change could explain.
func describeUnconfirmed(p model.Partition, b model.Violation) string {
	return fmt.Sprintf("%s: expected %s, observed %s, but the leader may have changed", p, b.Expected, b.Observed)
}

// applyRules applies the single-response rules. It skips those that need the log if
// the log is missing, is compacted or ends before the response does.
func (t *T) applyRules(v *model.FetchObservation, l *model.Log) []model.Violation {
	var out []model.Violation
	for _, rule := range model.Rules {
		if !rule.Applies(v) || rule.NeedsLog && !t.logCovers(v, l) {
			continue
		}
		if rule.NeedsLog && l.Produced && rule.Name != model.RuleJavaClientResult {
			continue // only the delivered records can be checked without markers
		}
		out = append(out, rule.Check(v, l)...)
		t.countCheck(rule.Name)
	}
	return out
}

func (t *T) countCheck(invariant string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.result.Judged == nil {
		t.result.Judged = map[string]int{}
	}
	t.result.Judged[invariant]++
}

func (t *T) logCovers(v *model.FetchObservation, l *model.Log) bool {
	return l != nil && !t.compacted && reportedEnd(v) <= l.End
}

// reportViolation reports a violation as a finding. fetches are the evidence,
// with the offending response last; there are none if the log itself is invalid.
func (t *T) reportViolation(p model.Partition, b model.Violation, ends *model.EndOffsets, fetches ...*model.FetchObservation) {
	outcome, bad := OutcomeOf(b.Severity)
	tolerated := t.unorderedAllowed && b.Invariant == model.RuleUniqueEntries && outcome == Warn
	if !bad || tolerated {
		t.NoteOnce(b.Invariant + ": " + b.Requirement + "; observed " + b.Observed)
		return
	}
	f := Finding{
		Invariant: b.Invariant, Requirement: b.Requirement, Consequence: b.Consequence, Outcome: outcome,
		Harm:     harmOfInvariant(b.Invariant, outcome),
		Expected: b.Expected, Observed: b.Observed, Topic: p.Topic, Partition: p.Index, Offset: b.Offset,
		fetches: fetches,
	}
	if ends != nil {
		f.Ends = &ListedEnds{Uncommitted: ends.LatestUncommitted, Committed: ends.LatestCommitted}
	} else if len(fetches) > 0 {
		f.Exchanges = t.traceEvidence(p, fetches)
	}
	t.report(f)
}

// traceEvidence returns trace lines for the writes to a partition that preceded
// the fetches, then for the fetches.
func (t *T) traceEvidence(p model.Partition, fetches []*model.FetchObservation) []string {
	t.mu.Lock()
	out := t.trace.WritesBefore(p, fetches[len(fetches)-1].Received)
	t.mu.Unlock()
	for _, v := range fetches {
		out = append(out, trace.FormatFetch(v))
	}
	return out
}

// NoteOnce adds a note to the result unless it repeats an earlier one.
func (t *T) NoteOnce(note string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, known := range t.result.Facts {
		if strings.HasPrefix(known, note[:min(len(note), len(known))]) {
			return
		}
	}
	t.result.Facts = append(t.result.Facts, note)
}

// attachLogs adds a log excerpt to each finding and keeps the logs as evidence.
func (t *T) attachLogs(logs map[model.Partition]*model.Log) {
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
			f.Log = l.FormatRange(at-excerptBatches, at+excerptBatches)
		}
	}
	t.result.keepLogs(logs)
}

// MarkCompacted disables the invariants that compare responses with the final log.
func (t *T) MarkCompacted() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.compacted = true
}

// AllowLateRequests disables the checks that rely on knowing which transactions are
// open, because a delayed request may end one. Call it before starting goroutines.
func (t *T) AllowLateRequests() { t.lateRequestsAllowed = true }

// AllowUnorderedAbortedTxns turns U5's warning about the order of entries into a
// note. Call it before the first fetch.
func (t *T) AllowUnorderedAbortedTxns() { t.unorderedAllowed = true }
