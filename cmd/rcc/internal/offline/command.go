// Package offline implements "rcc segment".
package offline

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/escape"
	"example.com/readcommitted/segment"
)

const help = `Read a partition's files without a broker. Nothing is written, so a running
broker's directory is safe to read.

# Paths
Each PATH is a partition directory, a .log file, or a broker's log directory,
which stands for its partitions. Files from one directory are read as one log.
-J prints JSON lines.

# Exit codes
The exit code is 3 if a file is corrupt; the other files are still read. It is 4
for a foreign format, or if the result is uncertain because a file is missing,
unreadable or not named.

# Exit codes by state of the directory
  0  no .index, .timeindex or snapshot; preallocated space or an incomplete
     batch at the end of the last segment; a segment deleted during the read;
     .cleaned, .swap and .deleted files, treated as by a restarting broker
  1  an unreadable file given as an argument, or no readable segment
  3  a corrupt batch, a truncated earlier segment, or an index without its .log;
     for verify, also a missing or wrong .txnindex, unless the difference is
     harmless, or a wrong .index
  4  a missing marker, but 3 for verify if that is certain
  4  a gap between segments with no sign of compaction (see --compacted);
     a log that ends below a snapshot or a checkpoint; an incomplete last batch
     in a file outside a partition directory; any other unreadable file
  4  a log start offset below the first segment (see --log-start-offset), but 0
     for verify if the checkpoints indicate tiered storage
  4  .log files that are not consecutive or end inside a transaction, but 0 for
     verify

dump exits with 4 only for an unreadable file or a foreign format.

# JSON
With -J, all commands but read print lines with the schema
readcommitted.segment/1 and a type: batch, txnindex, transaction, problem or
summary. Absent offsets are -1. A problem with "inconclusive" makes the exit
code 4.

# Missing and deleted data
If the log has a corrupt or missing part, the marker of a transaction that is
open there may be lost. Its outcome is then unknown, and read omits its records.
The directory does not hold the high watermark, so its end can include
unreplicated data. A segment that the broker deletes during a read keeps its
disk space until rcc closes it.

Records that DeleteRecords has removed stay on disk until their segment is
deleted, and rcc omits them by the broker's checkpoint files. If those are
ambiguous, it warns, and usually exits with 4. Then pass --log-start-offset.
"go doc ./segment Log.StartBounds" explains the cases.

In a broker's log directory, -delete directories are skipped; read and txns also
skip -future and -stray. A renamed directory's name is the topic, and its
partition is -1. Every segment needs up to two open files.`

// NewCommand returns the segment command.
func NewCommand(a *cli.App) *cobra.Command {
	cmd := cli.NewGroupCommand("segment", "read and verify a partition's files without a broker", help)
	cmd.Example = "  rcc segment read /var/lib/kafka/data/orders-0\n  rcc segment verify /var/lib/kafka/data"
	s := &session{App: a, problems: cli.LogProblems{App: a}}
	s.flags.Register(cmd.PersistentFlags())
	cmd.AddCommand(s.readCommand(), s.dumpCommand(), s.txnsCommand(), s.verifyCommand())
	return cmd
}

// session holds the state that the subcommands share.
type session struct {
	*cli.App
	flags    cli.LogFlags
	out      *bufio.Writer
	problems cli.LogProblems
	failed   bool
	plan     repairPlan // of verify
}

// job is what a subcommand does with its arguments.
type job struct {
	log    func(context.Context, *segment.Log) (segment.Summary, error)
	index  func(path string) error // receives the .txnindex arguments, unless it is nil
	ending func() string           // returns the end of the text, unless it is nil

	harmless    segment.Doubt // these do not affect its result
	allReplicas bool          // it takes the -future and -stray directories of a log directory
}

// eachLog runs a job on the logs that the arguments name.
func (s *session) eachLog(ctx context.Context, args []string, j job) error {
	if len(args) == 0 {
		return &cli.UsageError{Err: errors.New("no path given"), Hint: "pass a partition directory or .log files"}
	}
	inputs := s.inputs(args, j)
	if len(inputs) == 0 {
		return &cli.UndecidedError{Err: errors.New("no partition was read")}
	}
	s.out = bufio.NewWriterSize(s.Stdout, 64<<10)
	s.problems.Harmless = j.harmless
	for _, in := range inputs {
		var err error
		if j.index != nil && isIndex(in.paths[0]) {
			err = j.index(in.paths[0])
		} else {
			err = s.process(ctx, in, j)
		}
		if writeErr := s.out.Flush(); writeErr != nil { // bufio keeps the first error
			s.report(ctx, &cli.OutputError{Err: writeErr})
			return s.exitCode()
		}
		if _, usage := errors.AsType[*cli.UsageError](err); usage {
			return err
		}
		if ctx.Err() != nil {
			return cli.ErrInterrupted
		}
		s.report(ctx, err)
	}
	if j.ending != nil {
		s.printEnding(ctx, j.ending())
	}
	return s.exitCode()
}

// printEnding uses stderr with -J, so that an operator who saves the JSON still sees the partitions that were left out.
func (s *session) printEnding(ctx context.Context, text string) {
	if s.WantJSON() {
		for line := range strings.Lines(strings.TrimSpace(text)) {
			s.Infof("%s", strings.TrimSuffix(line, "\n"))
		}
		return
	}
	_, _ = s.out.WriteString(text) // Flush repeats the error
	if err := s.out.Flush(); err != nil {
		s.report(ctx, &cli.OutputError{Err: err})
	}
}

// report prints err, if any, and records its exit code.
func (s *session) report(ctx context.Context, err error) {
	code := s.Exit(ctx, err)
	s.problems.Undecided = s.problems.Undecided || code == cli.ExitUndecided
	s.failed = s.failed || code != cli.ExitOK
}

func (s *session) process(ctx context.Context, in input, j job) error {
	l, err := s.OpenLog(s.flags, in.paths...)
	if err != nil {
		if _, statErr := os.Lstat(in.paths[0]); in.listed && errors.Is(statErr, fs.ErrNotExist) {
			s.Warnf("skipping %s: it was removed meanwhile", in.paths[0])
			return nil
		}
		return err
	}
	defer l.Close()
	summary, err := j.log(ctx, l)
	if summary.Unknown > 0 {
		s.problems.Undecided = true
		s.Warnf("%s: the outcome of %s is unknown, because markers may be lost or were not read", partitionOf(l).name(), cli.Plural(summary.Unknown, "record"))
	}
	return err
}

func (s *session) exitCode() error {
	if err := s.problems.Err(); err != nil || !s.failed {
		return err
	}
	return &cli.ExitCodeError{Code: cli.ExitError}
}

// line is one line of output.
type line interface{ String() string }

func (s *session) print(l line) error {
	if s.WantJSON() {
		return cli.WriteJSON(s.out, l)
	}
	_, err := s.out.WriteString(escape.Printable(l.String()) + "\n")
	return err
}

// lineType starts each JSON line.
type lineType struct {
	Schema string `json:"schema"`
	Type   string `json:"type"`
}

func typed(name string) lineType { return lineType{"readcommitted.segment/1", name} }

// partition identifies a log in the output.
type partition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
}

func partitionOf(l *segment.Log) partition { return partition{l.Topic, l.Partition} }

func (p partition) name() string { return fmt.Sprintf("%s/%d", p.Topic, p.Partition) }
