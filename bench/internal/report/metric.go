// Package report renders a result file as Markdown tables and a chart.
package report

import (
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/result"
	"example.com/readcommitted/bench/internal/stats"
)

// metric is a figure derived from a run. Zero means that it does not apply.
type metric struct {
	title string
	of    func(job.Report) float64
}

var cpu = metric{"CPU seconds per million records", func(r job.Report) float64 { return r.CPU.Seconds() * 1e6 / float64(r.Records) }}

var metrics = []metric{
	cpu,
	{"Throughput in thousand records a second", throughput},
	{"Peak resident memory in MiB", func(r job.Report) float64 { return float64(r.PeakKiB) / 1024 }},
	{"Median latency in ms", func(r job.Report) float64 { return millis(r.Median) }},
	{"p99 latency in ms", func(r job.Report) float64 { return millis(r.P99) }},
}

func throughput(r job.Report) float64 {
	if r.Median != 0 {
		return 0 // the producer sets the pace of a tailing client
	}
	return float64(r.Records) / millis(r.Wall)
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

// split separates the rows of libraries from those of command-line tools.
func split(rows []result.Row) (libraries, tools []result.Row) {
	for _, row := range rows {
		if row.Mode == job.Print {
			tools = append(tools, row)
		} else {
			libraries = append(libraries, row)
		}
	}
	return libraries, tools
}

func heapName(mib int) string {
	if mib == 0 {
		return "tiny heap"
	}
	return fmt.Sprintf("%d MiB live in Go clients", mib)
}
