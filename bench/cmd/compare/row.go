package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"time"

	"example.com/readcommitted/bench/internal/checksum"
	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/peer"
	"example.com/readcommitted/bench/internal/result"
	"example.com/readcommitted/bench/internal/workload"
)

// warmUp is the number of the round that is not recorded.
const warmUp = 0

// entry is a client with one heap size.
type entry struct {
	peer *peer.Peer
	heap int
	want checksum.Sum
}

func (c *comparison) entries(w workload.Workload) (all []entry) {
	for _, p := range c.peers {
		if !p.Runs(w) {
			continue
		}
		want, printed := p.Shape(w).Sums()
		if w.Mode == job.Print {
			want = printed
		}
		heaps := c.heaps
		if !p.GoHeap {
			heaps = []int{result.AnyHeap}
		}
		for _, heap := range heaps {
			all = append(all, entry{p, heap, want})
		}
	}
	return all
}

// measureRow runs every entry once a round, in random order. Before that, the first
// entry warms up the broker, and resident clients warm up themselves.
func (c *comparison) measureRow(ctx context.Context, w workload.Workload) (result.Row, error) {
	row := result.Row{Name: w.Name, Title: w.Title, Mode: w.Mode, Base: w.Base}
	entries := c.entries(w)
	for _, e := range entries {
		row.Cells = append(row.Cells, result.Cell{Client: e.peer.Name, Baseline: e.peer.Baseline, HeapMiB: e.heap})
	}
	for round := warmUp; round <= c.rounds; round++ {
		for _, i := range rand.Perm(len(entries)) {
			e := entries[i]
			if round == warmUp && i > 0 && !e.peer.Resident {
				continue
			}
			r, err := c.measure(ctx, w, e, round)
			if err != nil {
				return row, fmt.Errorf("%s: %w", e.peer.Name, err)
			}
			if round != warmUp {
				row.Cells[i].Runs = append(row.Cells[i].Runs, r)
				progress(fmt.Sprintf("  round %d/%d  %-11s %3d MiB live  CPU %.3f s  wall %.3f s",
					round, c.rounds, e.peer.Name, max(0, e.heap), r.CPU.Seconds(), r.Wall.Seconds()))
			}
		}
	}
	return row, nil
}

func (c *comparison) measure(ctx context.Context, w workload.Workload, e entry, round int) (job.Report, error) {
	r := peer.Run{Want: e.want, HeapMiB: e.heap, Job: job.Job{
		Mode:       w.Mode,
		Brokers:    c.brokers,
		Topic:      e.peer.Shape(w).Topic(),
		Group:      fmt.Sprint("compare-", time.Now().UnixNano()),
		Partitions: w.Shape.Partitions,
	}}
	if c.profiles != "" && round != warmUp {
		r.Profile = filepath.Join(c.profiles, fmt.Sprintf("%s.%s.heap%d.%d.prof", w.Name, e.peer.Name, e.heap, round))
	}
	if w.Mode == job.Tail {
		feed, err := c.writer.Feed(ctx, w.Shape)
		if err != nil {
			return job.Report{}, err
		}
		r.Job.Topic, r.Job.Offset, r.Want, r.Send = feed.Topic.Name, feed.Offset, feed.Sum, feed.Send
	}
	r.Job.Records = r.Want.Records
	return e.peer.Measure(ctx, r)
}
