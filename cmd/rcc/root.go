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

const rootHelp = `rcc reads Kafka topics at read_committed, shows which records are delivered,
dropped or held back by open transactions, and checks brokers for conformance.`

// newCommandLine returns the command tree with cobra's own commands, and with the
// conventions that all flags follow.
func newCommandLine(a *cli.App) *cobra.Command {
	root := newRootCommand(a)
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	addCompletionExamples(root)
	cli.AcceptUsualSpellings(root)
	cli.RejectRepeats(root)
	return root
}

func newRootCommand(a *cli.App) *cobra.Command {
	root := cli.NewGroupCommand("rcc", "read Kafka topics at read_committed and check brokers for conformance", rootHelp+"\n\n"+helpTopicList())
	root.Example = `  rcc demo
  rcc consume orders -b kafka-1:9092 --until stable
  rcc help exit-codes`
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

	root.SetHelpCommand(newHelpCommand(a, root))
	root.AddCommand(consume.NewCommand(a), demo.NewCommand(a), check.NewCommand(a), txn.NewCommand(a), lag.NewCommand(a), offline.NewCommand(a))
	root.AddCommand(inspect.NewExplainCommand(a), inspect.NewCountCommand(a), inspect.NewTimelineCommand(a), exporter.NewCommand(a))
	cli.CompleteFlags(root)
	return root
}

// archiveVersion is set by .ci/archives, with the linker's -X. Go records a version only from a
// tag, and an archive can be built without one.
var archiveVersion string

// version returns the archive's version, or else the module version from the build information.
func version() string {
	if archiveVersion != "" {
		return archiveVersion
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" {
		return info.Main.Version
	}
	return "unknown"
}
