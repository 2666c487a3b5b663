package report

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/bench/internal/checksum"
	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/result"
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
		{Name: "a", Title: "A", Cells: []result.Cell{cell("rc", 100, 9, 1, 2), cell("kgo", 100, 4), cell("java", result.AnyHeap, 8)}},
		{Base: "a", Title: "B", Cells: []result.Cell{cell("rc", 100, 3)}},
	}}.Save(path))
	f, err := result.Load(path)
	require.NoError(t, err)
	text := Markdown(f)
	require.Contains(t, text, "| A | 2.00 (0.50) | 4.00 (1.00) | 8.00 (2.00) |\n| B | 3.00 | - | - |")
	require.Contains(t, text, "| B | 1.50 x |")
	require.NotContains(t, text, "latency")
	require.NoError(t, Chart(f, path+".svg"))
	require.NoError(t, Chart(result.File{}, path+".svg"))
}
