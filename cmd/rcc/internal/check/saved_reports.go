package check

import (
	"encoding/json"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
)

const replayHelp = `Judge the findings of a saved report (--report FILE.json) again with this version,
without a cluster: from the answers and logs that the report kept.

Only the invariants U1 to U13 can be judged again; what a scenario asserts of its
own takes another run. A finding STANDS if its invariant finds the same answer
wrong, and is GONE if it does not.

Exit codes: 3 a failure stands; 4 none does, but some could not be judged; 0 all
are gone, or stand as warnings only, or there are none.`

func newReplayCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "replay FILE",
		Short:   "judge the findings of a saved report again, without a cluster",
		Long:    replayHelp,
		Example: `  rcc check replay check.json`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return &cli.UsageError{Err: fmt.Errorf("%d files: want one report", len(args)), Hint: "rcc check run --report FILE.json writes one"}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error {
			report, err := checkreport.Read(args[0])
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
			return json.NewEncoder(w).Encode(r)
		}
		return r.WriteText(w)
	})
	if err != nil || r.ExitCode == cli.ExitOK {
		return err
	}
	return &cli.ExitCodeError{Code: r.ExitCode}
}

const matrixHelp = `Lay the reports of several runs (--report FILE.json) side by side: a row for each
scenario, a column for each report, named as its file. A scenario that a report
does not have is "-"; (known) stands behind what was known to fail.`

func newMatrixCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "matrix FILE...",
		Short:   "lay the reports of several runs side by side",
		Long:    matrixHelp,
		Example: `  rcc check matrix kafka-4.4.0.json tansu.json`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return &cli.UsageError{Err: fmt.Errorf("no report"), Hint: "rcc check run --report FILE.json writes one"}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error {
			m, err := checkreport.ReadMatrix(args)
			if err != nil {
				return err
			}
			return a.WriteOutput(func(w io.Writer) error {
				if a.WantJSON() {
					return json.NewEncoder(w).Encode(m)
				}
				return m.WriteText(w)
			})
		},
	}
}

const statementHelp = `Make a statement about an implementation, in YAML, from the report of a run
(--report FILE.json): for a vendor to publish. Name and version are the
submitter's words.

It says "conformant: true" only if the report is that of a whole profile, standard
or a larger one, nothing of class MUST or LIVE failed, and each of them was decided: not skipped, whatever
the reason, and not inconclusive. Only what there is no such thing as before
version 2 of the transaction protocol may be missing, on a cluster that has none:
the statement names the version that it is about. The run must have been one
without --topic-config, and with --slow 4 at most. What else was not the usual is
named, as flags.

Exit codes: 0 conformant; 3 something failed; 4 something was not decided.`

func newStatementCommand(a *cli.App) *cobra.Command {
	impl := &checkreport.Implementation{}
	cmd := &cobra.Command{
		Use:     "statement FILE --name NAME --version VERSION",
		Short:   "make a conformance statement from a report",
		Long:    statementHelp,
		Example: `  rcc check statement check.json --name "My broker" --version 1.2.3 --url https://broker.example`,
		Args: func(_ *cobra.Command, args []string) error {
			switch {
			case len(args) != 1:
				return &cli.UsageError{Err: fmt.Errorf("%d files: want one report", len(args)), Hint: "rcc check run --report FILE.json writes one"}
			case impl.Name == "" || impl.Version == "":
				return &cli.UsageError{Err: fmt.Errorf("a statement is about something"), Hint: "give --name and --version of the implementation"}
			}
			return nil
		},
		RunE: func(_ *cobra.Command, args []string) error {
			report, err := checkreport.Read(args[0])
			if err != nil {
				return err
			}
			return printStatement(a, checkreport.NewStatement(report, impl))
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&impl.Name, "name", "", "`NAME` of the implementation")
	flags.StringVar(&impl.Version, "version", "", "`VERSION` of the implementation")
	flags.StringVar(&impl.Organization, "organization", "", "`WHO` makes it")
	flags.StringVar(&impl.URL, "url", "", "`URL` of its page")
	flags.StringVar(&impl.Contact, "contact", "", "`ADDRESS` for questions")
	return cmd
}

func printStatement(a *cli.App, s *checkreport.Statement) error {
	if err := a.WriteOutput(s.WriteYAML); err != nil {
		return err
	}
	if code := s.ExitCode(); code != cli.ExitOK {
		a.Warnf("not conformant: %d failed, %d not decided", len(s.Failed), len(s.Undecided))
		return &cli.ExitCodeError{Code: code}
	}
	return nil
}
