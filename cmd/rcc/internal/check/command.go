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

const checkHelp = `Judge whether a cluster honours read_committed.

Scenarios make situations with producers of their own (a transaction left open,
an abort in the middle of others, a zombie that writes on) and compare every
answer with the partition's whole log. Alone, this command prints the plan of a
run and touches nothing: what would be made, the rights that it takes, and what
stays behind. "rcc check run" carries it out.

Everything that a run makes has a name that begins with rcconf- and the run's ID,
and is removed at its end, also after an interrupt.

Exit codes of run, the first that applies: 130 interrupted, with a partial
report; 2 wrong command line; 3 the cluster failed, or something passed that was
known to fail; 4 could not judge: a scenario that is required was not decided, or
none was, or no cluster answers; 1 error; 0 otherwise. Required are the chosen
scenarios of class MUST and LIVE, less those that the cluster's features rule out,
and those of --require.`

// planFlags holds the flags that check, plan, list and run share.
type planFlags struct {
	profile     cli.Choice
	ids         []string // scenario IDs and families from the arguments
	require     []string
	parallel    int
	slow        float64
	maxTime     time.Duration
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
	flags.Var(&f.profile, "profile", "scenarios to choose where no IDs are given")
	flags.StringSliceVar(&f.require, "require", nil, "`ID`s or families that have to be decided too")
	flags.IntVar(&f.parallel, "parallel", conformance.DefaultParallel, "scenarios at once; `N`")
	flags.Float64Var(&f.slow, "slow", 1, "multiply all bounds on time by `N`")
	flags.DurationVar(&f.maxTime, "max-time", 0, "begin no scenario after this `TIME`, such as 2m")
	flags.Float64Var(&f.rate, "rate", 0, "read no more than `MB/s` from the cluster, all connections together; bounds on time stay, see --slow")
	flags.StringArrayVar(&f.topicConfig, "topic-config", nil, "configuration of the topics, `KEY=VALUE`; may be repeated")
	flags.BoolVar(&f.reuseTopics, "reuse-topics", false, "let scenarios share few topics with many partitions; not those that need one with settings of its own")
	flags.BoolVar(&f.allowAdmin, "allow-admin", false, "run scenarios that need rights on the whole cluster")
	flags.StringVar(&f.hook, "hook", "", "shell `COMMAND` that does {action} (kill, stop, start, pause, resume) to broker {broker}")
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

const hookHint = "such as --hook 'ssh broker-{broker} kafka-ctl {action}'"

// validate checks the flags and arguments without connecting, and stores the
// arguments in f.ids.
func (f *planFlags) validate(args []string) error {
	for _, word := range args {
		if err := cli.RejectBareProperty(word); err != nil {
			return err
		}
	}
	f.ids = args
	switch {
	case f.parallel < 1:
		return &cli.UsageError{Err: fmt.Errorf("parallel %d: want 1 or more", f.parallel)}
	case f.slow < 0.1:
		return &cli.UsageError{Err: fmt.Errorf("slow %g: want 0.1 or more", f.slow)}
	case f.rate < 0:
		return &cli.UsageError{Err: fmt.Errorf("rate %g: want MB/s above zero", f.rate)}
	case f.maxTime < 0:
		return &cli.UsageError{Err: fmt.Errorf("max-time %s: want a time above zero", f.maxTime)}
	case f.hook != "" && !strings.Contains(f.hook, "{broker}"):
		return &cli.UsageError{Err: fmt.Errorf("hook without {broker}"), Hint: hookHint}
	case f.hook != "" && !strings.Contains(f.hook, "{action}"):
		return &cli.UsageError{Err: fmt.Errorf("hook without {action}"), Hint: hookHint}
	}
	for _, c := range f.topicConfig {
		if key, _, ok := strings.Cut(c, "="); !ok || key == "" {
			return &cli.UsageError{Err: fmt.Errorf("topic-config %q: want KEY=VALUE", c)}
		}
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
	return &cli.UsageError{Err: fmt.Errorf("%q is neither a scenario nor a family", word), Hint: cli.DidYouMean(nearestID(word, ids))}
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
		ReuseTopics: f.reuseTopics, TopicConfig: map[string]string{},
	}
	for _, word := range f.topicConfig {
		key, value, _ := strings.Cut(word, "=")
		c.TopicConfig[key] = value
	}
	if f.hook != "" {
		c.Hook = shellHook(f.hook)
	}
	return c
}

func NewCommand(a *cli.App) *cobra.Command {
	f := newPlanFlags()
	cmd := &cobra.Command{
		Use:   "check",
		Short: "judge whether a cluster honours read_committed",
		Long:  checkHelp,
		Example: `  rcc check -b kafka-1:9092
  rcc check run -b kafka-1:9092 --yes
  rcc check run --local 4.4.0
  rcc check run A L-07 -b kafka-1:9092 --yes --report check.json --report check.xml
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
	cmd.AddCommand(newRunCommand(a), newPlanCommand(a), newListCommand(a), newAboutCommand(a),
		newReplayCommand(a), newMatrixCommand(a), newStatementCommand(a), newCleanupCommand(a))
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
		return &cli.UsageError{Err: fmt.Errorf("a run makes topics on the cluster, and nobody confirmed it"), Hint: "look at the plan (rcc check -b HOST:PORT), then give --yes"}
	}
	_, _ = io.WriteString(a.Stderr, plan.text())
	return confirm(ctx, a, "\nrun it now? [y/N] ")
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
		a.Warnf("nothing was done")
		return &cli.ExitCodeError{Code: cli.ExitOK} // declining is not a failure
	}
}
