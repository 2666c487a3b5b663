package main

import (
	"flag"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

var updateMatrix = flag.Bool("matrix.update", false, "run a profile on every broker and rewrite its tables in docs/matrix.md")

const matrixPage = "../../docs/matrix.md"

type matrixBroker struct {
	name  string
	local string                  // value of --local
	start func(*testing.T) string // used if local is empty
}

func TestBrokerMatrix(t *testing.T) {
	if !*updateMatrix {
		t.Skip("takes about 30 minutes: run with -matrix.update")
	}
	kafka := func(version string) matrixBroker { return matrixBroker{name: "Kafka " + version, local: version} }
	kfake := matrixBroker{name: "kfake", local: "kfake"}
	t.Run("standard", func(t *testing.T) {
		rewriteMatrix(t, "standard", "1", kafka("2.8.2"), kafka("3.7.2"), kafka("3.9.2"), kafka("4.0.1"), kafka("4.4.0"), kfake,
			matrixBroker{name: "Tansu 0.6.0", start: startTansu}, matrixBroker{name: "librdkafka 2.16.1 mock", start: startMock})
	})
	t.Run("share", func(t *testing.T) { rewriteMatrix(t, "share", "3", kafka("4.2.1"), kafka("4.4.0"), kfake) })
	t.Run("replicas", func(t *testing.T) {
		rewriteMatrix(t, "replicas", "3", kafka("3.9.0"), kafka("4.2.1"), kafka("4.4.0"))
	})
	t.Run("leaderless", func(t *testing.T) {
		rewriteMatrix(t, "leaderless", "3", kafka("3.9.2"), kafka("4.2.1"), kafka("4.4.0"))
	})
}

// rewriteMatrix replaces the generated part of matrixPage for a profile. A broker that -run leaves out keeps its column.
func rewriteMatrix(t *testing.T, profile, nodes string, brokers ...matrixBroker) {
	matrix, dir := []string{"check", "matrix", "--markdown"}, t.ArtifactDir()
	for _, broker := range brokers {
		report := filepath.Join(dir, broker.name+".json")
		t.Run(broker.name, func(t *testing.T) {
			matrix = append(matrix, report)
			target := []string{"--local", broker.local, "--local-nodes", nodes}
			if broker.local == "" {
				target = []string{"-b", broker.start(t)}
			}
			_, stdout, stderr := runCheck(t.Context(), append([]string{"run", "--profile", profile, "--yes", "--allow-admin", "--report", report}, target...)...)
			t.Log(stdout, stderr)
		})
	}
	markdown := requireExit(t, cli.ExitOK, matrix...) // fails if a report is missing

	// The sections after the table list scenario IDs, for which the page links conformance/known.
	table, _, _ := strings.Cut(string(markdown), "\n## ")

	begin, end := "<!-- Generated from the "+profile+" profile; see development.md. -->\n\n", "\n<!-- End of the generated part. -->\n"
	page, err := os.ReadFile(matrixPage)
	require.NoError(t, err)
	before, rest, _ := strings.Cut(string(page), begin)
	old, after, found := strings.Cut(rest, end)
	require.True(t, found, "%s lacks %q or %q", matrixPage, begin, end)
	require.NoError(t, os.WriteFile(matrixPage, []byte(before+begin+mergeColumns(t, brokers, old, table)+end+after), 0o644))
}

// mergeColumns returns a table with the rows of fresh. A broker's cells come from old if fresh lacks them.
func mergeColumns(t *testing.T, brokers []matrixBroker, old, fresh string) string {
	_, cells := parseMatrix(old)
	rows, freshCells := parseMatrix(fresh)
	maps.Copy(cells, freshCells)
	var lines []string
	for _, row := range rows {
		line := []string{row}
		for _, broker := range brokers {
			cell, found := cells[matrixCell{row, broker.name}]
			require.True(t, found, "%s has no result for %q: run it too", broker.name, row)
			line = append(line, cell)
		}
		lines = append(lines, "| "+strings.Join(line, " | ")+" |\n")
	}
	return strings.Join(slices.Insert(lines, 1, strings.Repeat("|---", len(brokers)+1)+"|\n"), "")
}

type matrixCell struct{ row, column string }

// parseMatrix returns the row labels and the cells of a Markdown table, including its header.
func parseMatrix(table string) (rows []string, cells map[matrixCell]string) {
	cells = map[matrixCell]string{}
	var columns []string
	for line := range strings.Lines(table) {
		if !strings.HasPrefix(line, "| ") {
			continue
		}
		texts := strings.Split(strings.Trim(line, "| \n"), " | ")
		if columns == nil {
			columns = texts
		}
		rows = append(rows, texts[0])
		for i, text := range texts {
			cells[matrixCell{texts[0], columns[i]}] = text
		}
	}
	return rows, cells
}
