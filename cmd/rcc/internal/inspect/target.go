package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

const targetHelp = `

# Topics and directories
DIR is a partition directory or one .log file. "rcc help inspecting" has the exit
codes.`

const allPartitions = cli.AllPartitions

// target is the argument and flags that select the sources.
type target struct {
	app      *cli.App
	cmd      *cobra.Command
	logFlags cli.LogFlags
	rate     float64
	throttle cli.Throttle // of rate
	live     bool

	path, topic string // one is set
	partition   int32
	problems    cli.LogProblems
}

// newTarget adds the common flags, help and argument check to cmd.
func newTarget(a *cli.App, cmd *cobra.Command) *target {
	t := &target{app: a, cmd: cmd, partition: allPartitions, problems: cli.LogProblems{App: a}}
	t.logFlags.Register(cmd.Flags())
	cmd.Flags().Float64Var(&t.rate, "rate", 0, "limit reads to `MB/s`")
	cmd.Flags().BoolVar(&t.live, "live", false, "read the topic even if a file of that name exists")
	cmd.Long += targetHelp
	cmd.Args = func(_ *cobra.Command, args []string) error {
		if len(args) != 1 {
			return usage("want one argument: rcc "+cmd.Use, "")
		}
		return nil
	}
	return t
}

func usage(text, hint string) error { return &cli.UsageError{Err: errors.New(text), Hint: hint} }

// resolve decides whether arg is a topic or a path.
func (t *target) resolve(arg string) (err error) {
	if t.throttle, err = cli.NewThrottle(t.rate); err != nil {
		return err
	}
	tp, notTopic := cli.ParseTopicPartition(arg)
	isTopic := notTopic == nil
	_, statErr := os.Lstat(arg)
	isPath := !t.live && statErr == nil
	if !t.live && statErr != nil && !isTopic {
		isPath = !errors.Is(statErr, os.ErrNotExist) || looksLikePath(arg)
	}
	if err := t.app.LoadConfigFor(cli.ConfigUse{IgnoreEnv: isPath}); err != nil {
		return err
	}
	_, noBrokers := t.app.Seeds()
	switch {
	case isPath && isTopic && noBrokers == nil:
		return usage(arg+" could be a topic or a path", "write ./"+arg+" for the path, or pass --live for the topic")
	case isPath:
		t.path = arg
	case !isTopic && t.live:
		return usage("--live needs TOPIC or TOPIC/PARTITION", cli.SpellingHint(arg))
	case !isTopic:
		return cmp.Or(cli.RejectBareProperty(arg), usage(fmt.Sprintf("%.300q is neither TOPIC[/PARTITION] nor an existing path", arg), cli.SpellingHint(arg)))
	case t.cmd.Flags().Changed("log-start-offset") || t.cmd.Flags().Changed("compacted"):
		return usage("--log-start-offset and --compacted need a directory, not the topic "+tp.Topic, "")
	case noBrokers != nil && !t.live:
		return usage("no path "+arg+", and no broker address", "for a topic, pass -b HOST:PORT or set RCC_BROKERS")
	default:
		t.topic = tp.Topic
		t.partition = tp.Partition
	}
	return nil
}

// looksLikePath tells a missing path, which is an error like an unknown topic, from a
// malformed TOPIC/PARTITION.
func looksLikePath(arg string) bool {
	parent := filepath.Dir(arg)
	_, err := os.Stat(parent)
	parentExists := parent != "." && err == nil
	return filepath.IsAbs(arg) || strings.HasPrefix(arg, ".") || parentExists
}

// each calls f for each source until it fails. If a live log changes under f, it
// calls f again.
func (t *target) each(ctx context.Context, f func(source) error) error {
	if t.path == "" {
		return t.eachLive(ctx, f)
	}
	t.app.Announce("reading %s from disk", t.path)
	log, err := t.app.OpenLog(t.logFlags, t.path)
	if err != nil {
		return err
	}
	defer log.Close()
	return f(&directory{app: t.app, log: log, throttle: t.throttle, problems: &t.problems})
}

func (t *target) eachLive(ctx context.Context, f func(source) error) error {
	client, err := t.dial(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	return t.eachPartition(ctx, client, f)
}

func (t *target) dial(ctx context.Context) (*kgo.Client, error) {
	seeds, err := t.app.Seeds()
	if err != nil {
		return nil, err
	}
	client, err := t.app.Dial(ctx, seeds, t.app.ClientOptions(t.cmd.Name(), seeds))
	if err == nil {
		t.app.Announce("reading topic %s at read_uncommitted", t.topic)
	}
	return client, err
}

// report prints a document, and returns the error that sets the exit code.
func report[Document interface{ text() string }](t *target, d Document) error {
	err := t.app.WriteOutput(func(w io.Writer) error {
		if t.app.WantJSON() {
			return cli.WriteJSON(w, d)
		}
		_, err := io.WriteString(w, d.text())
		return err
	})
	if err != nil && !cli.IsClosedPipe(err) { // a closed pipe must not hide corruption
		return err
	}
	return t.problems.Err()
}
