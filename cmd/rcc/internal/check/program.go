package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/clientcheck"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/clientcase"
	"example.com/readcommitted/internal/escape"
)

const clientHelp = `Check whether a consumer program, in any language, honours read_committed.

# The program
rcc replays responses that were recorded from Apache Kafka, on loopback, and needs
no cluster. It starts the program once per case, without a shell, and stops it
with SIGINT. The program must print a line for each record, with its value in any
format. Send a debug log to the other stream.

The program gets its settings as placeholders in its arguments, and in its
environment:
  {bootstrap}  RCC_BOOTSTRAP  the broker's address, without TLS or SASL
  {topic}      RCC_TOPIC      always rcc-check
  {group}      RCC_GROUP      always rcc-check; committed at the start offset
  {reset}      RCC_RESET      earliest or latest, for auto.offset.reset
  {offset}     RCC_OFFSET     the start offset, for a program without a group

# Cases
Arguments before "--" select cases by name or ID; "rcc check list K" lists them.
The case "plain" always runs first. It has no transactions, and a program that
does not pass it gets no verdict.

LEAK, EARLY and COMMIT fail a case at once. After any other failure, rcc repeats
the case alone and waits 10 s for progress. The failure counts if it recurs at
the same record, or for a CRASH at any record. To test for AHEAD, rcc blocks the
program's output, which imitates a slow handler.

The case "omitted" replays a fault of Apache Kafka: a replica that has caught up
omits an aborted transaction. Any failure there is a warning, which --strict
counts only if you name the case. It is skipped if no response omits the
transaction at the program's fetch offsets and sizes.

# Cases without a verdict
A case is inconclusive if the program:
  - logs the IDs of records that it may not have delivered;
  - prints no line of its own for a marker (the cases markers and abort), which
    rcc tests in one more run, with ordinary records that look like markers;
  - sends no Fetch within a minute, or stops sending requests;
  - exits with 0 or by SIGKILL before the case ends;
  - prints more than 64 MiB, or times out after more than 4 MiB; or
  - skips records in only one of two attempts, or different records in each.

A case is skipped if it needs something that the program does not do: if the program ignores its start offset or
{reset}, reads only one partition, has no group, does not commit within 6 s, or
exits when idle. A program that prints the bytes of Fetch responses among its
values gets no verdict. One that buffers its output and fetches at
read_uncommitted cannot pass the cases with an open transaction.

# How the program is stopped
When a case ends, the program's process group gets SIGINT, and SIGKILL 5 s
later; on Ctrl-C, SIGKILL at once. On Linux, rcc also kills descendants that
left the group, unless they cleared their environment. On Windows, it kills only
the program. If rcc itself gets SIGKILL, the program's children keep running,
and except on Linux so does the program.

# The fake broker
A response has at most 1 MiB, and an empty one returns within 100 ms, whatever
the client requests.

With --serve, open transactions end when the program reaches the last stable
offset. The case commit-ahead first waits up to 6 s for a commit.

# Reports
In the JSON report, "cluster" is empty, and "program" has command, kafka_version
(of the recording), read_uncommitted and hint. For cases with findings it also
has the last lines of stderr, and of stdout if they may explain the finding.
"leaked" maps each case with a LEAK to the line that has the aborted record.

A --known-failing file has one "NAME # reason" per line. Listed cases are expected
to fail, and a pass fails the run. Mark flaky ones "NAME?".

# Exit codes, in order of precedence
  130  interrupted; the report is partial
  2    usage error
  3    the program failed a case, or a known-failing case passed
  4    no verdict: the program did not start, connect or print values, a case of
       class MUST was inconclusive, or a selected case did not apply
  1    any other error
  0    passed`

const commandHint = "example: rcc check client -- python consume.py"

// programFlags holds the flags and arguments of rcc check client.
type programFlags struct {
	parallel         int
	slow             float64
	strict           bool
	knownFailingFile string
	reports          []string
	serve            string

	command []string
	cases   []*clientcase.Case // empty selects all
	terms   conformance.Terms
}

func newClientCommand(a *cli.App) *cobra.Command {
	f := &programFlags{}
	cmd := &cobra.Command{
		Use:   "client [CASE...] -- COMMAND [ARG...]",
		Short: "check whether a consumer program honours read_committed",
		Long:  clientHelp,
		Example: `  rcc check client -- \
    kcat -b {bootstrap} -G {group} -X auto.offset.reset={reset} {topic}
  rcc check client --report out.xml -- python consume.py
  rcc check client nested tiered -- node consume.js
  rcc check client --serve nested`,
		Args: func(cmd *cobra.Command, args []string) error { return f.validate(a, cmd, args) },
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f.serve != "" {
				a.Infof("serving until Ctrl-C")
				return clientcheck.Serve(cmd.Context(), f.cases[0], a.Stdout)
			}
			return checkProgram(cmd.Context(), a, f, cmd.Root().Version)
		},
	}
	flags := cmd.Flags()
	flags.IntVar(&f.parallel, "parallel", clientcheck.DefaultParallel, "run up to `N` cases concurrently")
	flags.Float64Var(&f.slow, "slow", 1, "multiply all timeouts by `N`")
	flags.BoolVar(&f.strict, "strict", false, `treat warnings as failures; in the case "omitted", only if it is named`)
	flags.StringVar(&f.knownFailingFile, "known-failing", "", "read the cases that are expected to fail from `FILE`")
	flags.StringArrayVar(&f.reports, "report", nil, "also write the report to `FILE` (.json, .md, or .xml for JUnit); may be repeated")
	flags.StringVar(&f.serve, "serve", "", "keep the broker of `CASE` up for a debugger, and run no program")
	return cmd
}

// maxProgramSlow keeps the timeouts from overflowing.
const maxProgramSlow = 1000

func (f *programFlags) validate(a *cli.App, cmd *cobra.Command, args []string) error {
	dash := cmd.ArgsLenAtDash()
	switch {
	case len(a.Brokers)+len(a.Properties)+len(a.PropertyFiles) > 0:
		return &cli.UsageError{Err: errors.New("rcc check client connects to no cluster"), Hint: `put the program's own flags after "--"`}
	case f.serve != "" && (len(args)+len(f.reports) > 0 || f.knownFailingFile != "" || a.WantJSON()):
		return &cli.UsageError{Err: errors.New("--serve runs no program, and writes no report"), Hint: "example: rcc check client --serve nested"}
	case f.serve != "":
		return f.selectCases([]string{f.serve})
	case dash < 0 || dash == len(args) || args[dash] == "":
		return &cli.UsageError{Err: errors.New(`no command after "--"`), Hint: commandHint}
	case f.parallel < 1:
		return &cli.UsageError{Err: fmt.Errorf("--parallel %d: must be at least 1", f.parallel)}
	case !(f.slow >= 0.1 && f.slow <= maxProgramSlow):
		return &cli.UsageError{Err: fmt.Errorf("--slow %g: must be between 0.1 and %d", f.slow, maxProgramSlow)}
	}
	f.command = args[dash:]
	if err := f.selectCases(args[:dash]); err != nil {
		return err
	}
	for _, file := range f.reports {
		if err := validateReportPath(file, checkreport.ValidateName); err != nil {
			return err
		}
	}
	f.terms = conformance.Terms{Subject: checkreport.OfProgram, Strict: f.strict}
	for _, c := range f.cases {
		f.terms.Require = append(f.terms.Require, c.ID)
	}
	if f.knownFailingFile == "" {
		return nil
	}
	var err error
	f.terms.KnownFailing, f.terms.MayPass, err = checkreport.ReadKnownFailingCases(f.knownFailingFile)
	return err
}

func (f *programFlags) selectCases(words []string) error {
	for _, word := range words {
		c := clientcase.Find(word)
		if c == nil {
			return &cli.UsageError{Err: fmt.Errorf("unknown case %q", word), Hint: cmp.Or(cli.DidYouMean(cli.Nearest(word, caseNames())), "see: rcc check list K")}
		}
		if !slices.Contains(f.cases, c) {
			f.cases = append(f.cases, c)
		}
	}
	return nil
}

func caseNames() (names []string) {
	for _, c := range clientcase.All() {
		names = append(names, c.Name)
	}
	return names
}

func checkProgram(ctx context.Context, a *cli.App, f *programFlags, version string) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGQUIT) // its default would leave the programs running
	defer stop()
	config := clientcheck.Config{Command: f.command, Cases: f.cases, Parallel: f.parallel, Slow: f.slow}
	if len(f.cases) == 0 {
		config.Cases = clientcase.All()
	}
	config.Observe = func(r *conformance.Result) {
		if !a.WantJSON() {
			printResult(a, f.terms, r)
		}
	}
	cases := len(config.Cases)
	if !slices.Contains(config.Cases, clientcase.All()[0]) {
		cases++ // the control
	}
	a.Announce("%s; up to %d copies of the program run at a time", cli.Plural(int64(cases), "case"), f.parallel)
	report, program, err := clientcheck.Run(ctx, config)
	if err != nil {
		return err
	}
	r := checkreport.New(report, checkreport.Options{
		Program: program, Terms: f.terms, Selected: f.terms.Require, Interrupted: ctx.Err() != nil, RCCVersion: version,
		RepeatCommand: f.commandLine,
	})
	return r.Err(a, publish(a, r, f.reports, false))
}

// commandLine returns a command line that repeats one case.
func (f *programFlags) commandLine(id string) string {
	words := []string{"rcc", "check", "client", clientcase.Find(id).Name}
	if f.slow != 1 {
		words = append(words, "--slow", fmt.Sprintf("%g", f.slow))
	}
	words = append(words, "--")
	for _, word := range f.command {
		words = append(words, escape.Shell(word))
	}
	return strings.Join(words, " ")
}
