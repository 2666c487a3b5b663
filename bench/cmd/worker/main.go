// Command worker measures three ways to run 256 handlers at once, in order by key, against a real broker:
//
//   - rcworker, with its defaults and endless retries;
//   - kgo, with each poll split by key and finished before the next;
//   - parallel, which is Confluent's Parallel Consumer with its defaults.
//
// Each run has its own process and group. Its window starts with the first handler call, and so
// includes the JVM's warm-up. Run the command in the bench directory; it needs a JDK and Maven, and
// -h lists the rows:
//
//	go run ./cmd/worker
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"example.com/readcommitted/bench/internal/peer"
	"example.com/readcommitted/bench/internal/site"
	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/internal/localkafka"
)

const (
	// childArg starts the command line of a Go contestant's process.
	childArg       = "child"
	javaContestant = "parallel"
	// runTimeout limits the parts of a run that are outside its window.
	runTimeout = 2 * time.Minute
)

type options struct {
	rows        []row
	contestants []string
	window      time.Duration
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "worker:", err)
		os.Exit(1)
	}
}

func run(args []string) (err error) {
	if len(args) == 2 && args[0] == childArg && goContestants[args[1]] != nil {
		return runChild(goContestants[args[1]])
	}
	o, err := parseOptions(args)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	dir, err := os.MkdirTemp("", "worker")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	commands, err := o.build(ctx, dir)
	if err != nil {
		return err
	}
	at, err := site.Start(ctx, localkafka.Config{Settings: map[string]string{"group.initial.rebalance.delay.ms": "0"}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, at.Close()) }()
	return o.printTable(ctx, at, commands)
}

func runChild(consume contestant) error {
	t, err := readTask(os.Stdin)
	if err != nil {
		return fmt.Errorf("read the task: %w", err)
	}
	r, err := t.measure(consume)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(r)
}

func parseOptions(args []string) (o options, err error) {
	var names []string
	var help strings.Builder
	for _, r := range rows {
		names = append(names, r.name)
		fmt.Fprintf(&help, "%-13s %-37s rcworker's goal: %s\n", r.name, r.title, r.goal)
	}
	flags := flag.NewFlagSet("worker", flag.ExitOnError)
	chosen := flags.String("rows", strings.Join(names, ","), "run these `NAMES`:\n"+help.String())
	contestants := flags.String("contestants", "rcworker,kgo,"+javaContestant, "compare these `NAMES`")
	flags.DurationVar(&o.window, "window", 5*time.Second, "measure for this `TIME`, or three times as long without a wait, unless the backlog ends first")
	_ = flags.Parse(args) // exits on error
	if flags.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	if o.window <= 0 {
		return o, errors.New("-window must be positive")
	}
	for name := range strings.SplitSeq(*chosen, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			return o, fmt.Errorf("-rows: unknown row %q; -h lists them", name)
		}
		o.rows = append(o.rows, rows[i])
	}
	o.contestants = strings.Split(*contestants, ",")
	if slices.ContainsFunc(o.contestants, func(name string) bool { return name != javaContestant && goContestants[name] == nil }) {
		return o, errors.New("-contestants: want rcworker, kgo or " + javaContestant)
	}
	return o, nil
}

// build returns the command line of each contestant.
func (o options) build(ctx context.Context, dir string) (map[string][]string, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	commands := make(map[string][]string)
	for name := range goContestants {
		commands[name] = []string{program, childArg, name}
	}
	if !slices.Contains(o.contestants, javaContestant) {
		return commands, nil
	}
	if _, err := os.Stat("clients"); err != nil {
		return nil, fmt.Errorf("run this command in the bench directory: %w", err)
	}
	commands[javaContestant], err = peer.ParallelConsumer(ctx, dir)
	return commands, err
}

// printTable prints each line once it is measured. A contestant's failure does not stop the others.
func (o options) printTable(ctx context.Context, at *site.Site, commands map[string][]string) (failures error) {
	fmt.Printf("%s; Apache Kafka %s on the same machine\n\n%s\n", usage.Machine(), localkafka.DefaultVersion, header)
	for i, r := range o.rows {
		if err := at.Writer.Keyed(ctx, r.topic); err != nil {
			return errors.Join(failures, err)
		}
		t := task{brokers: at.Brokers, topic: r.topic.Topic(), records: int64(r.topic.Records), window: o.window, load: r.load}
		if t.wait == 0 {
			t.window *= 3 // enough for the Go contestants to reach the end
		}
		for j, name := range o.contestants {
			t.group = fmt.Sprintf("%s-%d-%d", name, i, j) // a name may be repeated
			m, err := runProcess(ctx, commands[name], t)
			switch {
			case ctx.Err() != nil:
				return errors.Join(failures, ctx.Err())
			case err != nil:
				fmt.Printf("| %s | %s | failed | | | | | |\n", r.title, name)
				failures = errors.Join(failures, fmt.Errorf("%s, %s: %w", r.name, name, err))
			default:
				fmt.Println(r.line(name, m))
			}
		}
	}
	return failures
}

func runProcess(ctx context.Context, command []string, t task) (r report, err error) {
	ctx, cancel := context.WithTimeout(ctx, t.window+runTimeout)
	defer cancel()
	child := exec.CommandContext(ctx, command[0], command[1:]...)
	child.Stdin = strings.NewReader(t.line())
	child.Stderr = os.Stderr
	text, err := child.Output()
	if err != nil {
		return r, errors.Join(err, ctx.Err())
	}
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "{") { // the JVM also logs to standard output
			err := json.Unmarshal([]byte(line), &r)
			return r, err
		}
	}
	return r, errors.New("exited without a report")
}
