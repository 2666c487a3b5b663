package report

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/bench/internal/checksum"
	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/result"
	"example.com/readcommitted/bench/internal/workload"
)

func cell(client string, heap int, seconds ...time.Duration) result.Cell {
	c := result.Cell{Client: client, Baseline: "kgo", HeapMiB: heap}
	for _, s := range seconds {
		c.Runs = append(c.Runs, job.Report{Sum: checksum.Sum{Records: 1e6}, CPU: s * time.Second, Wall: time.Second})
	}
	return c
}

func TestSavedResultRendersMediansAndRatios(t *testing.T) {
	path := filepath.Join(t.TempDir(), "result")
	require.NoError(t, result.File{Rows: []result.Row{
		{Name: "a", Mode: job.Backlog, Title: "A", Cells: []result.Cell{cell("rc", 100, 9, 1, 2), cell("kgo", 100, 4), cell("java", result.AnyHeap, 8)}},
		{Base: "a", Mode: job.Backlog, Title: "B", Cells: []result.Cell{cell("rc", 100, 3)}},
	}}.Save(path))
	f, err := result.Load(path)
	require.NoError(t, err)
	text := Markdown(f)
	require.Contains(t, text, "| A | 2.00 (0.50) | 4.00 (1.00) | 8.00 (2.00) |\n| B | 3.00 | - | - |")
	require.Contains(t, text, "| B, against A | 1.50 x |")
	require.NotContains(t, text, "latency")
	require.NoError(t, Chart(f, path+".svg"))
	require.NoError(t, Chart(result.File{}, path+".svg"))
}

func TestRatioPairsTheRunsOfEachRound(t *testing.T) {
	rc, kgo := cell("rc", 0, 4, 50, 625), cell("kgo", 0, 10, 1, 100, 1, 1000)
	for i := range rc.Runs {
		rc.Runs[i].Round = 1 + 2*i
	}
	for i := range kgo.Runs {
		kgo.Runs[i].Round = 1 + i
	}
	// The ratios are 0.4, 0.5 and 0.625, and t is 4.303: 0.5 * 1.25^(4.303/sqrt(3)) = 0.87.
	require.Equal(t, "0.50 ±0.37", cpu.ratio(rc, kgo).String())
	require.Equal(t, "1.00", cpu.ratio(kgo, kgo).String())
	require.Zero(t, cpu.ratio(rc, result.Cell{}))
}

func TestCatchUpIsComparedWithTunedKgo(t *testing.T) {
	cells := []result.Cell{cell("rc", 0, 3), cell("kgo", 0, 4), cell("kgo-tuned", 0, 2)}
	text := Markdown(result.File{Rows: []result.Row{{Mode: job.CatchUp, Title: "A", Cells: cells}}})
	require.Contains(t, text, "| A | 1.50 | 2.00 |")
}

func TestSecondHeapRepeatsNoColumn(t *testing.T) {
	text := Markdown(result.File{Rows: []result.Row{
		{Title: "A", Mode: job.Backlog, Cells: []result.Cell{cell("kgo", 0, 4), cell("kgo", 100, 2), cell("java", result.AnyHeap, 8)}},
	}})
	require.Contains(t, text, "tiny heap\n\n| Workload | kgo | java |\n")
	require.Contains(t, text, "100 MiB live\n\n| Workload | kgo |\n|---|--:|\n| A | 2.00 (1.00) |\n")
}

func single(title string, mode job.Mode, rc, kgo job.Report) result.File {
	return result.File{Rows: []result.Row{{Title: title, Mode: mode, Cells: []result.Cell{
		{Client: "rc", Baseline: "kgo", Runs: []job.Report{rc}},
		{Client: "kgo", Baseline: "kgo", Runs: []job.Report{kgo}},
	}}}}
}

func TestCatchUpComparesSpeedsOfDifferentParts(t *testing.T) {
	f := single("C", job.CatchUp, job.Report{Bytes: 200e6, Wall: 2 * time.Second}, job.Report{Bytes: 40e6, Wall: 4 * time.Second})
	f.Rows[0].Network = workload.TCP
	text := Markdown(f)
	require.Contains(t, text, "| C | 100 (10.00) | 10.0 (1.00) |")
	require.Contains(t, text, "| C | 200 (5.00) | 40.0 (1.00) |")
	path := filepath.Join(t.TempDir(), "chart.svg")
	require.NoError(t, Chart(f, path))
	svg, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Contains(t, string(svg), "rc: 10.0 x kgo")
	require.NotContains(t, string(svg), "CPU")
}

func TestCatchUpReportsItsCost(t *testing.T) {
	rc := job.Report{Wall: time.Second, Received: 120, LogBytes: 100, Connections: 10}
	text := Markdown(single("C", job.CatchUp, rc, job.Report{Wall: time.Second}))
	require.Contains(t, text, "per byte used, tiny heap\n\n| Workload | rc |\n|---|--:|\n| C | 1.20 |")
	require.Contains(t, text, "peak connections, tiny heap\n\n| Workload | rc |\n|---|--:|\n| C | 10.0 |")
	require.NotContains(t, text, "## TCP")
}

func TestTailingExcludesUntimedRecords(t *testing.T) {
	r := job.Report{Sum: checksum.Sum{Records: 1100}, Untimed: 1000, CPU: time.Millisecond, Fetches: 50, Median: time.Millisecond, P99: time.Second}
	text := Markdown(single("T", job.Tail, r, r))
	require.Contains(t, text, "| T | 10.0 (1.00) |")
	require.Contains(t, text, "| T | 20.0 (1.00) |")
	require.Contains(t, text, "| T | 2.00 (1.00) |")
	require.Contains(t, text, "median latency")
	require.NotContains(t, text, "p99")
}

func TestPercentilesNeedSamples(t *testing.T) {
	txn := func(d time.Duration, samples int) result.Txn {
		return result.Txn{Duration: d, Client: "rc", FromProduce: slices.Repeat([]time.Duration{time.Millisecond}, samples)}
	}
	text := Markdown(result.File{Txns: []result.Txn{txn(time.Millisecond, 500), txn(time.Second, 29), txn(10*time.Second, 3)}})
	require.Contains(t, text, "| 500 | 1.00 | 1.00 |\n")
	require.Contains(t, text, "| 29 | 1.00 | - |\n")
	require.NotContains(t, text, "10s")
}

func TestTablesAndChartNameTheRun(t *testing.T) {
	f := single("T", job.Tail, job.Report{}, job.Report{})
	f.Date = "2026-01-02"
	f.Machine = "AMD EPYC, 2 cores"
	require.Contains(t, Markdown(f), "2026-01-02: AMD EPYC, 2 cores")
	path := filepath.Join(t.TempDir(), "chart.svg")
	require.NoError(t, Chart(f, path))
	svg, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Contains(t, string(svg), "2026-01-02: AMD EPYC, 2 cores")
}
