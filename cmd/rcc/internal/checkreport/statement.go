package checkreport

import (
	"encoding/json"
	"fmt"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
)

// statementSchema names the form of a statement.
const statementSchema = "readcommitted.check-statement/1"

// Implementation are the submitter's words.
type Implementation struct {
	Name, Version, Organization, URL, Contact string
}

// outcomeCounts are the scenarios of some classes, by outcome.
type outcomeCounts struct {
	Passed       int `json:"passed"`
	Failed       int `json:"failed"`
	Warned       int `json:"warned"`
	Skipped      int `json:"skipped"`
	Inconclusive int `json:"inconclusive"`
}

func (c *outcomeCounts) add(o conformance.Outcome) {
	switch o {
	case conformance.Pass:
		c.Passed++
	case conformance.Fail:
		c.Failed++
	case conformance.Warn:
		c.Warned++
	case conformance.Skip:
		c.Skipped++
	default:
		c.Inconclusive++
	}
}

// Statement is what is said about an implementation.
type Statement struct {
	flags     *Implementation
	report    *Report
	Core      outcomeCounts // MUST and LIVE
	Extended  outcomeCounts // SHOULD and INFO
	Undecided []string      // why it cannot be called conformant: what was not decided
	Failed    []string      // IDs, and what is wrong
	Skipped   []string      // ID: reason
}

func NewStatement(report *Report, impl *Implementation) *Statement {
	s := &Statement{flags: impl, report: report}
	if report.Verdict == "interrupted" {
		s.Undecided = append(s.Undecided, "the run was interrupted")
	}
	if report.Suite != conformance.SuiteVersion {
		s.Undecided = append(s.Undecided, fmt.Sprintf("the report is of suite %s, and this is %s", report.Suite, conformance.SuiteVersion))
	}
	s.Undecided = append(s.Undecided, report.disqualifiers()...)
	seen := map[string]bool{}
	for i := range report.Results {
		seen[report.Results[i].ID] = true
		s.add(&report.Results[i])
	}
	if len(report.Selected) > 0 {
		s.Undecided = append(s.Undecided, "only what was named was run, and no whole profile: "+abbreviate(report.Selected))
		return s
	}
	for _, profile := range cli.Unique([]string{string(report.Profile), string(conformance.Standard)}) {
		if missing := missingRequired(conformance.Profile(profile), seen); len(missing) > 0 {
			s.Undecided = append(s.Undecided, "not the whole profile "+profile+" was run: "+abbreviate(missing)+" missing")
		}
	}
	return s
}

// missingRequired are the scenarios of a profile that a report does not have, and that
// have to be decided.
func missingRequired(profile conformance.Profile, seen map[string]bool) []string {
	var missing []string
	for _, scenario := range conformance.OfProfile(profile) {
		if !seen[scenario.ID] && scenario.Class.Required() {
			missing = append(missing, scenario.ID)
		}
	}
	return missing
}

// add counts a result. What was known to fail fails all the same.
func (s *Statement) add(r *conformance.Result) {
	counts := &s.Extended
	if r.Class.Required() {
		counts = &s.Core
	}
	counts.add(r.Outcome)
	if r.Outcome == conformance.Skip {
		s.Skipped = append(s.Skipped, r.ID+": "+r.Why())
	}
	switch {
	case r.Of(conformance.OfCluster, conformance.Fail):
		s.Failed = append(s.Failed, r.ID+": "+firstObserved(r))
	case !r.Class.Required() || r.Decided(): // what failed is a client
	case r.Outcome == conformance.Skip && (r.Reason == conformance.ReasonNoLevel || r.Reason == conformance.ReasonNotBuilt):
	default:
		s.Undecided = append(s.Undecided, fmt.Sprintf("%s was not decided (%s): %s", r.ID, r.Outcome, r.Why()))
	}
}

func (s *Statement) ExitCode() int {
	switch {
	case len(s.Failed) > 0:
		return cli.ExitFindings
	case len(s.Undecided) > 0:
		return cli.ExitUndecided
	}
	return cli.ExitOK
}

// YAML writes the statement. Strings are JSON's, which YAML has too.
func (s *Statement) YAML() string {
	var b strings.Builder
	line := func(indent int, key string, value any) {
		text, err := json.Marshal(value)
		if err != nil { // strings, numbers and booleans only
			panic(err)
		}
		fmt.Fprintf(&b, "%s%s: %s\n", strings.Repeat("  ", indent), key, text)
	}
	list := func(key string, items []string) {
		if len(items) == 0 {
			return
		}
		b.WriteString(key + ":\n")
		for _, item := range items {
			text, _ := json.Marshal(cli.OneLine(item)) // of a string, never fails
			fmt.Fprintf(&b, "  - %s\n", text)
		}
	}
	line(0, "schema", statementSchema)
	b.WriteString("implementation:\n")
	for _, word := range [][2]string{
		{"name", s.flags.Name}, {"version", s.flags.Version}, {"organization", s.flags.Organization}, {"url", s.flags.URL}, {"contact", s.flags.Contact},
	} {
		if word[1] != "" {
			line(1, word[0], word[1])
		}
	}
	line(0, "suite_version", s.report.Suite)
	line(0, "profile", s.report.Profile)
	if len(s.report.Selected) > 0 {
		line(0, "selected", strings.Join(s.report.Selected, " "))
	}
	line(0, "date", s.report.Started.Format("2006-01-02"))
	line(0, "run_id", s.report.RunID)
	line(0, "brokers", len(s.report.Cluster.Brokers))
	line(0, "transaction_level", s.report.Cluster.Level)
	line(0, "conformant", s.ExitCode() == cli.ExitOK)
	b.WriteString("scenarios:\n")
	line(1, "decided", s.decided())
	line(1, "in_report", len(s.report.Results))
	line(1, "in_suite", len(conformance.Scenarios()))
	for _, group := range []struct {
		name   string
		counts outcomeCounts
	}{{"core", s.Core}, {"extended", s.Extended}} {
		b.WriteString(group.name + ":\n")
		line(1, "passed", group.counts.Passed)
		line(1, "failed", group.counts.Failed)
		line(1, "warned", group.counts.Warned)
		line(1, "skipped", group.counts.Skipped)
		line(1, "inconclusive", group.counts.Inconclusive)
	}
	list("conditions", s.report.conditions())
	list("judged_clients", s.report.Under.Clients)
	list("failed", s.Failed)
	list("not_decided", s.Undecided)
	list("skipped", s.Skipped)
	list("known_failing", s.known())
	return b.String()
}

// decided counts what the report says something about.
func (s *Statement) decided() int {
	n := 0
	for i := range s.report.Results {
		if s.report.Results[i].Decided() {
			n++
		}
	}
	return n
}

// known are the scenarios that were known to fail, with the reasons.
func (s *Statement) known() []string {
	var out []string
	for _, id := range s.report.Judgement.Expected {
		out = append(out, id+": "+s.report.KnownReason[id])
	}
	return out
}
