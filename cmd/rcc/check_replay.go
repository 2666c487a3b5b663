package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/picture"
)

// replaySchema names the JSON form of a replay.
const replaySchema = "readcommitted.check-replay/1"

// maxReportBytes bounds a report file, in bytes.
const maxReportBytes = 1 << 30

const replayHelp = `Judge the findings of a saved report (--report FILE.json) again with this version,
without a cluster: from the answers and logs that the report kept.

Only the invariants U1 to U13 can be judged again; what a scenario asserts of its
own takes another run. A finding STANDS if its invariant finds the same answer
wrong, and is GONE if it does not.

Exit codes: 3 a failure stands; 4 none does, but some could not be judged; 0 all
are gone, or stand as warnings only, or there are none.`

func newReplayCommand(a *App) *cobra.Command {
	return &cobra.Command{
		Use:     "replay FILE",
		Short:   "judge the findings of a saved report again, without a cluster",
		Long:    replayHelp,
		Example: `  rcc check replay check.json`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return &UsageError{Err: fmt.Errorf("%d files: want one report", len(args)), Hint: "rcc check run --report FILE.json writes one"}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error {
			report, err := Read(args[0])
			if err != nil {
				return err
			}
			return a.printReplay(report)
		},
	}
}

// Read reads a JSON report of a run.
func Read(file string) (*Report, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, &UsageError{Err: err}
	}
	defer f.Close() //nolint:errcheck // nothing was written
	report := &Report{}
	err = json.NewDecoder(io.LimitReader(f, maxReportBytes)).Decode(report)
	if err != nil || report.Report == nil || report.Schema != conformance.ReportSchema {
		return nil, &UsageError{Err: fmt.Errorf("%s is no report of this kind (%s)", file, conformance.ReportSchema), Hint: "rcc check run --report FILE.json writes one"}
	}
	return report, nil
}

// replayedFinding is a finding as a replay lists it.
type replayedFinding struct {
	ID        string              `json:"id"`
	Name      string              `json:"name"`
	Invariant string              `json:"invariant,omitempty"`
	Was       conformance.Outcome `json:"was"`
	Verdict   string              `json:"verdict"` // stands, gone, not judged
	Outcome   conformance.Outcome `json:"outcome"`
	Location  string              `json:"place,omitempty"`
	Observed  string              `json:"observed,omitempty"`
	Reason    string              `json:"reason,omitempty"`
}

// Replay is what a replay found.
type Replay struct {
	Schema      string            `json:"schema"`
	Suite       string            `json:"suite_version"`
	ReportSuite string            `json:"report_suite_version"`
	RunID       string            `json:"run_id"`
	Findings    []replayedFinding `json:"findings"`
	ExitCode    int               `json:"exit_code"`

	standing, gone, unchecked int
}

func (a *App) printReplay(report *Report) error {
	r := NewReplay(report)
	err := a.WriteOutput(func(w io.Writer) error {
		if a.WantJSON() {
			return json.NewEncoder(w).Encode(r)
		}
		return r.WriteText(w)
	})
	if err != nil || r.ExitCode == ExitOK {
		return err
	}
	return &ExitCodeError{r.ExitCode}
}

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
			r.ExitCode = ExitFindings
		}
		r.Findings = append(r.Findings, f)
	}
	if r.ExitCode == ExitOK && r.unchecked > 0 {
		r.ExitCode = ExitUndecided
	}
	return r
}

func (r *Replay) WriteText(w io.Writer) error {
	verdicts := map[string]string{"stands": "STANDS", "gone": "GONE", "not judged": "NOT JUDGED"}
	for _, f := range r.Findings {
		line := fmt.Sprintf("%-10s  %s %s %s", verdicts[f.Verdict], f.Was, f.ID, f.Name)
		for _, more := range []string{f.Invariant, f.Location, f.Observed, f.Reason} {
			if more != "" {
				line += "  " + OneLine(more)
			}
		}
		if _, err := fmt.Fprintln(w, picture.Printable(line)); err != nil {
			return err
		}
	}
	found := "no findings in it"
	if len(r.Findings) > 0 {
		found = fmt.Sprintf("%d stand, %d gone, %d not judged", r.standing, r.gone, r.unchecked)
	}
	_, err := fmt.Fprintf(w, "\nrcc check replay, suite %s, run %s of suite %s: %s\n", r.Suite, picture.Printable(r.RunID), picture.Printable(r.ReportSuite), found)
	return err
}
