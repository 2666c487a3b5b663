package checkreport

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance"
)

func findingOf(outcome conformance.Outcome, requirement string) conformance.Finding {
	return conformance.Finding{Subject: conformance.OfCluster, Outcome: outcome, Requirement: requirement, Offset: -1}
}

func resultOf(id string, class conformance.Class, findings ...conformance.Finding) conformance.Result {
	return conformance.Result{ID: id, Class: class, Outcome: findings[0].Outcome, Findings: findings}
}

func inTextAndMarkdown(t *testing.T, r *Report, test func(t *testing.T, text string)) {
	var markdown strings.Builder
	require.NoError(t, r.writeMarkdown(&markdown))
	t.Run("text", func(t *testing.T) { test(t, r.Text(Style{Width: DefaultWidth})) })
	t.Run("markdown", func(t *testing.T) { test(t, markdown.String()) })
}

func TestRepeatedFindingIsShownOnce(t *testing.T) {
	r := sampleWithTerms(conformance.Terms{})
	r.Results = nil
	var ids []string
	for i := range 77 {
		ids = append(ids, fmt.Sprintf("M-%02d", i))
		f := findingOf(conformance.Warn, "markers have a value")
		f.Observed = fmt.Sprint("none at offset ", i)
		r.Results = append(r.Results, resultOf(ids[i], conformance.Must, f, f))
	}
	inTextAndMarkdown(t, r, func(t *testing.T, text string) {
		require.Equal(t, 1, strings.Count(text, "requirement  markers have a value"))
		require.Regexp(t, `also in +`+strings.Join(ids[1:], `\s+`)+`\s+153 more findings of this kind`, text)
		require.Contains(t, text, "M-00 and 76 more scenarios: markers have a value")
		require.NotContains(t, text, "## M-01")
	})

	var junit strings.Builder
	require.NoError(t, r.writeJUnit(&junit))
	require.Contains(t, junit.String(), "none at offset 76", "CI shows each test case on its own")
}

func failureOf(harm conformance.Harm, requirement string) conformance.Finding {
	f := findingOf(conformance.Fail, requirement)
	f.Harm = harm
	return f
}

func TestReportEndsWithItsCausesWorstFirst(t *testing.T) {
	fail := func(requirement string) conformance.Finding { return failureOf(conformance.HarmRecords, requirement) }
	ofClient := fail("<client>")
	ofClient.Subject = conformance.OfClient("kgo")
	warning := findingOf(conformance.Warn, "<warning>")
	lag := failureOf(conformance.HarmOther, "<lag>")
	lag.Invariant = "U1"
	r := sampleWithTerms(conformance.Terms{KnownFailing: map[string]string{"A-01": "its reason"}})
	r.Results = []conformance.Result{
		resultOf("A-01", conformance.Must, warning, lag, fail("<known>"), fail("<frequent>")),
		resultOf("A-02", conformance.Live, warning, lag, failureOf(conformance.HarmStall, "<liveness>")),
		resultOf("A-03", conformance.Must, warning, lag, findingOf(conformance.Inconclusive, "<undecided>"), ofClient, fail("<rare>"), fail("<frequent>")),
	}
	want := []string{"<frequent>", "<rare>", "<liveness>", "<lag>", "<client>", "<known>", "<undecided>", "<warning>"}
	inTextAndMarkdown(t, r, func(t *testing.T, text string) {
		evidence, causes, _ := strings.Cut(text, "Causes, worst first")
		require.Equal(t, want, regexp.MustCompile(`<\w+>`).FindAllString(causes, -1))
		require.ElementsMatch(t, want, regexp.MustCompile(`<\w+>`).FindAllString(evidence, -1), "each cause has its evidence")
		require.Regexp(t, `FAIL A-03 .*\s+requirement  <frequent>`, evidence, "a new failure is shown in place of a known one")
		require.Contains(t, causes, "A-01, known to fail: <known>")
	})
}

func TestCauseShowsItsMostHarmfulFinding(t *testing.T) {
	late := failureOf(conformance.HarmStall, "zombies are fenced")
	late.Observed = "no marker"
	accepted := failureOf(conformance.HarmRecords, "zombies are fenced")
	accepted.Consequence = "two instances write"
	accepted.Expected = "Produce: rejected"
	accepted.Observed = "accepted"
	r := sampleWithTerms(conformance.Terms{})
	r.Results = []conformance.Result{
		resultOf("L-04", conformance.Live, failureOf(conformance.HarmStall, "the LSO advances")),
		resultOf("F-02", conformance.Must, late, accepted),
	}
	inTextAndMarkdown(t, r, func(t *testing.T, text string) {
		_, causes, _ := strings.Cut(text, "Causes, worst first")
		require.Regexp(t, `F-02: zombies are fenced\s+consequence: two instances write\s+expected: Produce: rejected\s+observed: accepted\s+FAIL +L-04`, causes)
	})
}

func TestReplayShowsAChangedOutcome(t *testing.T) {
	r := Replay{Findings: []replayedFinding{{ID: "P-05", Name: "bounds", Verdict: "stands", Was: conformance.Fail, Outcome: conformance.Warn}}}
	var text strings.Builder
	require.NoError(t, r.WriteText(&text))
	require.Contains(t, text.String(), "FAIL P-05 bounds (now WARN)")
}

func TestReportWithoutFindingsHasNoCauses(t *testing.T) {
	r := sampleWithTerms(conformance.Terms{})
	r.Results = r.Results[:1]
	inTextAndMarkdown(t, r, func(t *testing.T, text string) { require.NotContains(t, text, "Causes") })
}
