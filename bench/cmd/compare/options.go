package main

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"example.com/readcommitted/bench/internal/peer"
	"example.com/readcommitted/bench/internal/workload"
)

// txnWorkload selects the transaction latency measurement in -workloads.
const txnWorkload = "txn"

type options struct {
	workloads []workload.Workload // scaled
	txn       bool
	peers     []*peer.Peer
	heaps     []int
	rounds    int
	scale     float64
	serve     bool

	brokers, out, profiles, render string

	// With -render, the names in these flags if they are given.
	onlyWorkloads, onlyClients []string
}

func parseOptions(args []string) (o options, err error) {
	var workloadNames, defaults, optIn, clientNames []string
	for _, w := range workload.All() {
		workloadNames = append(workloadNames, w.Name)
		if w.OptIn {
			optIn = append(optIn, w.Name)
		} else {
			defaults = append(defaults, w.Name)
		}
	}
	workloadNames = append(workloadNames, txnWorkload)
	defaults = append(defaults, txnWorkload)
	for _, p := range peer.All() {
		clientNames = append(clientNames, p.Name)
	}
	flags := flag.NewFlagSet("compare", flag.ExitOnError)
	workloads := flags.String("workloads", strings.Join(defaults, ","), "run these `NAMES`; only if named: "+strings.Join(optIn, ","))
	clients := flags.String("clients", strings.Join(clientNames, ","), "compare these `NAMES`")
	heaps := flags.String("heaps", "100,0", "run the Go clients with each of these `MiB` live; tailing and scaling rows, sarama and confluent use only the first, and rows over a TCP link the last")
	control := flags.String("control", "", "also run rc as the checkout in `DIR` builds it")
	quick := flags.Bool("quick", false, "default to -rounds 1 -scale 0.5 -heaps 0")
	flags.IntVar(&o.rounds, "rounds", 9, "run rc, kgo and kgo-tuned `N` times; a third as often, rounded up, for other clients, scaling rows and where waits limit the speed; over a TCP link, only those three repeat")
	flags.Float64Var(&o.scale, "scale", 1, "multiply the number of records by `FACTOR`")
	flags.BoolVar(&o.serve, "serve", false, "fill a broker for the rows without a TCP link, print its address and keep it running until interrupted")
	flags.StringVar(&o.brokers, "brokers", "", "use the broker at `ADDR` for the rows without a TCP link, and leave the topics there")
	flags.StringVar(&o.out, "out", "results", "write compare.json, compare.md and compare.svg to `DIR`")
	flags.StringVar(&o.profiles, "cpuprofile", "", "write the Go clients' CPU profiles to `DIR`")
	flags.StringVar(&o.render, "render", "", "only render the tables and chart of this result `FILE`, or of the -workloads and -clients in it")
	_ = flags.Parse(args) // exits on error
	if *quick {
		o.rounds = 1
		o.scale = 0.5
		*heaps = "0"
		_ = flags.Parse(args) // explicit flags take precedence
	}
	if flags.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	if o.rounds < 1 || !(o.scale > 0) {
		return o, errors.New("-rounds and -scale must be positive")
	}
	if o.heaps, err = parseHeaps(*heaps); err != nil {
		return o, err
	}
	if workloadNames, err = parseNames(*workloads, workloadNames); err != nil {
		return o, fmt.Errorf("-workloads: %w", err)
	}
	if clientNames, err = parseNames(*clients, clientNames); err != nil {
		return o, fmt.Errorf("-clients: %w", err)
	}
	flags.Visit(func(f *flag.Flag) {
		switch f.Name {
		case "workloads":
			o.onlyWorkloads = workloadNames
		case "clients":
			o.onlyClients = clientNames
		}
	})
	err = o.choose(workloadNames, clientNames)
	if *control != "" {
		o.peers = append(o.peers, peer.Control(*control))
	}
	return o, err
}

func (o *options) choose(workloads, clients []string) error {
	o.txn = slices.Contains(workloads, txnWorkload)
	for _, w := range workload.All() {
		if slices.Contains(workloads, w.Name) {
			w.Shape = w.Shape.Scaled(o.scale)
			o.workloads = append(o.workloads, w)
		}
	}
	for _, p := range peer.All() {
		if slices.Contains(clients, p.Name) && slices.ContainsFunc(o.workloads, p.Runs) {
			o.peers = append(o.peers, p)
		}
	}
	if len(o.peers) == 0 && !o.txn {
		return errors.New("none of these clients runs these workloads")
	}
	return nil
}

func parseNames(list string, known []string) ([]string, error) {
	names := strings.Split(list, ",")
	for _, name := range names {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("unknown name %q, want one of %s", name, strings.Join(known, ", "))
		}
	}
	return names, nil
}

func parseHeaps(list string) (heaps []int, err error) {
	for text := range strings.SplitSeq(list, ",") {
		mib, err := strconv.Atoi(text)
		if err != nil || mib < 0 {
			return nil, fmt.Errorf("-heaps: %q is not a number of MiB", text)
		}
		heaps = append(heaps, mib)
	}
	return heaps, nil
}
