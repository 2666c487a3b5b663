package conformance

import (
	"errors"
	"fmt"
	"slices"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// Replayed is the result of rechecking a saved finding offline.
type Replayed struct {
	Result  *Result
	Finding *Finding

	// Outcome is FAIL or WARN if the finding is reproduced, and PASS if this
	// version of the checker accepts the saved response. It is SKIP, with Reason
	// set, if the finding cannot be checked from the report.
	Outcome  Outcome
	Reason   string
	Observed string // this version's description of the violation, if reproduced
}

var errPartitionNotFound = errors.New("partition not found")

// Replay rechecks the report's findings about the cluster, using the saved
// responses and logs. Only invariant violations can be replayed; scenario
// assertions require a new run.
func (r *Report) Replay() []Replayed {
	var out []Replayed
	for i := range r.Results {
		result := &r.Results[i]
		for k := range result.Findings {
			f := &result.Findings[k]
			if f.Subject != OfCluster || f.Outcome != Fail && f.Outcome != Warn {
				continue
			}
			replayed := Replayed{Result: result, Finding: f, Outcome: Pass}
			violations, err := recheck(result, f)
			if err != nil {
				replayed.Outcome = Skip
				replayed.Reason = err.Error()
			}
			for _, b := range violations {
				if outcome, bad := harness.OutcomeOf(b.Severity); bad && b.Invariant == f.Invariant && harness.Worse(replayed.Outcome, outcome) != replayed.Outcome {
					replayed.Outcome = outcome
					replayed.Observed = b.Observed
				}
			}
			out = append(out, replayed)
		}
	}
	return out
}

// recheck checks the finding's invariant against the saved evidence.
func recheck(r *Result, f *Finding) ([]model.Violation, error) {
	if f.Invariant == "" {
		return nil, errors.New("scenario assertions require a new run")
	}
	l, err := savedLog(r, f)
	if err != nil {
		return nil, err
	}
	if f.Invariant == model.RuleMarkerEpoch {
		if l == nil {
			return nil, errors.New("the log was not saved")
		}
		return model.CheckMarkerEpoch(l), nil
	}
	responses, err := savedResponses(f)
	switch {
	case err != nil:
		return nil, err
	case len(responses) == 0:
		return nil, errors.New("no response was saved")
	}
	last := responses[len(responses)-1]
	switch {
	case f.Ends != nil && last.OmitsEndOffsets(): // -1 is no end offset, though a saved finding may take it for one
		return nil, nil
	case f.Ends != nil:
		return model.CheckConsistentEndOffsets(model.EndOffsets{LatestUncommitted: f.Ends.Uncommitted, LatestCommitted: f.Ends.Committed, HighWatermark: last.HighWatermark, LastStableOffset: last.LastStableOffset}), nil
	case len(responses) > 1:
		var h model.MonotonicityChecker
		h.Check(responses[0])
		violations, _ := h.Check(last)
		return violations, nil
	case f.Invariant == model.RuleOrderedBounds && f.Harm == "" && last.OmitsEndOffsets() && !last.IsKnownBelowLogEnd() && (l == nil || last.FetchOffset < l.End):
		// A report without harm has no earlier high watermark either, and the log may have grown after the response.
		return nil, errors.New("the report does not show whether the response was at the log's end")
	}
	return checkRule(f.Invariant, last, l)
}

// checkRule checks the named invariant against a single response.
func checkRule(name string, v *model.FetchObservation, l *model.Log) ([]model.Violation, error) {
	i := slices.IndexFunc(model.Rules, func(rule model.Rule) bool { return rule.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("this version has no invariant %s", name)
	}
	switch rule := model.Rules[i]; {
	case rule.NeedsLog && l == nil:
		return nil, errors.New("the log was not saved")
	case !rule.Applies(v):
		return nil, nil
	default:
		return rule.Check(v, l), nil
	}
}

func savedResponses(f *Finding) ([]*model.FetchObservation, error) {
	if len(f.Answers) > 2 { // each can decompress to a thousand times its size
		return nil, errors.New("the finding has more than two responses")
	}
	var out []*model.FetchObservation
	for i := range f.Answers {
		if f.Answers[i].Body == nil {
			return nil, errors.New("a response was not saved because it exceeded the size or count limit")
		}
		v, err := decodeResponse(&f.Answers[i], model.Partition{Topic: f.Topic, Index: f.Partition})
		if err != nil {
			return nil, fmt.Errorf("decoding the saved response: %w", err)
		}
		out = append(out, v)
	}
	return out, nil
}

// savedLog returns the saved log of the finding's partition, or nil if there is
// none.
func savedLog(r *Result, f *Finding) (*model.Log, error) {
	stored := findLog(r, model.Partition{Topic: f.Topic, Index: f.Partition})
	if stored == nil || stored.Batches == nil && stored.Visible == nil {
		return nil, nil
	}
	l, err := decodeLog(stored)
	if err != nil {
		return nil, fmt.Errorf("decoding the saved log: %w", err)
	}
	return l, nil
}
