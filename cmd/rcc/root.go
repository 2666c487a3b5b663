package main

import (
	"fmt"
	"io"
	"runtime/debug"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/check"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/consume"
	"example.com/readcommitted/cmd/rcc/internal/demo"
	"example.com/readcommitted/cmd/rcc/internal/exporter"
	"example.com/readcommitted/cmd/rcc/internal/inspect"
	"example.com/readcommitted/cmd/rcc/internal/lag"
	"example.com/readcommitted/cmd/rcc/internal/offline"
	"example.com/readcommitted/cmd/rcc/internal/txn"
)

const rootHelp = `rcc reads Kafka topics at read_committed and shows which records are delivered,
dropped or held back by open transactions. It also checks brokers for conformance.

Data goes to stdout and everything else to stderr. Control characters in records
are escaped, unless -f writes to a file or pipe.

-F reads client properties from a file, like kcat -F or Java's --command-config,
and -X sets a single property. Both accept librdkafka and Java client names.
Precedence: -b, -X, -F, RCC_BROKERS. Keep secrets in a file with mode 0600,
because other users can see command lines.

Kafka creates its internal topics on first use. On a new cluster, rcc lag -g can
create __consumer_offsets, and rcc txn describe and the dry run of rcc txn
terminate can create __transaction_state. Other reads create nothing.

-v prints a debug log of the Kafka client; without a command, it prints the version.
"rcc completion --help" explains how to set up shell completion.

Choices may be in any case, with - or _. Integers may have leading zeros. A
duration is 90s, 1d12h, 2w or "5 minutes", and a rate is a number of MB/s, or
500kB/s or 20MiB/s. The values of a repeated list flag add up, and a later -F or
-X overrides an earlier one. Any other flag must have the same value each time.

On SIGINT, SIGTERM or SIGHUP, rcc commits and cleans up before it exits. Under
nohup it ignores SIGHUP.

Exit codes:
  0    success
  1    error
  2    usage error
  3    findings: a failed check, blocked partition, high lag or corrupt data
  4    no verdict: the evidence is incomplete
  130  interrupted

lag, txn blocked, txn hanging and check give a verdict. They exit with 4, where
other commands exit with 1, for an unreachable cluster, a rejected login, or a
missing topic, partition, path or ACL. Special cases:
  - Without an ACL, txn list, describe and producers print the permitted results
    and exit with 4.
  - txn abort exits with 4 if it connects but cannot inspect the partition.
  - --from or @OFFSET beyond the end gives 4 for a verdict, and otherwise 0.
  - A corrupt batch gives 3, but 4 for lag, whose 3 means high lag.
  - consume exits with 3 if it has printed aborted records or skipped committed
    ones, and with 4 if --require-markers cannot decide a batch.
  - A path that is not a Kafka log gives 4.
  - An unresponsive broker can fail the lookup of a coordinator on another
    broker, until the cluster removes it from its metadata. This affects lag,
    consume -g, and txn list, describe and terminate.`

// newCommandLine returns the command tree with cobra's own commands, and with the
// conventions that all flags follow.
func newCommandLine(a *cli.App) *cobra.Command {
	root := newRootCommand(a)
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	cli.AcceptUsualSpellings(root)
	cli.RejectRepeats(root)
	return root
}

func newRootCommand(a *cli.App) *cobra.Command {
	root := cli.NewGroupCommand("rcc", "read Kafka topics at read_committed and check brokers for conformance", rootHelp)
	root.Example = `  rcc consume orders -b kafka-1:9093 -F client.properties
  rcc consume orders -F client.properties -X isolation.level=read_uncommitted
  rcc check -b kafka-1:9093 -F client.properties

  where client.properties contains:
    bootstrap.servers=kafka-1:9093,kafka-2:9093
    security.protocol=SASL_SSL
    ssl.ca.location=/etc/kafka/ca.pem
    sasl.mechanism=SCRAM-SHA-256
    sasl.username=alice
    sasl.password=...`
	root.Version = version()
	root.SilenceErrors = true
	root.SilenceUsage = true
	root.SetIn(a.Stdin)
	root.SetOut(a.Stdout)
	root.SetErr(a.Stderr)
	root.SetFlagErrorFunc(cli.FlagError)
	root.SetGlobalNormalizationFunc(cli.FlagAlias)
	root.SetHelpFunc(cli.WriteHelp)

	a.RegisterFlags(root.PersistentFlags())
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error { return a.ValidateFlags(cmd.Flags()) }
	showHelp := root.RunE
	root.RunE = func(cmd *cobra.Command, args []string) error {
		if !a.Verbose || len(args) > 0 {
			return showHelp(cmd, args)
		}
		return a.WriteOutput(func(w io.Writer) error { // without a command, -v means --version
			_, err := fmt.Fprintln(w, "rcc version", root.Version)
			return err
		})
	}

	root.SetHelpCommand(newHelpCommand(root))
	root.AddCommand(consume.NewCommand(a), demo.NewCommand(a), check.NewCommand(a), txn.NewCommand(a), lag.NewCommand(a), offline.NewCommand(a))
	root.AddCommand(inspect.NewExplainCommand(a), inspect.NewCountCommand(a), inspect.NewTimelineCommand(a), exporter.NewCommand(a))
	cli.CompleteFlags(root)
	return root
}

// newHelpCommand replaces cobra's help command, which prints the root help for
// an unknown command instead of failing.
func newHelpCommand(root *cobra.Command) *cobra.Command {
	return &cobra.Command{
		Use:   "help [COMMAND]",
		Short: "show help for a command",
		RunE: func(_ *cobra.Command, args []string) error {
			cmd, rest, err := root.Find(args)
			if err != nil {
				return err
			}
			if len(rest) > 0 {
				return cli.UnknownCommand(root, rest[0])
			}
			return cmd.Help()
		},
	}
}

// version returns the module version from the build information.
func version() string {
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" {
		return info.Main.Version
	}
	return "unknown"
}
