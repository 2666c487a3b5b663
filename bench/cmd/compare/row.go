package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/bench/internal/checksum"
	"example.com/readcommitted/bench/internal/delay"
	"example.com/readcommitted/bench/internal/fill"
	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/link"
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
		want, printed := p.Reads(w).Sums()
		if w.Mode == job.Print {
			want = printed
		}
		heaps := w.Heaps(c.heaps)
		if !p.GoHeap {
			heaps = []int{result.AnyHeap}
		} else if p.Minor {
			heaps = heaps[:1]
		}
		for _, heap := range heaps {
			all = append(all, entry{p, heap, want})
		}
	}
	return all
}

// runs reports whether an entry takes part in a round. In the warm-up, the first entry
// warms up the broker, and resident clients warm up themselves. Rows that waits limit
// vary little, so they need fewer rounds.
func (e entry) runs(w workload.Workload, round int, first bool) bool {
	if round == warmUp {
		return first || e.peer.Resident
	}
	if w.Network != workload.Loopback && !e.peer.Lead {
		return round == 1
	}
	return round%3 == 1 || e.peer.Lead && w.Base == "" && (w.Part == 0 || w.Mode == job.Slow)
}

// measureRow runs the entries of each round in random order, but those with one heap size together.
func (c *comparison) measureRow(ctx context.Context, w workload.Workload) (result.Row, error) {
	row := result.Row{Name: w.Name, Title: w.Title, Mode: w.Mode, Network: w.Network, Base: w.Base}
	entries := c.entries(w)
	for _, e := range entries {
		row.Cells = append(row.Cells, result.Cell{Client: e.peer.Name, Baseline: e.peer.Baseline, HeapMiB: e.heap})
	}
	for round := warmUp; round <= c.rounds; round++ {
		order := rand.Perm(len(entries))
		slices.SortStableFunc(order, func(i, j int) int { return entries[j].heap - entries[i].heap })
		for _, i := range order {
			e := entries[i]
			if !e.runs(w, round, i == 0) {
				continue
			}
			r, err := c.measure(ctx, w, e, round)
			if err != nil {
				return row, fmt.Errorf("%s: %w", e.peer.Name, err)
			}
			if round != warmUp {
				r.Round = round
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
		Brokers:    c.site.Brokers,
		Topic:      e.peer.Shape(w).Topic(),
		Group:      fmt.Sprint("compare-", time.Now().UnixNano()),
		Partitions: w.Shape.Partitions,
		PollWait:   w.PollWait,
	}}
	if c.profiles != "" && round != warmUp {
		r.Profile = filepath.Join(c.profiles, fmt.Sprintf("%s.%s.heap%d.%d.prof", w.Name, e.peer.Name, e.heap, round))
	}
	if w.Mode == job.Tail {
		feed, err := c.site.Writer.Feed(ctx, w.Shape, w.Interval)
		if err != nil {
			return job.Report{}, err
		}
		r.Job.Topic = feed.Topic.Name
		r.Job.Offset = feed.Offset
		r.Want = feed.Sum
		r.Send = feed.Send
	}
	r.Job.Records = r.Want.Records
	var report job.Report
	var err error
	switch {
	case w.Network == workload.Loopback:
		report, err = measureDelayed(ctx, e.peer, r, w)
	case round == warmUp: // needs no delay
		report, err = measureLinked(ctx, e.peer, r, c.site.Link, 0)
	default:
		report, err = measureLinked(ctx, e.peer, r, c.site.Link, w.Delay)
	}
	if err != nil {
		return report, err
	}
	read := e.peer.Reads(w)
	report.Bytes = int64(float64(report.Records) * read.MeanValueBytes())
	if w.Mode == job.CatchUp {
		report.LogBytes, err = fill.LogBytes(read)
	}
	if w.Mode == job.Tail {
		report.Untimed = int64(w.Shape.Partitions) + job.Settling
	}
	return report, err
}

// measureLinked runs a job at the far end of a link, and excludes the round trips before
// the first Fetch.
func measureLinked(ctx context.Context, p *peer.Peer, r peer.Run, l *link.Link, rtt time.Duration) (job.Report, error) {
	l.Set(link.Conditions{RTT: rtt})
	r.In = l.Client
	report, err := p.Measure(ctx, r)
	report.Wall -= l.TakeStartup()
	return report, err
}

// measureDelayed runs a job through a proxy if the workload has a delay. It then excludes
// the round trips before the first Fetch, which would weigh more for a client that reads
// only a part.
func measureDelayed(ctx context.Context, p *peer.Peer, r peer.Run, w workload.Workload) (job.Report, error) {
	if w.Delay == 0 {
		return p.Measure(ctx, r)
	}
	broker, _, _ := strings.Cut(r.Job.Brokers, ",")
	proxy, err := delay.Start(broker, w.Delay)
	if err != nil {
		return job.Report{}, err
	}
	defer proxy.Close()
	r.Job.Brokers = proxy.Addr()
	report, err := p.Measure(ctx, r)
	if want := report.Records * int64(w.Shape.ValueBytes); err == nil && proxy.Fetched() < want {
		err = fmt.Errorf("fetched only %d of %d bytes through the proxy", proxy.Fetched(), want)
	}
	report.Wall -= proxy.Startup()
	return report, err
}
