package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/link"
	"example.com/readcommitted/bench/internal/peer"
	"example.com/readcommitted/bench/internal/result"
	"example.com/readcommitted/bench/internal/site"
	"example.com/readcommitted/bench/internal/txnlatency"
	"example.com/readcommitted/bench/internal/workload"
)

// txnTimePerRound gives nine rounds 720 of the shortest transactions, enough for a p99.
const txnTimePerRound = 4 * time.Second

type comparison struct {
	options
	site *site.Site // of the network being measured
	file result.File
}

// fill writes the backlogs that the selected clients read.
func (c *comparison) fill(ctx context.Context, network workload.Network) error {
	var err error
	if network == workload.Loopback && c.brokers != "" {
		err = c.skipUnserved(ctx)
	} else {
		err = c.writeSegments(ctx, network)
	}
	if err != nil {
		return err
	}

	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(4)
	seen := map[dataset.Shape]bool{}
	for _, w := range c.workloadsOn(network) {
		for _, shape := range c.shapes(w) {
			if seen[shape] || w.Mode == job.Tail {
				continue
			}
			seen[shape] = true
			group.Go(func() error {
				if err := c.site.Writer.Backlog(ctx, shape); err != nil {
					return fmt.Errorf("fill %s: %w", w.Name, err)
				}
				progress(fmt.Sprintf("%s: %d records in %s", w.Name, shape.Records, shape.Topic()))
				return nil
			})
		}
	}
	return group.Wait()
}

// shapes returns the distinct topics that the selected clients read in a workload.
func (c *comparison) shapes(w workload.Workload) (all []dataset.Shape) {
	for _, p := range c.peers {
		if p.Runs(w) && !slices.Contains(all, p.Shape(w)) {
			all = append(all, p.Shape(w))
		}
	}
	return all
}

// run builds the clients and measures them. It saves the result file after each
// workload, so that a failure keeps the earlier ones.
func (c *comparison) run(ctx context.Context, path string) error {
	if err := os.MkdirAll(cmp.Or(c.profiles, c.out), 0o755); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "compare-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	progress("building the clients")
	built, skipped, err := peer.Build(ctx, c.peers, dir)
	if err != nil {
		return err
	}
	c.peers = built
	for _, reason := range skipped {
		c.skip(reason)
	}
	for _, network := range []workload.Network{workload.TCP, workload.Autotuned, workload.Loopback} {
		if err := c.runOn(ctx, network, path); err != nil {
			return err
		}
	}
	return c.file.Save(path)
}

// runOn measures the workloads of one network, if it has any.
func (c *comparison) runOn(ctx context.Context, network workload.Network, path string) (err error) {
	txn := c.txn && network == workload.Loopback
	if len(c.workloadsOn(network)) == 0 && !txn {
		return nil
	}
	c.site, err = c.openSite(ctx, network)
	if errors.Is(err, link.ErrUnavailable) {
		for _, w := range c.workloadsOn(network) {
			c.skip(fmt.Sprintf("%s: %v", w.Name, err))
		}
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.site.Close()) }()
	for _, p := range c.peers {
		defer p.Stop() // a resident process cannot move to the next network
	}
	if err := c.fill(ctx, network); err != nil {
		return err
	}
	for _, w := range c.workloadsOn(network) {
		progress(fmt.Sprintf("workload %d of %d, %s: %s", len(c.file.Rows)+1, len(c.workloads), w.Name, w.Title))
		row, err := c.measureRow(ctx, w)
		if err != nil {
			return fmt.Errorf("%s: %w", w.Name, err)
		}
		c.file.Rows = append(c.file.Rows, row)
		if err := c.file.Save(path); err != nil {
			return err
		}
	}
	if txn {
		progress("measuring the latency of transactions")
		if c.file.Txns, err = txnlatency.Measure(ctx, c.site.Writer, c.site.Brokers, time.Duration(c.rounds)*txnTimePerRound); err != nil {
			return fmt.Errorf("%s: %w", txnWorkload, err)
		}
	}
	return nil
}

func (c *comparison) workloadsOn(network workload.Network) []workload.Workload {
	return slices.DeleteFunc(slices.Clone(c.workloads), func(w workload.Workload) bool { return w.Network != network })
}

func (c *comparison) skip(reason string) {
	progress("skipped " + reason)
	c.file.Skipped = append(c.file.Skipped, reason)
}
