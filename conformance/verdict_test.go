package conformance

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// finding returns a slice that holds a single finding.
func finding(subject Subject, outcome Outcome) []Finding {
	return []Finding{{Subject: subject, Outcome: outcome, Offset: -1}}
}

func TestVerdictFollowsFromResults(t *testing.T) {
	passed := Result{ID: "A-01", Class: Must, Outcome: Pass}
	for _, tt := range []struct {
		name       string
		result     Result
		terms      Terms
		want       Verdict
		findings   bool
		conclusive bool
	}{
		{name: "pass", result: Result{ID: "L-01", Class: Must, Outcome: Pass}, conclusive: true},
		{
			name:   "cluster failure",
			result: Result{ID: "L-01", Class: Must, Outcome: Fail, Findings: finding(OfCluster, Fail)},
			want:   Verdict{Failed: []string{"L-01"}}, findings: true, conclusive: true,
		},
		{
			name:   "invariant violation in a SHOULD scenario",
			result: Result{ID: "P-03", Class: Should, Outcome: Fail, Findings: finding(OfCluster, Fail)},
			want:   Verdict{Failed: []string{"P-03"}}, findings: true, conclusive: true,
		},
		{name: "client failure", result: Result{ID: "C-01", Class: Must, Outcome: Fail, Findings: finding(OfClient("kgo"), Fail)}, conclusive: true},
		{
			name:   "checker failure",
			result: Result{ID: "L-01", Class: Must, Outcome: Inconclusive, Findings: finding(OfChecker, Warn)},
			want:   Verdict{Undecided: []string{"L-01"}},
		},
		{name: "warning", result: Result{ID: "P-03", Class: Should, Outcome: Warn, Findings: finding(OfCluster, Warn)}, conclusive: true},
		{
			name:   "warning in strict mode",
			result: Result{ID: "P-03", Class: Should, Outcome: Warn, Findings: finding(OfCluster, Warn)},
			terms:  Terms{Strict: true}, want: Verdict{Failed: []string{"P-03"}}, findings: true, conclusive: true,
		},
		{
			name:   "flaky in strict mode",
			result: Result{ID: "L-04", Class: Live, Outcome: Warn, Reason: "flaky", Flaky: true},
			terms:  Terms{Strict: true}, want: Verdict{Failed: []string{"L-04"}}, findings: true, conclusive: true,
		},
		{
			name:   "client warning in strict mode",
			result: Result{ID: "C-04", Class: Should, Outcome: Warn, Findings: finding(OfClient("kgo"), Warn)},
			terms:  Terms{Strict: true}, conclusive: true,
		},
		{
			name:   "MUST scenario inconclusive",
			result: Result{ID: "L-01", Class: Must, Outcome: Inconclusive},
			want:   Verdict{Undecided: []string{"L-01"}},
		},
		{name: "SHOULD scenario inconclusive", result: Result{ID: "P-03", Class: Should, Outcome: Inconclusive}, conclusive: true},
		{
			name:   "failure in an incomplete scenario",
			result: Result{ID: "L-01", Class: Must, Outcome: Fail, Reason: "a step failed", Findings: finding(OfCluster, Fail)},
			want:   Verdict{Failed: []string{"L-01"}}, findings: true, conclusive: true,
		},
		{name: "unsupported feature", result: Result{ID: "V-04", Class: Must, Outcome: Skip, Reason: ReasonNoLevel}, conclusive: true},
		{
			name:   "missing ACL",
			result: Result{ID: "L-01", Class: Must, Outcome: Skip, Reason: ReasonNotAuthorized},
			want:   Verdict{Undecided: []string{"L-01"}},
		},
		{
			name:   "MaxTime exceeded",
			result: Result{ID: "L-01", Class: Must, Outcome: Skip, Reason: ReasonMaxTime},
			want:   Verdict{Undecided: []string{"L-01"}},
		},
		{
			name:   "required ID skipped",
			result: Result{ID: "P-03", Class: Should, Outcome: Skip, Reason: ReasonAbsent},
			terms:  Terms{Require: []string{"p-03"}}, want: Verdict{Undecided: []string{"P-03"}},
		},
		{
			name:   "required family inconclusive",
			result: Result{ID: "P-03", Class: Info, Outcome: Inconclusive},
			terms:  Terms{Require: []string{"P"}}, want: Verdict{Undecided: []string{"P-03"}},
		},
		{
			name:   "known failure fails",
			result: Result{ID: "L-01", Class: Must, Outcome: Fail, Findings: finding(OfCluster, Fail)},
			terms:  Terms{KnownFailing: map[string]string{"L-01": ""}}, want: Verdict{Expected: []string{"L-01"}}, conclusive: true,
		},
		{
			name:   "known failure is inconclusive",
			result: Result{ID: "L-01", Class: Must, Outcome: Inconclusive},
			terms:  Terms{KnownFailing: map[string]string{"L-01": ""}}, want: Verdict{Expected: []string{"L-01"}}, conclusive: true,
		},
		{
			name:   "known failure passes",
			result: Result{ID: "L-01", Class: Must, Outcome: Pass},
			terms:  Terms{KnownFailing: map[string]string{"L-01": ""}}, want: Verdict{Passed: []string{"L-01"}}, findings: true, conclusive: true,
		},
		{
			name:   "known failure in MayPass passes",
			result: Result{ID: "L-01", Class: Must, Outcome: Pass},
			terms:  Terms{KnownFailing: map[string]string{"L-01": ""}, MayPass: []string{"L-01"}}, conclusive: true,
		},
		{
			name:   "known failure not selected",
			result: Result{ID: "L-01", Class: Must, Outcome: Pass},
			terms:  Terms{KnownFailing: map[string]string{"L-02": ""}}, conclusive: true,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			report := &Report{Results: []Result{passed, tt.result}}
			got := report.Judge(tt.terms)
			require.ElementsMatch(t, tt.want.Failed, got.Failed)
			require.ElementsMatch(t, tt.want.Expected, got.Expected)
			require.ElementsMatch(t, tt.want.Passed, got.Passed)
			require.ElementsMatch(t, tt.want.Undecided, got.Undecided)
			require.Equal(t, tt.findings, got.Findings())
			require.Equal(t, tt.conclusive, got.Judged())
		})
	}
}

// If every MUST and LIVE scenario is skipped, INFO results do not make the run
// conclusive. A run that selects only INFO scenarios is conclusive.
func TestInfoResultsDoNotReplaceRequiredResults(t *testing.T) {
	info, absent := Result{ID: "P-01", Class: Info, Outcome: Pass}, Result{ID: "V-04", Class: Must, Outcome: Skip, Reason: ReasonNoLevel}
	require.True(t, (&Report{Results: []Result{info}}).Judge(Terms{}).Judged())
	verdict := (&Report{Results: []Result{info, absent}}).Judge(Terms{})
	require.Empty(t, verdict.Undecided)
	require.True(t, verdict.Nothing)
	require.False(t, verdict.Judged())
	live := Result{ID: "L-04", Class: Live, Outcome: Warn}
	require.True(t, (&Report{Results: []Result{info, absent, live}}).Judge(Terms{}).Judged())
}

func TestVerdictNeedsAConclusiveResult(t *testing.T) {
	report := &Report{Results: []Result{
		{ID: "R-04", Class: Must, Outcome: Skip, Reason: ReasonNoHook},
		{ID: "L-01", Class: Must, Outcome: Inconclusive},
	}}
	verdict := report.Judge(Terms{KnownFailing: map[string]string{"L-01": ""}})
	require.True(t, verdict.Nothing)
	require.False(t, verdict.Judged())
	require.False(t, (&Report{}).Judge(Terms{}).Judged())
}

// The reasons are quoted from saved reports and must not be reworded.
func TestUnansweredInReportsWithoutCause(t *testing.T) {
	for reason, want := range map[string]bool{
		"out of time: waiting for the coordinator of x": true, "EndTxn: NOT_COORDINATOR: This is not the correct coordinator.": true,
		"x/0 has no leader": true, "metadata: no answer in time": true, "no witness: the log is empty": false, "interrupted": false,
	} {
		r := Result{Outcome: Inconclusive, Reason: reason}
		require.Equal(t, want, r.Unanswered(), reason)
		r.Outcome = Fail
		require.False(t, r.Unanswered())
	}
}

func TestUnansweredPrefersCauseToReason(t *testing.T) {
	for cause, want := range map[string]bool{
		CauseUnavailable: true, CauseTimeLimit: true, CauseInterrupted: false, CausePrecondition: false,
		CauseUnconfirmed: false, CauseClient: false, CauseChecker: false, CauseStepFailed: false,
	} {
		for _, reason := range []string{"x", "unreachable"} {
			report := jsonRoundTrip(t, &Report{Results: []Result{{Outcome: Inconclusive, Cause: cause, Reason: reason}}})
			require.Equal(t, want, report.Results[0].Unanswered(), "cause %s, reason %s", cause, reason)
		}
	}
}
