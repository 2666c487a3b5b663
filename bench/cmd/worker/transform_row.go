package main

import (
	"fmt"
	"time"

	"example.com/readcommitted/bench/internal/fill"
	"example.com/readcommitted/bench/internal/stats"
)

// liveInput has no backlog.
var liveInput = fill.Keyed{Partitions: 6, Keys: keys}

var transformRows = []row{
	{"transform-steady", "10 ms", backlog, load{wait: wait, outputs: 1}, 25_600, "90% of the limit"},
	{"transform-steady-10x", "10 ms, 10× the backlog", backlog10, load{wait: wait, outputs: 1}, 25_600, "the memory of transform-steady"},
	{"transform-slow", "10 ms, 1 in 1,000 takes 1 s", backlog, load{wait: wait, slowEvery: 1000, outputs: 1}, 23_300, "85% of the limit"},
	{"transform-no-wait", "no wait", backlog, load{outputs: 1}, 0, "75% of kgo's best speed"},
	{"transform-no-wait-10x", "no wait, 10× the backlog", backlog10, load{outputs: 1}, 0, "the memory of transform-no-wait"},
	{"transform-ten-outputs", "no wait, ten outputs", backlog, load{outputs: 10}, 0, "none"},
	{"transform-ten-outputs-10x", "no wait, ten outputs, 10× the backlog", backlog10, load{outputs: 10}, 0, "the memory of transform-ten-outputs"},
	{"transform-live", "live, 10 ms", liveInput, load{wait: wait, outputs: 1}, 0, "a median under 80 ms"},
	{"transform-live-slow", "live, 10 ms, 1 in 1,000 takes 1 s", liveInput, load{wait: wait, slowEvery: 1000, outputs: 1}, 0, "a median under 700 ms"},
}

// sessionPollSizes trade the cost of a transaction against the wait for its slowest record.
var sessionPollSizes = []int{1000, 8192, 65_536}

// entry is a contestant with its settings, and has one line in a row.
type entry struct {
	contestant string
	pollSize   int // 0 except for kgo's session
}

func (e entry) String() string {
	if e.pollSize == 0 {
		return e.contestant
	}
	return fmt.Sprintf("%s, polls of %d", e.contestant, e.pollSize)
}

func (r row) entries(contestants []string) (entries []entry) {
	for _, name := range contestants {
		sizes := []int{0}
		if name == "kgo" && r.load.outputs > 0 {
			sizes = sessionPollSizes
		}
		if name == "kgo" && r.load.tenants || name == isolatedContestant && (r.load.outputs > 0 || r.load.byPartition) {
			continue // kgo would retry the key for ever
		}
		if name == batchContestant && r.load != (load{}) {
			continue // it is for a handler that takes no time
		}
		for _, size := range sizes {
			entries = append(entries, entry{name, size})
		}
	}
	return entries
}

const transformHeader = `| Transform | Contestant | Committed inputs/s | Of the limit | Last commit, s | Mean wait, ms | CPU, µs/input | Peak MiB |
|---|---|--:|--:|--:|--:|--:|--:|`

// transformLine takes the rate up to the last commit, so that the end of the window does not cost a
// contestant its open transaction. The line has that time, which shows a contestant that has stalled.
func (r row) transformLine(e entry, m report, c commits) string {
	wall := c.last.Sub(m.Start).Seconds()
	rate := float64(c.records) / float64(r.load.outputs) / wall
	var share, meanWait string
	if r.limit > 0 {
		share = fmt.Sprintf("%.1f%%", 100*rate/r.limit)
		meanWait = fmt.Sprintf("%.2f", m.MeanWait.Seconds()*1e3)
	}
	return fmt.Sprintf("| %s | %s | %.0f | %s | %.1f | %s | %.2f | %d |", r.title, e, rate, share, wall, meanWait, m.microsPerRecord(), m.PeakKiB>>10)
}

const liveHeader = `| Transform | Contestant | Inputs/s | Median delay, ms | 99th percentile, ms | Mean wait, ms | CPU, µs/input | Peak MiB |
|---|---|--:|--:|--:|--:|--:|--:|`

func (r row) liveLine(e entry, rate int, m report, delays []time.Duration) string {
	percentile := func(percent int) string {
		delay := stats.Percentile(delays, percent)
		if delay == undelivered {
			return "undelivered"
		}
		return fmt.Sprintf("%.0f", delay.Seconds()*1e3)
	}
	return fmt.Sprintf("| %s | %s | %d | %s | %s | %.2f | %.2f | %d |",
		r.title, e, rate, percentile(50), percentile(99), m.MeanWait.Seconds()*1e3, m.microsPerRecord(), m.PeakKiB>>10)
}
