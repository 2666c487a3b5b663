// Package lag implements rcc lag, which reports the lag of consumer groups as a
// read_committed consumer experiences it.
package lag

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
)

const help = `Show the lag of consumer groups at read_committed, whichever client they use.
-g selects groups, topics select all groups that consume them, and both together
select those groups on those topics. rcc never joins a group or commits.

READABLE is the number of offsets from the committed offset to the last stable
offset (LSO). It is 0 if they hold only markers and aborted records, which rcc
checks by reading up to the first deliverable record. HELD-BACK is the number of
offsets from the LSO to the high watermark (HW), which wait for a transaction.

An offset commit in an open transaction is shown as pending and does not count.
A member that starts on its partition waits until the transaction ends.

Brokers omit groups and topics that you may not describe. If that can affect the
report, rcc warns, and --max-readable is unknown. In alerts, name both the groups
and their topics.

The exit code is 3 if a group exceeds --max-readable, or else 4 if anything is
unknown.`

const (
	watchInterval = 2 * time.Second
	clearScreen   = "\x1b[H\x1b[J"
	// responseTimeout leaves time to retry on another broker if one hangs.
	responseTimeout = 4 * time.Second
)

type options struct {
	selection
	watch       bool
	maxReadable limit

	maxPartitionBytes int32 // of the client config
}

// limit is a flag that holds a number of offsets, or off.
type limit int64

const off limit = -1

func (*limit) Type() string { return "N|off" }

func (*limit) Words() []string { return []string{"off"} }

func (l *limit) String() string {
	if *l == off {
		return "off"
	}
	return strconv.FormatInt(int64(*l), 10)
}

func (l *limit) Set(s string) error {
	if strings.EqualFold(s, "off") {
		*l = off
		return nil
	}
	n, err := strconv.ParseUint(s, 10, 63)
	if err != nil {
		return errors.New("expected a non-negative number or off")
	}
	*l = limit(n)
	return nil
}

// NewCommand returns the rcc lag command.
func NewCommand(a *cli.App) *cobra.Command {
	o := options{selection: selection{classify: 10_000}, maxReadable: off}
	cmd := &cobra.Command{
		Use:   "lag [-g GROUP]... [TOPIC[/PARTITION]...]",
		Short: "show the readable and held-back lag of consumer groups",
		Long:  help + cli.CreatesOffsetsTopicHelp,
		Example: `  rcc lag -g billing
  rcc lag orders --watch
  rcc lag -g billing orders --max-readable 1000 -J`,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			selected, err := cli.ParseSelection(append(o.topics, args...), nil)
			if err != nil {
				return err
			}
			o.groups, o.topics, o.partitions = cli.Unique(o.groups), selected.Topics, selected.Partitions
			if err := o.validate(); err != nil {
				return err
			}
			return run(cmd.Context(), a, o)
		},
	}
	flags := cmd.Flags()
	flags.StringArrayVarP(&o.groups, "group", "g", nil, "report consumer group `GROUP`; may be repeated")
	flags.StringSliceVarP(&o.topics, "topic", "t", nil, "report `TOPIC`, instead of an argument")
	flags.BoolVar(&o.watch, "watch", false, "repeat every 2 seconds until interrupted")
	flags.Var(&o.maxReadable, "max-readable", "exit with 3 if a group's total readable lag exceeds N")
	flags.Var(&o.classify, "classify", "search at most N offsets per partition for a deliverable record")
	return cmd
}

func (o options) validate() error {
	switch {
	case slices.ContainsFunc(o.groups, func(g string) bool { return g == "" || len(g) > math.MaxInt16 }):
		return &cli.UsageError{Err: fmt.Errorf("--group must have 1 to %d bytes", math.MaxInt16)}
	case len(o.groups) == 0 && len(o.topics) == 0:
		return &cli.UsageError{Err: errors.New("no group or topic given"), Hint: "pass -g GROUP, one or more topics, or both"}
	}
	return nil
}

func run(ctx context.Context, a *cli.App, o options) error {
	if err := a.LoadConfig(); err != nil {
		return err
	}
	seeds, err := a.Seeds()
	if err != nil {
		return err
	}
	opts := append([]kgo.Opt{kgo.RequestTimeoutOverhead(responseTimeout)}, a.ClientOptions("lag", seeds)...)
	client, err := a.Dial(ctx, seeds, opts)
	if err != nil {
		return &cli.UndecidedError{Err: err}
	}
	defer client.Close()
	a.FlushNotes()
	o.maxPartitionBytes = a.Config.MaxPartitionBytes
	if o.watch {
		return watch(ctx, a, client, o)
	}
	r := measure(ctx, client, o)
	err = writeReport(a, r, "", "")
	if ctx.Err() != nil {
		return cli.ErrInterrupted
	}
	if err != nil && !cli.IsClosedPipe(err) { // a closed pipe must not hide the verdict
		return err
	}
	return &cli.ExitCodeError{Code: r.exitCode()}
}

func measure(ctx context.Context, client *kgo.Client, o options) report {
	leaders := &leader.Client{Kgo: client, RetryTimeout: retryTimeout, MaxPartitionBytes: o.maxPartitionBytes}
	return newReport(collect(ctx, leaders, o.selection), o.maxReadable)
}

// watch prints reports until it is interrupted or stdout fails.
func watch(ctx context.Context, a *cli.App, client *kgo.Client, o options) error {
	for {
		r := measure(ctx, client, o)
		if ctx.Err() != nil {
			return cli.ErrInterrupted
		}
		header := r.Time.Format(time.RFC3339) + "\n"
		if cli.IsTerminal(a.Stdout) {
			header = clearScreen + header
		}
		if err := writeReport(a, r, header, "\n"); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return cli.ErrInterrupted
		case <-time.After(watchInterval):
		}
	}
}

// writeReport prints r in one write. The header and footer apply only to text.
func writeReport(a *cli.App, r report, header, footer string) error {
	r.NextCommands = r.nextCommands(a.ConnectionFlags())
	return a.WriteOutput(func(w io.Writer) error {
		if a.WantJSON() {
			return cli.WriteJSON(w, r)
		}
		_, err := io.WriteString(w, header+r.text(a.ConnectionFlags())+footer)
		return err
	})
}
