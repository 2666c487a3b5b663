package check

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
)

const replayHelp = `Recheck the findings of a saved report (--report FILE.json) with this version of
rcc. Replay uses the responses and logs stored in the report and needs no cluster.

A finding STANDS if the stored response still violates its invariant, and is GONE
otherwise. Only the invariants U1 to U13 can be replayed. Findings of
scenario-specific assertions are shown as NOT JUDGED and need a new run.

ShareFetch responses are not verified again.

# Exit codes
  3  a failure stands
  4  no failure stands, but some findings could not be replayed
  0  there are no findings, or each is gone or stands only as a warning`

func newReplayCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "replay FILE",
		Short:   "recheck the findings of a saved report without a cluster",
		Long:    replayHelp,
		Example: `  rcc check replay check.json`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return &cli.UsageError{Err: fmt.Errorf("got %d files, want one report", len(args)), Hint: "create a report with rcc check run --report FILE.json"}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error {
			report, err := checkreport.ReadCluster(args[0])
			if err != nil {
				return err
			}
			return printReplay(a, report)
		},
	}
}

func printReplay(a *cli.App, report *checkreport.Report) error {
	r := checkreport.NewReplay(report)
	err := a.WriteOutput(func(w io.Writer) error {
		if a.WantJSON() {
			return cli.WriteJSON(w, r)
		}
		return r.WriteText(w)
	})
	if err != nil || r.ExitCode == cli.ExitOK {
		return err
	}
	return &cli.ExitCodeError{Code: r.ExitCode}
}

const matrixHelp = `Compare saved reports (--report FILE.json) in a table with one row per scenario
and one column per file. "-" means that the report lacks the scenario, and
"(known)" marks a scenario that was listed in --known-failing.

--markdown prints one row per family instead. A cell is the number of scenarios
passed, out of those not skipped; it is bold if any failed. A list of the scenarios
that did not pass follows. Reports of rcc check client get one row each.`

func newMatrixCommand(a *cli.App) *cobra.Command {
	var markdown bool
	cmd := &cobra.Command{
		Use:     "matrix FILE...",
		Short:   "compare saved reports side by side",
		Long:    matrixHelp,
		Example: `  rcc check matrix kafka-4.4.0.json tansu.json`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return &cli.UsageError{Err: fmt.Errorf("no report file given"), Hint: "create a report with rcc check run --report FILE.json"}
			}
			if markdown && a.WantJSON() {
				return &cli.UsageError{Err: fmt.Errorf("--markdown and JSON output are mutually exclusive")}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error {
			m, err := checkreport.ReadMatrix(args)
			if err != nil {
				return err
			}
			return a.WriteOutput(func(w io.Writer) error {
				switch {
				case a.WantJSON():
					return cli.WriteJSON(w, m)
				case markdown:
					return m.WriteMarkdown(w)
				}
				return m.WriteText(w)
			})
		},
	}
	cmd.Flags().BoolVar(&markdown, "markdown", false, "print a summary by family, in Markdown")
	return cmd
}

const statementHelp = `Generate a YAML conformance statement from a saved report (--report FILE.json),
for a vendor to publish. rcc does not verify the name and version that you pass.

The statement says "conformant: true" only if:
  - the report covers a complete profile, standard or larger;
  - the cluster failed no scenario;
  - no MUST or LIVE scenario was skipped or inconclusive; and
  - the run used no --topic-config, and --slow was at most 4.

A scenario may be skipped if it needs transaction version 2 or tiered storage and
the cluster lacks it. The statement records these skips and the run's non-default
settings.

# Exit codes
  0  conformant
  3  not conformant: a scenario failed
  4  incomplete: nothing failed, but another condition above is not met`

func newStatementCommand(a *cli.App) *cobra.Command {
	impl := &checkreport.Implementation{}
	cmd := &cobra.Command{
		Use:   "statement FILE --name NAME --version VERSION",
		Short: "generate a conformance statement from a saved report",
		Long:  statementHelp,
		Example: `  rcc check statement check.json --name "My broker" --version 1.2.3 \
    --url https://broker.example`,
		Args: func(_ *cobra.Command, args []string) error {
			switch {
			case len(args) != 1:
				return &cli.UsageError{Err: fmt.Errorf("got %d files, want one report", len(args)), Hint: "create a report with rcc check run --report FILE.json"}
			case impl.Name == "" || impl.Version == "":
				return &cli.UsageError{Err: fmt.Errorf("--name and --version are required"), Hint: "they identify the broker implementation that was tested"}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error {
			report, err := checkreport.ReadCluster(args[0])
			if err != nil {
				return err
			}
			return printStatement(a, checkreport.NewStatement(report, impl))
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&impl.Name, "name", "", "`NAME` of the implementation")
	flags.StringVar(&impl.Version, "version", "", "`VERSION` of the implementation")
	flags.StringVar(&impl.Organization, "organization", "", "`NAME` of the vendor or maintainer")
	flags.StringVar(&impl.URL, "url", "", "`URL` of the implementation's home page")
	flags.StringVar(&impl.Contact, "contact", "", "contact `ADDRESS`")
	return cmd
}

func printStatement(a *cli.App, s *checkreport.Statement) error {
	if err := a.WriteOutput(s.WriteYAML); err != nil {
		return err
	}
	if code := s.ExitCode(); code != cli.ExitOK {
		a.Warnf("%s: %d failed, %d undecided", s.Result, len(s.Failed), len(s.Undecided))
		return &cli.ExitCodeError{Code: code}
	}
	return nil
}
