package conformance

import (
	"cmp"
	"slices"
)

// Terms are the acceptance criteria for [Report.Judge].
type Terms struct {
	Require []string // additional scenario IDs or families that must be conclusive
	Strict  bool     // treat warnings as failures

	// KnownFailing maps the IDs of scenarios that are not expected to pass to the
	// reason. An unexpected pass is a failure, because it means the list is out of
	// date.
	KnownFailing map[string]string
	// MayPass lists the IDs in KnownFailing that fail intermittently and are
	// allowed to pass.
	MayPass []string

	// Subject is the component whose findings count. The default is [OfCluster].
	Subject Subject
}

// Verdict is the evaluation of a report against [Terms]. Each list holds
// scenario IDs in catalogue order.
type Verdict struct {
	Failed    []string `json:"failed"`          // unexpected failures of the subject
	Expected  []string `json:"known_failing"`   // in KnownFailing and did not pass
	Passed    []string `json:"unexpected_pass"` // in KnownFailing but passed
	Undecided []string `json:"undecided"`       // required, but skipped or inconclusive
	Nothing   bool     `json:"nothing_decided"` // no scenario, or no MUST or LIVE scenario selected, was conclusive
}

// Findings reports whether any scenario failed or passed unexpectedly.
func (v Verdict) Findings() bool { return len(v.Failed)+len(v.Passed) > 0 }

// Judged reports whether the run was conclusive: Undecided is empty and Nothing
// is false.
func (v Verdict) Judged() bool { return !v.Nothing && len(v.Undecided) == 0 }

// Judge evaluates the report against terms.
func (r *Report) Judge(terms Terms) Verdict {
	v := Verdict{Failed: []string{}, Expected: []string{}, Passed: []string{}, Undecided: []string{}, Nothing: r.noConclusiveResult()}
	for i := range r.Results {
		result := &r.Results[i]
		_, known := terms.KnownFailing[result.ID]
		switch {
		case known && result.Outcome == Pass && slices.Contains(terms.MayPass, result.ID):
		case known && result.Outcome == Pass:
			v.Passed = append(v.Passed, result.ID)
		case known:
			v.Expected = append(v.Expected, result.ID)
		case failed(result, cmp.Or(terms.Subject, OfCluster), terms.Strict):
			v.Failed = append(v.Failed, result.ID)
		case undecided(result, terms.Require):
			v.Undecided = append(v.Undecided, result.ID)
		}
	}
	return v
}

// noConclusiveResult reports whether the report has no conclusive result. If the run
// includes Must or Live scenarios, only those are considered.
func (r *Report) noConclusiveResult() bool {
	hasRequired := slices.ContainsFunc(r.Results, func(result Result) bool { return result.Class.Required() })
	return !slices.ContainsFunc(r.Results, func(result Result) bool {
		return result.Decided() && (result.Class.Required() || !hasRequired)
	})
}

// failed reports whether the subject failed the scenario.
func failed(r *Result, subject Subject, strict bool) bool {
	if r.Of(subject, Fail) {
		return true
	}
	return strict && (r.Of(subject, Warn) || r.Flaky)
}

// undecided reports whether a required scenario was skipped or inconclusive. A
// scenario is required if it matches require, or if its class is required and it
// was not skipped as inapplicable.
func undecided(r *Result, require []string) bool {
	if r.Decided() {
		return false
	}
	if slices.ContainsFunc(require, (&Scenario{ID: r.ID}).matches) {
		return true
	}
	return r.Class.Required() && (r.Outcome != Skip || !notApplicable(r.Reason))
}

// notApplicable reports whether a skip reason means that the scenario does not apply
// to the cluster or configuration. Missing ACLs and a run that ended early do not
// qualify.
func notApplicable(reason string) bool {
	return reason != ReasonNotAuthorized && reason != ReasonMaxTime && reason != ReasonFailFast
}
