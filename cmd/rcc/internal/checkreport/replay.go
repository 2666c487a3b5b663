package checkreport

import (
	"fmt"
	"io"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/escape"
)

// replaySchema identifies the JSON output of rcc check replay.
const replaySchema = "readcommitted.check-replay/1"

type replayedFinding struct {
	ID        string              `json:"id"`
	Name      string              `json:"name"`
	Invariant string              `json:"invariant,omitempty"`
	Was       conformance.Outcome `json:"was"`
	Verdict   string              `json:"verdict"` // "stands", "gone" or "not judged"
	Outcome   conformance.Outcome `json:"outcome"`
	Location  string              `json:"place,omitempty"`
	Observed  string              `json:"observed,omitempty"`
	Reason    string              `json:"reason,omitempty"`
}

// Replay is the result of rechecking the findings of a saved report.
type Replay struct {
	Schema      string            `json:"schema"`
	Suite       string            `json:"suite_version"`
	ReportSuite string            `json:"report_suite_version"`
	RunID       string            `json:"run_id"`
	Findings    []replayedFinding `json:"findings"`
	ExitCode    int               `json:"exit_code"`

	standing, gone, unchecked int
}

// NewReplay rechecks the report's findings against the current invariants.
func NewReplay(report *Report) *Replay {
	r := &Replay{
		Schema: replaySchema, Suite: conformance.SuiteVersion, ReportSuite: report.Suite, RunID: report.RunID, Findings: []replayedFinding{},
	}
	for _, replayed := range report.Replay() {
		f := replayedFinding{
			ID: replayed.Result.ID, Name: replayed.Result.Name, Invariant: replayed.Finding.Invariant, Was: replayed.Finding.Outcome, Outcome: replayed.Outcome,
			Location: location(replayed.Finding), Observed: replayed.Observed, Reason: replayed.Reason,
		}
		switch replayed.Outcome {
		case conformance.Pass:
			f.Verdict = "gone"
			r.gone++
		case conformance.Skip:
			f.Verdict = "not judged"
			r.unchecked++
		default:
			f.Verdict = "stands"
			r.standing++
		}
		if replayed.Outcome == conformance.Fail {
			r.ExitCode = cli.ExitFindings
		}
		r.Findings = append(r.Findings, f)
	}
	if r.ExitCode == cli.ExitOK && r.unchecked > 0 {
		r.ExitCode = cli.ExitUndecided
	}
	return r
}

// WriteText writes a line per finding, followed by a summary.
func (r *Replay) WriteText(w io.Writer) error {
	verdicts := map[string]string{"stands": "STANDS", "gone": "GONE", "not judged": "NOT JUDGED"}
	for _, f := range r.Findings {
		line := fmt.Sprintf("%-10s  %s %s %s", verdicts[f.Verdict], f.Was, f.ID, f.Name)
		if f.Verdict == "stands" && f.Outcome != f.Was { // the exit code follows today's outcome
			line += fmt.Sprintf(" (now %s)", f.Outcome)
		}
		for _, detail := range []string{f.Invariant, f.Location, f.Observed, f.Reason} {
			if detail != "" {
				line += "  " + cli.OneLine(detail)
			}
		}
		if _, err := fmt.Fprintln(w, escape.Printable(line)); err != nil {
			return err
		}
	}
	summary := "the report has no findings"
	if len(r.Findings) > 0 {
		summary = fmt.Sprintf("%d stand, %d gone, %d not judged", r.standing, r.gone, r.unchecked)
	}
	_, err := fmt.Fprintf(w, "\nrcc check replay, suite %s, run %s of suite %s: %s\n", r.Suite, escape.Printable(r.RunID), escape.Printable(r.ReportSuite), summary)
	return err
}
