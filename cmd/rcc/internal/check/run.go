package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
)

const runHelp = `Run conformance scenarios against a cluster.

# Scenarios
Arguments are scenario IDs (A-02) or families (A). Without arguments, --profile
selects the scenarios:
  smoke        the scenarios that catch the most bugs; takes seconds
  standard     most that need no second broker, hook or --allow-admin
  extended     standard, plus storage, leader changes and network faults
  destructive  kills and pauses brokers; needs --hook or --local VERSION
  soak         long-running scenarios; takes minutes, or --soak-time
  share        the broker's own filter for share groups; needs Kafka 4.2
  replicas     replicas that have copied, truncated or recovered their log;
               needs three brokers, --allow-admin and --hook to run in full
  leaderless   transactions that end while their partition has no leader;
               needs three brokers and --hook

Without --yes, rcc prints the plan and prompts for confirmation on the terminal.
--local starts temporary brokers, and implies --yes and --allow-admin.

# Outcomes
A safety violation fails a scenario at once. A scenario that times out is
retried once with doubled timeouts, and gets a warning, "flaky", if it then
passes. It is inconclusive if the cluster advertises an API and then rejects it,
or if a topic's settings delete its records. It is skipped if the cluster
rejects an admin request or a topic config that it needs. Findings about a
consumer or the checker never cause exit code 3.

A scenario of class MUST (safety) or LIVE (progress within a timeout) reports
FAIL, and one of class INFO records a fact. One of class SHOULD reports WARN,
but FAIL if safety or progress suffers too. "only U1" on a line means that this
invariant alone gave the outcome. Most scenarios have two minutes, with their
retry. A missing ACL exempts no required scenario.

# The cluster
Test topics override the cluster's retention, compaction and compression
defaults. --topic-config takes precedence, and rejected settings are omitted. If
a request to create a resource is still in flight 2 s after an interrupt, rcc
names the resource, because the broker may yet create it.

The share profile needs AlterConfigs on groups, and exits with 4 on a cluster
without share groups. A single broker needs
share.coordinator.state.topic.replication.factor=1 and
share.coordinator.state.topic.min.isr=1, which --local sets. --local also
enables tiered storage, which S-08 and N-08 need, and N-03's second log directory.
G-07 needs two replicas and --allow-admin.

The --hook command runs in a shell, once per broker action, with a timeout of two
minutes. After each scenario, even an interrupted one, rcc calls the hook to start
stopped brokers and to resume paused ones.

# Reports
The report goes to stdout, as JSON with -J. --report also saves it to a file.

A --known-failing file has one "ID # reason" per line. Listed scenarios are
expected to fail, and a pass fails the run. Mark flaky ones "ID?".

In JUnit, such a pass is UNEXPECTED_PASS. A listed scenario may be skipped or
inconclusive, even with --require, and does not trigger --fail-fast. The
scenarios that --fail-fast cuts off are skipped with the reason "fail-fast".
Known-failing files and saved reports may be UTF-8 or UTF-16.`

// runFlags holds the flags of rcc check run.
type runFlags struct {
	*planFlags
	yes              bool
	strict           bool
	failFast         bool
	keep             bool
	seed             uint64
	knownFailingFile string
	local            string
	localNodes       int
	reports          []string

	seeded  bool
	version string // rcc's version
	terms   conformance.Terms
}

func newRunCommand(a *cli.App) *cobra.Command {
	f := &runFlags{planFlags: newPlanFlags()}
	cmd := &cobra.Command{
		Use:   "run [ID...]",
		Short: "run conformance scenarios against a cluster",
		Long:  runHelp,
		Example: `  rcc check run -b kafka-1:9092 --yes
  rcc check run --local 4.4.0 --local-nodes 3 --profile extended
  rcc check run -b kafka-1:9092 --yes \
    --known-failing known.txt --report check.xml
  rcc check run R --hook './broker.sh {action} {broker}' -b kafka-1:9092 --yes`,
		Args: func(cmd *cobra.Command, args []string) error {
			f.seeded = cmd.Flags().Changed("seed")
			f.version = cmd.Root().Version
			if err := f.validate(args); err != nil {
				return err
			}
			if f.local != "" && !cmd.Flags().Changed("allow-admin") {
				f.allowAdmin = true // safe, because the cluster is private to this run
			}
			return f.validateRun(cmd.Flags().Changed("local-nodes"), a)
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := cli.StatedOutcomes(); err != nil {
				return err
			}
			return runSuite(cmd.Context(), a, f)
		},
	}
	f.register(cmd.Flags())
	flags := cmd.Flags()
	flags.BoolVar(&f.yes, "yes", false, "run without prompting")
	flags.BoolVar(&f.strict, "strict", false, "treat warnings as failures")
	flags.BoolVar(&f.failFast, "fail-fast", false, "skip the remaining scenarios after the first failure that is not in --known-failing")
	flags.BoolVar(&f.keep, "keep", false, "keep the created topics and groups")
	flags.Uint64Var(&f.seed, "seed", 0, "use `NUMBER` as the random seed, to reproduce a run (default random)")
	flags.StringVar(&f.knownFailingFile, "known-failing", "", "read the scenarios that are expected to fail from `FILE`")
	flags.StringVar(&f.local, "local", "", "start and check a local cluster: an Apache Kafka `VERSION`, or kfake")
	flags.IntVar(&f.localNodes, "local-nodes", 1, "start `N` brokers with --local")
	flags.StringArrayVar(&f.reports, "report", nil, "also write the report to `FILE` (.json, .md, or .xml for JUnit); may be repeated")
	return cmd
}

// validateRun checks the flags specific to rcc check run and loads the
// known-failing file.
func (f *runFlags) validateRun(nodesSet bool, a *cli.App) error {
	localKafka := f.local != "" && f.local != inProcess
	hasHook := f.hook != "" || localKafka
	switch {
	case f.local == "" && nodesSet:
		return &cli.UsageError{Err: fmt.Errorf("--local-nodes requires --local")}
	case f.local != "" && len(a.Brokers) > 0:
		return &cli.UsageError{Err: fmt.Errorf("--brokers and --local are mutually exclusive"), Hint: "remove -b or --local"}
	case f.local != "" && len(a.Properties)+len(a.PropertyFiles) > 0:
		return &cli.UsageError{Err: fmt.Errorf("client properties and --local are mutually exclusive"), Hint: "remove -X and -F: local brokers use no authentication"}
	case localKafka && !versionPattern.MatchString(f.local):
		return &cli.UsageError{Err: fmt.Errorf("--local %q: want a version of Apache Kafka such as 4.4.0, or %s", f.local, inProcess)}
	case f.localNodes < 1 || f.localNodes > 9:
		return &cli.UsageError{Err: fmt.Errorf("--local-nodes %d: must be between 1 and 9", f.localNodes)}
	case f.profile.Value == string(conformance.Destructive) && len(f.ids) == 0 && !hasHook:
		return &cli.UsageError{Err: fmt.Errorf("--profile destructive requires a hook"), Hint: "pass --hook 'COMMAND {action} {broker}' or --local VERSION"}
	}
	for _, file := range f.reports {
		if err := validateReportPath(file, checkreport.ValidateName); err != nil {
			return err
		}
	}
	f.terms = conformance.Terms{Require: f.require, Strict: f.strict}
	if f.knownFailingFile == "" {
		return nil
	}
	var err error
	f.terms.KnownFailing, f.terms.MayPass, err = checkreport.ReadKnownFailing(f.knownFailingFile)
	return err
}

// validateReportPath rejects a bad extension or a missing directory before the
// run starts.
func validateReportPath(file string, validateName func(string) error) error {
	if err := validateName(file); err != nil {
		return &cli.UsageError{Err: fmt.Errorf("--report %s: %w", file, err)}
	}
	if info, err := os.Stat(filepath.Dir(file)); err != nil || !info.IsDir() {
		return &cli.UsageError{Err: fmt.Errorf("--report %s: the directory does not exist", file)}
	}
	return nil
}

func runSuite(ctx context.Context, a *cli.App, f *runFlags) error {
	if err := a.LoadConfigFor(cli.ConfigUse{IgnoreEnv: f.local != ""}); err != nil {
		return err
	}
	config := f.config()
	config.Keep = f.keep
	if f.failFast {
		config.StopOnFailure = &f.terms
	}
	if f.seeded {
		config.Seed = f.seed
	}
	seeds, closeTarget, err := openTarget(ctx, a, f, &config)
	if err != nil {
		return err
	}
	defer closeTarget()
	outline, err := conformance.Examine(ctx, config)
	if err != nil {
		return clusterError(ctx, a, seeds, err)
	}
	plan := newPlan(a, outline, f.planFlags, seeds, f.keep)
	if f.local == "" && !f.yes {
		if err := confirmRun(ctx, a, plan); err != nil {
			return err
		}
	}
	if err := useConsumerFallback(ctx, a, &config, seeds, f.rate); err != nil {
		return err
	}
	a.Announce("checking %s: %s, about %s; run %s, seed %d", strings.Join(seeds, ","),
		cli.Plural(int64(len(plan.Scenarios)), "scenario"), formatEstimate(f.capTime(plan.Time)), config.RunID, config.Seed)
	return runScenarios(ctx, a, f, config, outline, seeds)
}

// openTarget points config at the cluster under test. With --local, it starts
// that cluster first.
func openTarget(ctx context.Context, a *cli.App, f *runFlags, config *conformance.Config) (seeds []string, closeTarget func(), err error) {
	if f.local == "" {
		seeds, err = useSeeds(a, config, f.rate)
		return seeds, func() {}, err
	}
	cluster, err := startLocal(ctx, a, f.local, f.localNodes, *config)
	if err != nil {
		return nil, nil, err
	}
	if config.Hook == nil {
		config.Hook = cluster.hook
	}
	closeTarget = func() { _ = cluster.close() }
	if err := setTarget(a, config, cluster.addrs, f.rate); err != nil {
		closeTarget()
		return nil, nil, err
	}
	return cluster.addrs, closeTarget, nil
}

// runScenarios runs the scenarios, then saves and prints the report.
func runScenarios(ctx context.Context, a *cli.App, f *runFlags, config conformance.Config, outline *conformance.Examination, seeds []string) error {
	if f.profileIgnored() {
		a.Infof("--profile %s is ignored when IDs are given", f.profile.Value)
	}
	begin := time.Now()
	progress := newRunProgress(a, outline, f.terms)
	waiting, endWait := context.WithCancel(ctx)
	config.Observe = func(e conformance.Event) {
		endWait()
		progress.observe(e)
	}
	var explanation sync.WaitGroup
	explanation.Go(func() { progress.explainWait(waiting, config) })
	progress.start()
	stop := context.AfterFunc(ctx, progress.interrupted)
	report, err := conformance.Run(ctx, config)
	stop()
	endWait()
	explanation.Wait()
	progress.close()
	if err != nil {
		return clusterError(ctx, a, seeds, err)
	}
	r := newReport(a, report, f, ctx.Err() != nil)
	err = publish(a, r, f.reports, !progress.printsResults())
	warnLeftovers(a, report.Left)
	deletable := func(leftover string) bool { return !strings.HasPrefix(leftover, "broker ") } // rcc check cleanup cannot restart brokers
	if f.local == "" && slices.ContainsFunc(report.Left, deletable) {
		a.Warnf("to clean up later, run: %s", cleanupCommandLine(a, time.Since(begin)))
	}
	if f.keep {
		a.Infof("kept the topics and groups prefixed with %s", config.Prefix())
	}
	return r.Err(a, err)
}

func newReport(a *cli.App, report *conformance.Report, f *runFlags, interrupted bool) *checkreport.Report {
	extra := []string{"--seed", fmt.Sprint(report.Seed)}
	if f.local != "" {
		extra = append(extra, "--local", f.local)
		if f.localNodes != 1 {
			extra = append(extra, "--local-nodes", fmt.Sprint(f.localNodes))
		}
	} else {
		extra = append(extra, "--yes")
	}
	return checkreport.New(report, checkreport.Options{
		Terms: f.terms, Selected: f.ids, Rate: f.rate, Interrupted: interrupted, RCCVersion: f.version,
		RepeatCommand: func(id string) string { return runCommandLine(a, f.planFlags, id, f.local != "", extra...) },
	})
}

// printable is the report of a run or an audit.
type printable interface {
	Save(file string) error
	WriteJSON(io.Writer) error
	Text(checkreport.Style) string
}

// publish saves a report to files and writes it to stdout. tree is [checkreport.Style.Tree].
func publish(a *cli.App, r printable, files []string, tree bool) (err error) {
	for _, file := range files {
		if saveErr := r.Save(file); saveErr != nil {
			err = errors.Join(err, fmt.Errorf("saving report: %w", saveErr))
		}
	}
	if a.WantJSON() {
		return cmp.Or(err, a.WriteOutput(r.WriteJSON))
	}
	style := checkreport.Style{Width: checkreport.DefaultWidth, Color: a.UseColor(a.Stdout), Tree: tree}
	if cli.IsTerminal(a.Stdout) {
		style.Width = max(60, cli.TerminalWidth(a.Stdout))
	}
	return cmp.Or(err, a.WriteOutput(func(w io.Writer) error {
		_, err := io.WriteString(w, r.Text(style))
		return err
	}))
}
