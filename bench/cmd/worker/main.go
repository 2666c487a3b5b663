// Command worker measures four ways to run 256 handlers at once, in order by key, against a real broker:
//
//   - rcworker, with its defaults and endless retries;
//   - isolated, which also sets IsolateKeys;
//   - kgo, with each poll split by key and finished before the next;
//   - parallel, which is Confluent's Parallel Consumer with its defaults.
//
// Each run has its own process and group. Its window starts with the first handler call, and so
// includes the JVM's warm-up. Run the command in the bench directory; it needs a JDK and Maven, and
// -h lists the rows:
//
//	go run ./cmd/worker
//
// The no-wait rows add the contestant batch, which is rcworker with HandleBatch.
//
// The rows key-fails and key-burst have 64 handlers and live input, and Parallel Consumer gets a buffer of
// 32,768 records.
//
// In the transform rows, the contestants commit outputs and offsets in transactions: rcworker with
// Transform, kgo with GroupTransactSession at three poll sizes, and parallel in its transactional mode.
// This process measures them by reading the output topic:
//
//	go run ./cmd/worker -rows 'transform*'
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path"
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
	window      time.Duration // 0 for the row's default
	rate        int           // of live input, in records/s
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "worker:", err)
		os.Exit(1)
	}
}

func run(args []string) (err error) {
	if len(args) == 2 && args[0] == childArg && goContestants[args[1]] != nil {
		return runChild(args[1])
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

func runChild(name string) error {
	t, err := readTask(os.Stdin)
	if err != nil {
		return fmt.Errorf("read the task: %w", err)
	}
	consume := goContestants[name]
	if t.outputs > 0 {
		consume = goTransformers[name]
	}
	r, err := t.measure(consume)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(r)
}

func parseOptions(args []string) (o options, err error) {
	var help strings.Builder
	for _, r := range slices.Concat(rows, tenantRows, transformRows) {
		fmt.Fprintf(&help, "%-25s %-37s rcworker's goal: %s\n", r.name, r.title, r.goal)
	}
	flags := flag.NewFlagSet("worker", flag.ExitOnError)
	chosen := flags.String("rows", "*", "run these `NAMES`, in which * matches any text:\n"+help.String())
	contestants := flags.String("contestants", "rcworker,"+isolatedContestant+","+batchContestant+",kgo,"+javaContestant, "compare these `NAMES`")
	flags.DurationVar(&o.window, "window", 0, "measure for this `TIME`, or three times as long without a wait, unless the backlog ends first (default 5s; 10s for a transform; 70s for key-*)")
	flags.IntVar(&o.rate, "rate", 2000, "write live input at this `NUMBER` of records a second")
	_ = flags.Parse(args) // exits on error
	if flags.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	flags.Visit(func(f *flag.Flag) {
		if f.Name == "window" && o.window <= 0 {
			err = errors.New("-window must be positive")
		}
	})
	if err != nil {
		return o, err
	}
	if o.rate <= 0 {
		return o, errors.New("-rate must be positive")
	}
	for name := range strings.SplitSeq(*chosen, ",") {
		matching := slices.DeleteFunc(slices.Concat(rows, tenantRows, transformRows), func(r row) bool {
			matches, _ := path.Match(name, r.name) // a malformed pattern matches nothing
			return !matches
		})
		if len(matching) == 0 {
			return o, fmt.Errorf("-rows: unknown row %q; -h lists them", name)
		}
		o.rows = append(o.rows, matching...)
	}
	o.contestants = strings.Split(*contestants, ",")
	if slices.ContainsFunc(o.contestants, func(name string) bool { return name != javaContestant && goContestants[name] == nil }) {
		return o, errors.New("-contestants: want rcworker, isolated, batch, kgo or " + javaContestant)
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
	fmt.Printf("%s; Apache Kafka %s on the same machine\n", usage.Machine(), localkafka.DefaultVersion)
	for i, r := range o.rows {
		if i == 0 || r.header() != o.rows[i-1].header() {
			fmt.Printf("\n%s\n", r.header())
		}
		if !r.live() {
			if err := at.Writer.Keyed(ctx, r.topic); err != nil {
				return errors.Join(failures, err)
			}
		}
		t := task{brokers: at.Brokers, topic: r.topic.Topic(), records: int64(r.topic.Records), window: r.window(o.window), load: r.load}
		for j, e := range r.entries(o.contestants) {
			t.group = fmt.Sprintf("%s-%d-%d", e.contestant, i, j) // a name may be repeated
			t.pollSize = e.pollSize
			line, err := o.measureLine(ctx, at, r, e, t, func(ctx context.Context, t task) (report, error) {
				return runProcess(ctx, commands[e.contestant], t)
			})
			switch {
			case ctx.Err() != nil:
				return errors.Join(failures, ctx.Err())
			case err != nil:
				fmt.Printf("| %s | %s | failed | | | | | |\n", r.title, e)
				failures = errors.Join(failures, fmt.Errorf("%s, %s: %w", r.name, e, err))
			default:
				fmt.Println(line)
			}
		}
	}
	return failures
}

// runner runs a contestant until the end of the task's window.
type runner func(context.Context, task) (report, error)

func (o options) measureLine(ctx context.Context, at *site.Site, r row, e entry, t task, run runner) (string, error) {
	switch {
	case t.tenants:
		return r.measureTenants(ctx, at.Writer, e, t, run)
	case r.live():
		m, delays, err := measureDelays(ctx, at.Writer, r.topic, o.rate, t, run)
		return r.liveLine(e, o.rate, m, delays), err
	case t.outputs > 0:
		m, c, err := measureCommits(ctx, at.Writer, t, run)
		return r.transformLine(e, m, c), err
	default:
		m, err := run(ctx, t)
		return r.line(e.String(), m), err
	}
}

func runProcess(ctx context.Context, command []string, t task) (r report, err error) {
	ctx, cancel := context.WithTimeout(ctx, t.window+runTimeout)
	defer cancel()
	child := exec.CommandContext(ctx, command[0], command[1:]...)
	child.Stdin = strings.NewReader(t.line())
	child.Stderr = os.Stderr
	var text strings.Builder
	child.Stdout = &text
	if t.progress != nil {
		child.Stdout = io.MultiWriter(&text, t.progress)
	}
	if err := child.Run(); err != nil {
		return r, errors.Join(err, ctx.Err())
	}
	for line := range strings.Lines(text.String()) {
		if strings.HasPrefix(line, "{") { // the JVM also logs to standard output
			err := json.Unmarshal([]byte(line), &r)
			return r, err
		}
	}
	return r, errors.New("exited without a report")
}
