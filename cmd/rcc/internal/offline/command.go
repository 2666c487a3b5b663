// Package offline implements "rcc segment".
package offline

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/escape"
	"example.com/readcommitted/segment"
)

const help = `Read a partition's files without a broker. Nothing is written, so a running
broker's directory is safe to read.

Each PATH is a partition directory or a .log file. Files from one directory are
read as one log. -J prints JSON lines.

The exit code is 3 if a file is corrupt; the other files are still read. It is 4
for a foreign format, or if a missing segment leaves an outcome unknown.`

// NewCommand returns the segment command.
func NewCommand(a *cli.App) *cobra.Command {
	cmd := cli.NewGroupCommand("segment", "read and verify a partition's files without a broker", help)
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
}

// logAction processes one log.
type logAction func(context.Context, *segment.Log) (segment.Summary, error)

// eachLog runs action on the logs that the arguments name. If dumpIndex is not nil,
// it receives the .txnindex arguments.
func (s *session) eachLog(ctx context.Context, args []string, action logAction, dumpIndex func(path string) error) error {
	if len(args) == 0 {
		return &cli.UsageError{Err: errors.New("no path given"), Hint: "pass a partition directory or .log files"}
	}
	s.out = bufio.NewWriterSize(s.Stdout, 64<<10)
	for _, paths := range groupByDirectory(args) {
		var err error
		if dumpIndex != nil && isIndex(paths[0]) {
			err = dumpIndex(paths[0])
		} else {
			err = s.process(ctx, paths, action)
		}
		if writeErr := s.out.Flush(); writeErr != nil { // bufio keeps the first error
			s.report(ctx, &cli.OutputError{Err: writeErr})
			break
		}
		if _, usage := errors.AsType[*cli.UsageError](err); usage {
			return err
		}
		if ctx.Err() != nil {
			return cli.ErrInterrupted
		}
		s.report(ctx, err)
	}
	return s.exitCode()
}

// report prints err, if any, and records its exit code.
func (s *session) report(ctx context.Context, err error) {
	code := s.Exit(ctx, err)
	s.problems.Undecided, s.failed = s.problems.Undecided || code == cli.ExitUndecided, s.failed || code != cli.ExitOK
}

func (s *session) process(ctx context.Context, paths []string, action logAction) error {
	l, err := s.OpenLog(s.flags, paths...)
	if err != nil {
		return err
	}
	defer l.Close()
	summary, err := action(ctx, l)
	if summary.Unknown > 0 {
		s.problems.Undecided = true
		s.Warnf("%s: the outcome of %s is unknown, because markers may be lost", partitionOf(l).name(), cli.Plural(summary.Unknown, "record"))
	}
	return err
}

func (s *session) exitCode() error {
	if err := s.problems.Err(); err != nil || !s.failed {
		return err
	}
	return &cli.ExitCodeError{Code: cli.ExitError}
}

func isIndex(path string) bool { return strings.HasSuffix(path, ".txnindex") }

// groupByDirectory joins the .log files of each directory, because a transaction can
// span them. Any other path is a group of its own.
func groupByDirectory(paths []string) (groups [][]string) {
	byDirectory := make(map[string]int)
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil && !info.IsDir() && strings.HasSuffix(path, ".log") {
			dir, _ := filepath.Abs(filepath.Dir(path))
			if i, ok := byDirectory[dir]; ok {
				groups[i] = append(groups[i], path)
				continue
			}
			byDirectory[dir] = len(groups)
		}
		groups = append(groups, []string{path})
	}
	return groups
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
