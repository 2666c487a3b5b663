// Package check implements rcc check, which plans and runs the conformance suite.
package check

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
)

const checkHelp = `Check whether a cluster implements read_committed correctly.

Each scenario produces a test case, such as an open transaction, interleaved
aborts or a zombie producer, and verifies every response against the full log of
the partition.

Without a subcommand, rcc check changes nothing and prints the plan: the
resources that a run creates, the ACLs it needs, and anything it cannot delete.
"rcc check run" executes the plan. All resource names start with rcconf-<run ID>.
The run deletes its topics and groups when it ends, even if it is interrupted.

"rcc check audit" checks existing topics instead, and needs only READ on them.
"rcc check client" checks a consumer program, and needs no cluster.

# Exit codes of run, in order of precedence
  130  interrupted; the report is partial
  2    usage error
  3    the cluster failed a scenario, or a known-failing scenario passed
  4    no verdict: the cluster is unreachable, a required scenario is undecided
       (skipped or inconclusive), or every scenario is undecided
  1    any other error
  0    passed

A scenario is required if --require names it, or if it is selected, has class
MUST or LIVE, and has its prerequisites: cluster features, enough brokers, --hook
or --allow-admin.`

// planFlags holds the flags that check, plan, list and run share.
type planFlags struct {
	profile     cli.Choice
	ids         []string // scenario IDs and families from the arguments
	require     []string
	parallel    int
	slow        float64
	maxTime     time.Duration
	soakTime    time.Duration
	rate        float64
	topicConfig []string
	reuseTopics bool
	allowAdmin  bool
	hook        string
}

func newPlanFlags() *planFlags {
	words := make([]string, len(conformance.Profiles))
	for i, p := range conformance.Profiles {
		words[i] = string(p)
	}
	return &planFlags{profile: cli.Choice{Allowed: words, Value: string(conformance.Standard)}}
}

func (f *planFlags) register(flags *pflag.FlagSet) {
	flags.Var(&f.profile, "profile", "without IDs, run the scenarios of `PROFILE`: "+strings.Join(f.profile.Allowed, ", "))
	flags.StringSliceVar(&f.require, "require", nil, "also run these `ID`s or families, and exit with 4 if one is skipped or inconclusive")
	flags.IntVar(&f.parallel, "parallel", conformance.DefaultParallel, "run up to `N` scenarios concurrently")
	flags.Float64Var(&f.slow, "slow", 1, "multiply all timeouts by `N`")
	flags.DurationVar(&f.maxTime, "max-time", 0, "stop starting scenarios after `DURATION`, such as 2m")
	flags.DurationVar(&f.soakTime, "soak-time", conformance.DefaultSoakTime, "repeat random histories in X-05 for `DURATION`, such as 6h")
	flags.Float64Var(&f.rate, "rate", 0, "limit reads to `MB/s` across all connections; does not extend timeouts (see --slow)")
	flags.StringArrayVar(&f.topicConfig, "topic-config", nil, "set `KEY=VALUE` on the created topics; may be repeated")
	flags.BoolVar(&f.reuseTopics, "reuse-topics", false, "share a few topics with many partitions, except in scenarios that need special topic configs")
	flags.BoolVar(&f.allowAdmin, "allow-admin", false, "run scenarios that need cluster-level ACLs")
	flags.StringVar(&f.hook, "hook", "", "shell `COMMAND` that applies {action} (kill, stop, start, pause, resume) to broker {broker}")
}

// profileIgnored reports whether an explicit --profile has no effect. When IDs
// are given, the profile selects nothing and only extended and soak change how
// some scenarios run.
func (f *planFlags) profileIgnored() bool {
	return len(f.ids) > 0 && (f.profile.Value == string(conformance.Smoke) || f.profile.Value == string(conformance.Destructive))
}

// capTime limits d to --max-time.
func (f *planFlags) capTime(d time.Duration) time.Duration {
	if f.maxTime > 0 {
		return min(d, f.maxTime)
	}
	return d
}

const hookHint = "example: --hook 'ssh broker-{broker} kafka-ctl {action}'"

// validate checks the flags and arguments without connecting, and stores the
// arguments in f.ids.
func (f *planFlags) validate(args []string) error {
	for _, arg := range args {
		if err := cli.RejectBareProperty(arg); err != nil {
			return err
		}
	}
	f.ids = args
	switch {
	case f.parallel < 1:
		return &cli.UsageError{Err: fmt.Errorf("--parallel %d: must be at least 1", f.parallel)}
	case f.slow < 0.1:
		return &cli.UsageError{Err: fmt.Errorf("--slow %g: must be at least 0.1", f.slow)}
	case f.rate < 0:
		return &cli.UsageError{Err: fmt.Errorf("--rate %g: must not be negative", f.rate)}
	case f.maxTime < 0:
		return &cli.UsageError{Err: fmt.Errorf("--max-time %s: must not be negative", f.maxTime)}
	case f.soakTime <= 0:
		return &cli.UsageError{Err: fmt.Errorf("--soak-time %s: must be positive", f.soakTime)}
	case f.hook != "" && !strings.Contains(f.hook, "{broker}"):
		return &cli.UsageError{Err: fmt.Errorf("--hook must contain {broker}"), Hint: hookHint}
	case f.hook != "" && !strings.Contains(f.hook, "{action}"):
		return &cli.UsageError{Err: fmt.Errorf("--hook must contain {action}"), Hint: hookHint}
	}
	given := make(map[string]string)
	for _, c := range f.topicConfig {
		key, _, ok := strings.Cut(c, "=")
		if !ok || key == "" {
			return &cli.UsageError{Err: fmt.Errorf("--topic-config %q: want KEY=VALUE", c)}
		}
		if earlier, repeated := given[key]; repeated && earlier != c {
			return &cli.UsageError{Err: fmt.Errorf("--topic-config %q contradicts %q", c, earlier)}
		}
		given[key] = c
	}
	for _, selector := range append(append([]string{}, args...), f.require...) {
		if err := validateSelector(selector); err != nil {
			return err
		}
	}
	return nil
}

// validateSelector returns a usage error unless word is a scenario ID or a
// family.
func validateSelector(word string) error {
	var ids []string
	for _, s := range conformance.Scenarios() {
		if strings.EqualFold(s.ID, word) || strings.EqualFold(s.Family(), word) {
			return nil
		}
		ids = append(ids, s.ID)
	}
	hint := cli.DidYouMean(nearestID(word, ids))
	if strings.HasPrefix(strings.ToUpper(word), "U") {
		hint = "the invariants are U1 to U13, and every scenario checks them; see: rcc check about U"
	}
	if cases, _ := splitCases([]string{word}); len(cases) > 0 {
		hint = "family K is for consumer programs; see: rcc check client --help"
	}
	return &cli.UsageError{Err: fmt.Errorf("%q is neither a scenario nor a family", word), Hint: hint}
}

// nearestID is [cli.Nearest] for upper-case IDs.
func nearestID(word string, ids []string) string {
	lower := make([]string, len(ids))
	for i, id := range ids {
		lower[i] = strings.ToLower(id)
	}
	return strings.ToUpper(cli.Nearest(word, lower))
}

// config converts the flags to a configuration with a new run ID. [setTarget]
// adds the cluster.
func (f *planFlags) config() conformance.Config {
	c := conformance.Config{
		RunID: conformance.NewRunID(), Profile: conformance.Profile(f.profile.Value), Select: f.ids, Require: f.require,
		Seed: rand.Uint64N(1 << 32), Slow: f.slow, Parallel: f.parallel, MaxTime: f.maxTime, AllowAdmin: f.allowAdmin,
		SoakTime: f.soakTime, ReuseTopics: f.reuseTopics, TopicConfig: map[string]string{},
	}
	for _, pair := range f.topicConfig {
		key, value, _ := strings.Cut(pair, "=")
		c.TopicConfig[key] = value
	}
	if f.hook != "" {
		c.Hook = shellHook(f.hook)
	}
	return c
}

// NewCommand returns the rcc check command.
func NewCommand(a *cli.App) *cobra.Command {
	f := newPlanFlags()
	cmd := &cobra.Command{
		Use:   "check",
		Short: "check whether a cluster implements read_committed correctly",
		Long:  checkHelp,
		Example: `  rcc check -b kafka-1:9092
  rcc check run -b kafka-1:9092 --yes
  rcc check run --local 4.4.0
  rcc check run A L-07 -b kafka-1:9092 --yes --report a.json --report a.xml
  rcc check audit orders -b kafka-1:9092
  rcc check about A-02`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return unknownSubcommand(cmd, args[0])
			}
			if err := f.validate(nil); err != nil {
				return err
			}
			return printPlan(cmd.Context(), a, f)
		},
	}
	f.register(cmd.Flags())
	cmd.AddCommand(newRunCommand(a), newAuditCommand(a), newClientCommand(a), newPlanCommand(a), newListCommand(a), newAboutCommand(a),
		newReplayCommand(a), newMatrixCommand(a), newStatementCommand(a), newCleanupCommand(a))
	completeScenarios(cmd)
	return cmd
}

// UnknownCommand returns a usage error that lists root's subcommands and
// suggests the one closest to word.
func unknownSubcommand(cmd *cobra.Command, word string) error {
	if validateSelector(word) == nil {
		return &cli.UsageError{Err: fmt.Errorf("unknown command %q", word), Hint: "did you mean rcc check run " + word + "?"}
	}
	return cli.UnknownCommand(cmd, word)
}

func validateArgs(f *planFlags) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error { return f.validate(args) }
}

// confirmRun prints the plan and prompts for confirmation.
func confirmRun(ctx context.Context, a *cli.App, plan *Plan) error {
	if !cli.IsTerminal(a.Stdin) || !cli.IsTerminal(a.Stderr) {
		return &cli.UsageError{Err: fmt.Errorf("a run creates topics on the cluster and needs confirmation"), Hint: "review the plan (rcc check -b HOST:PORT), then pass --yes"}
	}
	_, _ = io.WriteString(a.Stderr, plan.text())
	return confirm(ctx, a, "\nstart the run? [y/N] ")
}

// confirm prints the prompt and returns nil if the user enters y or yes.
func confirm(ctx context.Context, a *cli.App, prompt string) error {
	_, _ = io.WriteString(a.Stderr, prompt)
	reply := make(chan string, 1)
	go func() { // stays blocked on stdin if ctx is canceled
		line, _ := bufio.NewReader(a.Stdin).ReadString('\n')
		reply <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return cli.ErrInterrupted
	case word := <-reply:
		if word == "y" || word == "yes" {
			return nil
		}
		a.Warnf("canceled; nothing was changed")
		return &cli.ExitCodeError{Code: cli.ExitOK} // declining is not a failure
	}
}
