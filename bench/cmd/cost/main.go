// Command cost measures what fast catch-up costs in memory, traffic and waits, for
// rcconsumer and kgo over a TCP link. It needs Linux and root; -h lists the scenarios.
package main

import (
	"context"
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

	"golang.org/x/sync/errgroup"

	"example.com/readcommitted/bench/internal/link"
	"example.com/readcommitted/bench/internal/site"
)

// childArg starts the command line of a process that runs one scenario with one client.
const childArg = "child"

const runTimeout = 4 * time.Minute

type options struct {
	scenarios []scenario
	clients   []string
	rtt       time.Duration
	autotuned bool
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "cost:", err)
		os.Exit(1)
	}
}

func run(args []string) (err error) {
	if len(args) == 4 && args[0] == childArg {
		return runChild(args[1], args[2], args[3])
	}
	o, err := parseOptions(args)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	at, err := site.StartLinked(ctx, o.autotuned)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, at.Close()) }()
	return o.printTable(ctx, at)
}

func parseOptions(args []string) (o options, err error) {
	var names []string
	for _, s := range scenarios {
		names = append(names, s.name)
	}
	flags := flag.NewFlagSet("cost", flag.ExitOnError)
	chosen := flags.String("scenarios", strings.Join(names, ","), "run these `NAMES`")
	clients := flags.String("clients", "rc,kgo", "compare these `NAMES`")
	flags.DurationVar(&o.rtt, "rtt", 20*time.Millisecond, "the link's round-trip `TIME`")
	flags.BoolVar(&o.autotuned, "autotuned", false, "set the broker's socket.send.buffer.bytes to -1")
	_ = flags.Parse(args) // exits on error
	if flags.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	if o.rtt < 0 {
		return o, errors.New("-rtt must not be negative")
	}
	for name := range strings.SplitSeq(*chosen, ",") {
		s, err := findScenario(name)
		if err != nil {
			return o, err
		}
		o.scenarios = append(o.scenarios, s)
	}
	o.clients = strings.Split(*clients, ",")
	if slices.ContainsFunc(o.clients, func(name string) bool { return constructors[name] == nil }) {
		return o, errors.New("-clients: want rc or kgo")
	}
	return o, nil
}

// printTable prints each row once it is measured. A client's failure does not stop the others.
func (o options) printTable(ctx context.Context, at *site.Site) (failures error) {
	fmt.Printf("| Scenario, %v round trip | %s |\n|---|%s\n", o.rtt, strings.Join(o.clients, " | "), strings.Repeat("--:|", len(o.clients)))
	for _, s := range o.scenarios {
		if err := at.Writer.Backlog(ctx, s.backlog); err != nil {
			return errors.Join(failures, err)
		}
		cells := []string{s.title}
		for _, client := range o.clients {
			cell, err := o.measure(ctx, at, s, client)
			if ctx.Err() != nil {
				return errors.Join(failures, ctx.Err())
			}
			if err != nil {
				cell = "failed"
				failures = errors.Join(failures, fmt.Errorf("%s, %s: %w", s.name, client, err))
			}
			cells = append(cells, cell)
		}
		fmt.Printf("| %s |\n", strings.Join(cells, " | "))
	}
	return failures
}

// measure runs a child process at the far end of the link, and returns what it prints.
func (o options) measure(ctx context.Context, at *site.Site, s scenario, client string) (string, error) {
	program, err := os.Executable()
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	if s.live {
		feed, err := at.Writer.Feed(ctx, liveShape, liveInterval)
		if err != nil {
			return "", err
		}
		group.Go(func() error { return feed.Send(ctx) })
	}
	at.Link.Set(link.Conditions{RTT: o.rtt, Rate: s.rate})
	if s.laterRate > 0 {
		defer time.AfterFunc(changeAfter, func() { at.Link.Set(link.Conditions{RTT: o.rtt, Rate: s.laterRate}) }).Stop()
	}
	var figure strings.Builder
	child := exec.CommandContext(ctx, program, childArg, s.name, client, at.Brokers)
	child.Stdout = &figure
	child.Stderr = os.Stderr
	err = at.Link.Client.Do(child.Run)
	cancel()
	if feedErr := group.Wait(); err != nil {
		return "", errors.Join(err, feedErr)
	}
	return figure.String(), nil
}
