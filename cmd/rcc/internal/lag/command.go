// Package lag implements rcc lag, which reports the lag of consumer groups as a
// read_committed consumer experiences it. Its [Collector] also serves rcc exporter.
package lag

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/contexts"
)

const help = `Show the lag of consumer groups at read_committed, whichever client they use.
-g selects groups, topics select all groups that consume them, and both together
select those groups on those topics. rcc never joins a group or commits.

# Columns
READABLE is an upper bound: the number of offsets from the committed offset to
the last stable offset (LSO). It is 0 if they hold only markers and aborted
records, which rcc checks by reading up to the first deliverable record.
HELD-BACK is the number of offsets from the LSO to the high watermark (HW), which
wait for a transaction.
AGE is the age of the first deliverable record, by its timestamp.

A worker with rcworker's IsolateKeys commits the offset of its oldest unfinished
record, and the commit's metadata says which later records are finished. STATUS
then shows the number of unfinished keys and the "described" lag: the offsets of
READABLE that are finished, or wait for an unfinished key. If only markers and
aborted records follow those offsets, they do not count as lag. --max-readable
and --max-age still apply to all of READABLE, including the described lag.

An offset commit in an open transaction is shown as pending and does not count.
A member that starts on its partition waits until the transaction ends. A pending
commit changes neither the status nor the exit code. If it stays, "rcc txn blocked
__consumer_offsets" finds the transaction.

# Exit codes and unknown lag
The exit code is 3 if a group exceeds --max-readable or --max-age, or else 4 if
anything is unknown. Without a commit, lag counts from the log start; a limit
that only such lag exceeds is unknown.

A limit is also unknown if no group was found, or no group consumes a named
topic. --max-age is unknown if the oldest unread record was not found or has no
usable timestamp (none, or over a minute in the future), or if retention has
deleted two or more unread offsets.

A row is unknown if its requests fail for 5 s; if the group, the topic or an ACL
is missing; if the commit or its leader epoch is ahead of the log, as after a
topic is recreated; or if empty fetches may be either compaction or slow tiered
storage, which DESCRIBE_CONFIGS on the topic helps to tell apart. Share groups,
and Streams groups with neither tasks nor commits, are unknown with -g, and
otherwise get a warning. Kafka does not list a group's first commit on a topic
while it is pending; name the group and the topic to see it.

# ACLs
Brokers omit groups and topics that you may not describe. If that can affect the
report, rcc warns, and the result of a limit (--max-readable or --max-age) is unknown. In alerts, name both the groups and
their topics.

With only topics, the report is complete if you may describe the cluster or
every group. With only groups, it is complete if each has an assignment, or you
may describe every topic. A DENY rule that overrides a wildcard grant is not
detected. The checks use the names <any> and rcc-probe-N, which can appear in
the authorizer's log. DESCRIBE on __consumer_offsets and on all groups lets rcc
check that no group is missed while its coordinator moves. With --classify off,
DESCRIBE on the topics replaces READ.

# JSON
-J prints one line per report, with these keys:
  schema, time   readcommitted.lag/1, and the time in RFC 3339 format
  groups         group, state, members, readable_lag, held_back,
                 readable_lag_seconds (the highest), unknown and pending_commits
                 (row counts), over_limit (for --max-readable), over_max_age
  partitions     group, topic, partition, committed_offset, log_start_offset,
                 last_stable_offset, high_watermark, readable_lag, held_back,
                 markers, aborted_records, status, reason, pending_commit,
                 readable_lag_seconds, assigned (to a member or an active
                 Streams task), deleted_unread (if more than one offset), and
                 with --max-age held_back_seconds
  both           described_lag and unfinished_keys, only with IsolateKeys
  warnings       where ACLs may hide rows, and the groups that are not covered
  next_commands  the commands that find the blocking transactions

Unknown values are null, as is partition if a whole topic, group or listing
failed. markers and aborted_records are 0 unless nothing is deliverable.
pending_commit, pending_commits, deleted_unread, warnings and next_commands are
omitted if they are false, 0 or empty.`

const (
	watchInterval        = 2 * time.Second
	timeoutCheckInterval = time.Second
	clearScreen          = "\x1b[H\x1b[J"
)

type options struct {
	Selection
	limits
	watch, allGroups               bool
	excludedGroups, excludedTopics cli.Exclusion
}

// Limit is a flag that holds a number of offsets, or off.
type Limit int64

const off Limit = -1

// Type implements pflag.Value.
func (*Limit) Type() string { return "N|off" }

// Words returns the completions of the flag.
func (*Limit) Words() []string { return []string{"off"} }

func (l *Limit) String() string {
	if *l == off {
		return "off"
	}
	return strconv.FormatInt(int64(*l), 10)
}

// Set implements pflag.Value.
func (l *Limit) Set(s string) error {
	if strings.EqualFold(s, "off") {
		*l = off
		return nil
	}
	n, err := strconv.ParseUint(s, 10, 63)
	if err != nil {
		return errors.New("expected a non-negative number or off")
	}
	*l = Limit(n)
	return nil
}

// NewCommand returns the rcc lag command.
func NewCommand(a *cli.App) *cobra.Command {
	o := options{Selection: Selection{Classify: DefaultClassify}}
	o.maxReadable = off
	cmd := &cobra.Command{
		Use:   "lag [-g GROUP]... [TOPIC[/PARTITION]...]",
		Short: "show the readable and held-back lag of consumer groups",
		Long:  help + cli.CreatesOffsetsTopicHelp,
		Example: `  rcc lag -g billing
  rcc lag orders --watch
  rcc lag --all-groups --max-age 5m
  rcc lag -g billing orders --max-readable 1000 -J`,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			selected, err := cli.ParseSelection(append(o.Topics, args...), nil)
			if err != nil {
				return err
			}
			o.Groups = cli.Unique(o.Groups)
			o.Topics = selected.Topics
			o.partitions = selected.Partitions
			o.heldBackAge = cmd.Flags().Changed("max-age")
			if err := o.validate(); err != nil {
				return err
			}
			if err := o.applyExclusions(); err != nil {
				return err
			}
			if !o.heldBackAge {
				o.maxAge = noLimits.maxAge
			}
			return run(cmd.Context(), a, o)
		},
	}
	flags := cmd.Flags()
	flags.StringArrayVarP(&o.Groups, "group", "g", nil, "report consumer group `GROUP`; may be repeated")
	flags.BoolVar(&o.allGroups, "all-groups", false, "report every consumer group")
	flags.StringSliceVarP(&o.Topics, "topic", "t", nil, "report `TOPIC`, instead of an argument")
	o.excludedGroups.Register(flags, "group")
	o.excludedTopics.Register(flags, "topic")
	flags.BoolVar(&o.watch, "watch", false, "repeat every 2 seconds until interrupted")
	flags.Var(&o.maxReadable, "max-readable", "exit with 3 if a group's total readable lag exceeds N")
	flags.DurationVar(&o.maxAge, "max-age", 0, "exit with 3 if a group's oldest unread record, readable or held back, is older than `DURATION`")
	flags.Var(&o.Classify, "classify", "search at most N offsets or 32 MiB per partition for a deliverable record")
	return cmd
}

func (o options) validate() error {
	switch {
	case slices.ContainsFunc(o.Groups, func(g string) bool { return g == "" || len(g) > math.MaxInt16 }):
		return &cli.UsageError{Err: fmt.Errorf("--group must have 1 to %d bytes", math.MaxInt16)}
	case o.allGroups && len(o.Groups) > 0:
		return &cli.UsageError{Err: errors.New("--all-groups contradicts --group")}
	case len(o.Groups) == 0 && len(o.Topics) == 0 && !o.allGroups:
		return &cli.UsageError{Err: errors.New("no group or topic given"), Hint: "pass -g GROUP, one or more topics, or --all-groups"}
	case o.maxAge < 0:
		return &cli.UsageError{Err: errors.New("--max-age must not be negative")}
	case o.heldBackAge && o.Classify <= 0:
		return &cli.UsageError{Err: errors.New("--max-age reads records, which this value of --classify prevents")}
	}
	return nil
}

func (o *options) applyExclusions() error {
	if len(o.Groups) == 0 { // otherwise a filter would add the listed groups to the named ones
		o.MatchGroup = o.excludedGroups.Keeps
	}
	o.MatchTopic = o.excludedTopics.Keeps
	return cmp.Or(o.excludedGroups.Parse(o.Groups), o.excludedTopics.Parse(o.Topics))
}

func run(ctx context.Context, a *cli.App, o options) error {
	if err := a.LoadConfig(); err != nil {
		return err
	}
	seeds, err := a.Seeds()
	if err != nil {
		return err
	}
	client, err := a.Dial(ctx, seeds, ClientOptions(a, "lag", seeds))
	if err != nil {
		return &cli.UndecidedError{Err: err}
	}
	defer client.Close()
	a.FlushNotes()
	collector := NewCollector(a, client, o.Selection)
	if o.watch {
		return watch(ctx, a, collector, o.limits)
	}
	r := newReport(collector.Collect(ctx), o.limits)
	err = writeReport(a, r, "", "")
	if ctx.Err() != nil {
		return cli.ErrInterrupted
	}
	if err != nil && !cli.IsClosedPipe(err) { // a closed pipe must not hide the verdict
		return err
	}
	return &cli.ExitCodeError{Code: r.exitCode()}
}

// watch prints reports until it is interrupted or stdout fails.
func watch(ctx context.Context, a *cli.App, collector *Collector, l limits) error {
	for {
		stop := noteTimeout(ctx, a)
		r := newReport(collector.Collect(ctx), l)
		stop()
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
		a.WarnUnreachable()
		select {
		case <-ctx.Done():
			return cli.ErrInterrupted
		case <-time.After(watchInterval):
		}
	}
}

// noteTimeout reports the first request that times out before stop is called. The retries of a
// collection can take minutes, during which the previous report would appear to be current.
func noteTimeout(ctx context.Context, a *cli.App) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for contexts.Sleep(ctx, timeoutCheckInterval) {
			a.WarnUnreachable()
			if a.TakeTimeout() {
				a.Warnf("waiting: the next report is late: %s", cli.TimeoutHint)
				return
			}
		}
	})
	return func() {
		cancel()
		wg.Wait()
		a.TakeTimeout() // it must not count for the next collection
	}
}

// writeReport prints r in one write. The header and footer apply only to text.
func writeReport(a *cli.App, r report, header, footer string) error {
	r.NextCommands = r.nextCommands(a.ConnectionFlags())
	for _, row := range r.Rows {
		defer a.WarnNoCoordinator(row.err) // after the report, which may clear the screen
	}
	return a.WriteOutput(func(w io.Writer) error {
		if a.WantJSON() {
			return cli.WriteJSON(w, r)
		}
		_, err := io.WriteString(w, header+r.text(a.ConnectionFlags())+footer)
		return err
	})
}
