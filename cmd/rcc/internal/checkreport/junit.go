package checkreport

import (
	"cmp"
	"encoding/xml"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jstemmer/go-junit-report/v2/junit"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/escape"
)

// unexpectedPass is the JUnit status of a known-failing scenario that passed.
const unexpectedPass = "UNEXPECTED_PASS"

// writeJUnit writes the report as JUnit XML with one test suite per family.
// Known failures are reported as skipped, and unexpected passes as failures.
func (r *Report) writeJUnit(w io.Writer) error {
	all := junit.Testsuites{Name: "rcc check", Time: junitSeconds(r.Duration)}
	var letters []string
	for i := range r.Results {
		letters = append(letters, r.Results[i].ID[:1])
	}
	for i, letter := range cli.Unique(letters) {
		suite := r.suite(letter)
		suite.ID = i
		all.AddSuite(suite)
	}
	if _, err := io.WriteString(w, xml.Header); err != nil {
		return err
	}
	return all.WriteXML(w)
}

func (r *Report) suite(letter string) junit.Testsuite {
	suite := junit.Testsuite{Name: letter + " " + FamilyName(letter)}
	suite.SetTimestamp(r.Started)
	brokers, hint := fmt.Sprint(len(r.Cluster.Brokers)), ""
	if r.Program != nil {
		brokers = ""
		hint = r.Program.Hint
	}
	for _, p := range [][2]string{
		{"suite_version", r.Suite},
		{"rcc_version", r.RCCVersion},
		{"profile", r.selectedProfile()},
		{"selected", strings.Join(r.Selected, " ")},
		{"run_id", r.RunID},
		{"seed", fmt.Sprint(r.Seed)},
		{"cluster_id", r.Cluster.ID},
		{"brokers", brokers},
		{"transaction_level", r.Cluster.Level},
		{"verdict", r.Verdict},
		{"hint", hint},
		{"conditions", strings.Join(r.conditions(), " ")},
	} {
		if p[1] == "" {
			continue
		}
		suite.AddProperty(p[0], escape.Printable(p[1]))
	}
	var took time.Duration
	for i := range r.Results {
		if result := &r.Results[i]; strings.HasPrefix(result.ID, letter) {
			suite.AddTestcase(r.testcase(result))
			took += result.Duration
		}
	}
	suite.Time = junitSeconds(took)
	return suite
}

func (r *Report) testcase(result *conformance.Result) junit.Testcase {
	tc := junit.Testcase{
		Name: result.ID + " " + result.Name, Classname: "conformance." + result.ID[:1],
		Time: junitSeconds(result.Duration), Status: string(result.Outcome),
	}
	evidence := r.junitEvidence(result)
	verdict := func(kind string) *junit.Result {
		return &junit.Result{Message: escape.Printable(cmp.Or(result.Why(), firstObserved(result), kind)), Type: string(result.Class), Data: evidence}
	}
	knownNote := r.knownFailingNote(result)
	switch {
	case knownNote != "" && result.Outcome == conformance.Pass:
		tc.Status = unexpectedPass
		tc.Failure = &junit.Result{Message: escape.Printable(knownNote + "; the run fails until it is removed"), Type: string(result.Class)}
	case knownNote != "":
		tc.Skipped = &junit.Result{Message: escape.Printable(knownNote), Type: string(result.Outcome), Data: evidence}
	case result.Outcome == conformance.Fail, slices.Contains(r.Judgement.Failed, result.ID):
		tc.Failure = verdict("failed")
		if message := firstObserved(result); message != "" {
			tc.Failure.Message = escape.Printable(message)
		}
	case result.Outcome == conformance.Inconclusive:
		tc.Error = verdict("inconclusive")
	case result.Outcome == conformance.Skip:
		tc.Skipped = verdict("skipped")
	case evidence != "" || result.Reason != "":
		tc.SystemOut = &junit.Output{Data: escape.Printable(result.Why()) + evidence}
	}
	return tc
}

func firstObserved(result *conformance.Result) string {
	for i := range result.Findings {
		if f := &result.Findings[i]; f.Outcome == conformance.Fail || result.Outcome == conformance.Warn {
			return f.Requirement + ": observed " + f.Observed
		}
	}
	return ""
}

func (r *Report) junitEvidence(result *conformance.Result) string {
	var b strings.Builder
	r.writeFindings(&b, result, Style{Width: DefaultWidth})
	return b.String()
}

func junitSeconds(d time.Duration) string { return strconv.FormatFloat(d.Seconds(), 'f', 3, 64) }
