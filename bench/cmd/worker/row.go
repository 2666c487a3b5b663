package main

import (
	"cmp"
	"fmt"
	"time"

	"example.com/readcommitted/bench/internal/fill"
)

const (
	wait = 10 * time.Millisecond
	keys = 100_000
)

var (
	backlog   = fill.Keyed{Partitions: 6, Records: 1_000_000, Keys: keys}
	backlog10 = fill.Keyed{Partitions: 6, Records: 10_000_000, Keys: keys}
	wide      = fill.Keyed{Partitions: 1000, Records: 1_000_000, Keys: keys}
	skewed    = fill.Keyed{Partitions: 6, Records: 1_000_000, Keys: keys, HotPercent: 2}
)

// row is a workload that each contestant runs.
type row struct {
	name, title string
	topic       fill.Keyed
	load        load
	limit       float64 // records/s if every handler is always busy and never late; 0 for none
	goal        string  // for rcworker
}

var rows = []row{
	{"steady", "10 ms", backlog, load{wait: wait}, 25_600, "90% of the limit"},
	{"steady-10x", "10 ms, 10× the backlog", backlog10, load{wait: wait}, 25_600, "the memory of steady"},
	{"slow", "10 ms, 1 in 1,000 takes 1 s", backlog, load{wait: wait, slowEvery: 1000}, 23_300, "85% of the limit"},
	{"hang", "10 ms, one record hangs", backlog, load{wait: wait, hangs: true}, 25_500, "85% of the limit"},
	{"fail", "10 ms, 1% of the calls fail", backlog, load{wait: wait, failEvery: 100}, 25_344, "85% of the limit"},
	{"no-wait", "no wait", backlog, load{}, 0, "half of kgo's speed"},
	{"no-wait-10x", "no wait, 10× the backlog", backlog10, load{}, 0, "half of kgo's speed, the memory of no-wait"},
	{"by-partition", "10 ms, in order by partition", backlog, load{wait: wait, byPartition: true}, 600, "90% of the limit"},
	{"wide", "10 ms, 1,000 partitions", wide, load{wait: wait}, 25_600, "none"},
	{"hot-key", "10 ms, one key has 2% of the records", skewed, load{wait: wait, stops: true}, 25_600, "none"},
}

// live reports whether the input is written during the run.
func (r row) live() bool { return r.topic.Records == 0 }

// window returns the length of the row's window, given the option.
func (r row) window(chosen time.Duration) time.Duration {
	window := cmp.Or(chosen, 5*time.Second)
	if r.load.outputs > 0 {
		window = cmp.Or(chosen, 10*time.Second) // the commits trail a slow record by a second
	}
	if r.load.tenants {
		window = cmp.Or(chosen, 70*time.Second)
	}
	if r.load.wait == 0 {
		return 3 * window // enough for the Go contestants to reach the end
	}
	return window
}

func (r row) header() string {
	switch {
	case r.load.tenants:
		return tenantHeader
	case r.live():
		return liveHeader
	case r.load.outputs > 0:
		return transformHeader
	default:
		return handleHeader
	}
}

const handleHeader = `| Row | Contestant | Records/s | Of the limit | Mean wait, ms | CPU, µs/record | Peak MiB | Stop, s |
|---|---|--:|--:|--:|--:|--:|--:|`

// line returns the table's line for a contestant.
func (r row) line(contestant string, m report) string {
	rate := float64(m.Records) / m.Wall.Seconds()
	var share, meanWait, stop string
	if r.limit > 0 {
		share = fmt.Sprintf("%.1f%%", 100*rate/r.limit)
		meanWait = fmt.Sprintf("%.2f", m.MeanWait.Seconds()*1e3)
	}
	if r.load.stops {
		stop = m.stopText()
	}
	return fmt.Sprintf("| %s | %s | %.0f | %s | %s | %.2f | %d | %s |", r.title, contestant, rate, share, meanWait, m.microsPerRecord(), m.PeakKiB>>10, stop)
}
