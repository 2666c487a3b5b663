// Package report renders a result file as Markdown tables and a chart.
package report

import (
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/result"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/bench/internal/workload"
)

// metric is a figure derived from a run. Zero means that it does not apply.
type metric struct {
	title string
	of    func(job.Report) float64
}

var (
	cpu           = metric{"CPU seconds per million records", func(r job.Report) float64 { return per(r.CPU.Seconds()*1e6, r.Timed()) }}
	allocated     = metric{"bytes allocated per record", func(r job.Report) float64 { return per(float64(r.AllocatedBytes), r.Timed()) }}
	objects       = metric{"objects allocated per record", func(r job.Report) float64 { return per(float64(r.AllocatedObjects), r.Timed()) }}
	collections   = metric{"collections per million records", func(r job.Report) float64 { return per(float64(r.Collections)*1e6, r.Timed()) }}
	faults        = metric{"page faults per thousand records", func(r job.Report) float64 { return per(float64(r.PageFaults)*1e3, r.Timed()) }}
	cpuPerFetch   = metric{"CPU microseconds per Fetch", func(r job.Report) float64 { return per(r.CPU.Seconds()*1e6, r.Fetches) }}
	perFetch      = metric{"records per Fetch", func(r job.Report) float64 { return per(float64(r.Timed()), r.Fetches) }}
	throughput    = metric{"thousand records a second", func(r job.Report) float64 { return float64(r.Records) / millis(r.Wall) }}
	speed         = metric{"MB/s", func(r job.Report) float64 { return float64(r.Bytes) / 1e6 / r.Wall.Seconds() }}
	volume        = metric{"MB read", func(r job.Report) float64 { return float64(r.Bytes) / 1e6 }}
	overhead      = metric{"bytes fetched per byte used", func(r job.Report) float64 { return per(float64(r.Received), r.LogBytes) }}
	connections   = metric{"peak connections", func(r job.Report) float64 { return float64(r.Connections) }}
	memory        = metric{"peak resident memory in MiB", func(r job.Report) float64 { return float64(r.PeakKiB) / 1024 }}
	medianLatency = metric{"median latency in ms", func(r job.Report) float64 { return supported(r.Median, 50, r.Timed()) }}
	p99Latency    = metric{"p99 latency in ms", func(r job.Report) float64 { return supported(r.P99, 99, r.Timed()) }}
)

func per(total float64, n int64) float64 {
	if n == 0 {
		return 0
	}
	return total / float64(n)
}

// supported returns a percentile in milliseconds, or 0 if fewer than five samples lie above it.
func supported(value time.Duration, percent int, samples int64) float64 {
	if samples*int64(100-percent) < 5*100 {
		return 0
	}
	return millis(value)
}

func millis(d time.Duration) float64 { return d.Seconds() * 1000 }

func (m metric) median(c result.Cell) float64 {
	var values []float64
	for _, r := range c.Runs {
		values = append(values, m.of(r))
	}
	return stats.Percentile(values, 50)
}

// axes returns the clients and heap sizes in rows, in order of appearance.
func axes(rows []result.Row) (clients []string, heaps []int) {
	for _, row := range rows {
		for _, c := range row.Cells {
			if !slices.Contains(clients, c.Client) {
				clients = append(clients, c.Client)
			}
			if c.HeapMiB != result.AnyHeap && !slices.Contains(heaps, c.HeapMiB) {
				heaps = append(heaps, c.HeapMiB)
			}
		}
	}
	if heaps == nil {
		heaps = []int{0}
	}
	return clients, heaps
}

// filter returns the rows on a network that have one of the modes.
func filter(rows []result.Row, network workload.Network, modes ...job.Mode) []result.Row {
	return slices.DeleteFunc(slices.Clone(rows), func(r result.Row) bool { return r.Network != network || !slices.Contains(modes, r.Mode) })
}

func heapName(mib int) string {
	if mib == 0 {
		return "tiny heap"
	}
	return fmt.Sprintf("%d MiB live", mib)
}
