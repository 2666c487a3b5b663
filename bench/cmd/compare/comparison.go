package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/fill"
	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/peer"
	"example.com/readcommitted/bench/internal/result"
	"example.com/readcommitted/bench/internal/txnlatency"
)

// txnTimePerRound gives five rounds 600 of the shortest transactions, enough for a p99.
const txnTimePerRound = 6 * time.Second

type comparison struct {
	options
	writer *fill.Writer
	file   result.File
}

// fill writes the backlogs that the selected clients read.
func (c *comparison) fill(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(4)
	seen := map[dataset.Shape]bool{}
	for _, w := range c.workloads {
		for _, p := range c.peers {
			shape := p.Shape(w)
			if seen[shape] || !p.Runs(w) || w.Mode == job.Tail {
				continue
			}
			seen[shape] = true
			group.Go(func() error {
				if err := c.writer.Backlog(ctx, shape); err != nil {
					return fmt.Errorf("fill %s: %w", w.Name, err)
				}
				progress(fmt.Sprintf("%s: %d records in %s", w.Name, shape.Records, shape.Topic()))
				return nil
			})
		}
	}
	return group.Wait()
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
	c.file.Skipped = append(c.file.Skipped, skipped...)
	for _, p := range c.peers {
		defer p.Stop()
	}
	for _, reason := range c.file.Skipped {
		progress("skipped " + reason)
	}
	for i, w := range c.workloads {
		progress(fmt.Sprintf("workload %d of %d: %s", i+1, len(c.workloads), w.Title))
		row, err := c.measureRow(ctx, w)
		if err != nil {
			return fmt.Errorf("%s: %w", w.Name, err)
		}
		c.file.Rows = append(c.file.Rows, row)
		if err := c.file.Save(path); err != nil {
			return err
		}
	}
	if c.txn {
		progress("measuring the latency of transactions")
		if c.file.Txns, err = txnlatency.Measure(ctx, c.writer, c.brokers, time.Duration(c.rounds)*txnTimePerRound); err != nil {
			return fmt.Errorf("%s: %w", txnWorkload, err)
		}
	}
	return c.file.Save(path)
}
