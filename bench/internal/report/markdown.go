package report

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"example.com/readcommitted/bench/internal/result"
	"example.com/readcommitted/bench/internal/stats"
)

const absent = "-"

// Markdown returns all tables.
func Markdown(f result.File) string {
	text := fmt.Sprintf("`%s` on %s: %s; %s.\n\n", f.Command, f.Date, f.Machine, f.Broker) +
		"Figures are medians of the rounds. Ratios to kgo (for tools, to kcat) are in parentheses.\n"
	for _, reason := range f.Skipped {
		text += "\nSkipped " + reason + ".\n"
	}
	libraries, tools := split(f.Rows)
	_, heaps := axes(libraries)
	for _, m := range metrics {
		for _, heap := range heaps {
			text += metricTable(libraries, m, heap)
		}
	}
	for _, heap := range heaps {
		text += scalingTable(libraries, heap)
	}
	for _, row := range tools {
		text += toolTable(row)
	}
	return text + txnTable(f.Txns)
}

func metricTable(rows []result.Row, m metric, heap int) string {
	clients, _ := axes(rows)
	var lines [][]string
	for _, row := range rows {
		lines = append(lines, figures(row.Title, row, clients, m, heap))
	}
	return table(m.title+", "+heapName(heap), append([]string{"Workload"}, clients...), lines)
}

func toolTable(row result.Row) string {
	clients, _ := axes([]result.Row{row})
	var lines [][]string
	for _, m := range metrics {
		lines = append(lines, figures(m.title, row, clients, m, 0))
	}
	return table("Command-line tools, "+row.Title, append([]string{"Figure"}, clients...), lines)
}

func figures(label string, row result.Row, clients []string, m metric, heap int) []string {
	line := []string{label}
	for _, client := range clients {
		c := row.Cell(client, heap)
		line = append(line, figure(m.median(c), m.median(row.Cell(c.Baseline, heap))))
	}
	return line
}

func scalingTable(rows []result.Row, heap int) string {
	scaled := slices.DeleteFunc(slices.Clone(rows), func(r result.Row) bool { return r.Base == "" })
	clients, _ := axes(scaled)
	var lines [][]string
	for _, row := range scaled {
		base := slices.IndexFunc(rows, func(r result.Row) bool { return r.Name == row.Base })
		if base < 0 {
			continue
		}
		line := []string{row.Title}
		for _, client := range clients {
			line = append(line, fmt.Sprintf("%.2f x", cpu.median(row.Cell(client, heap))/cpu.median(rows[base].Cell(client, heap))))
		}
		lines = append(lines, line)
	}
	return table("Growth of CPU per record, "+heapName(heap), append([]string{"Workload"}, clients...), lines)
}

func txnTable(txns []result.Txn) string {
	var lines [][]string
	for _, t := range txns {
		var base result.Txn
		for _, other := range txns {
			if other.Client == "kgo" && other.Duration == t.Duration && other.ReadCommitted == t.ReadCommitted {
				base = other
			}
		}
		isolation, fromEnd := "read_uncommitted", []string{absent, absent}
		if t.ReadCommitted {
			isolation, fromEnd = "read_committed", percentiles(t.FromEnd, base.FromEnd)
		}
		labels := []string{t.Duration.String(), isolation, t.Client, strconv.Itoa(len(t.FromProduce))}
		lines = append(lines, slices.Concat(labels, percentiles(t.FromProduce, base.FromProduce), fromEnd))
	}
	header := []string{"Transaction", "Isolation", "Client", "Samples", "From produce, median", "p99", "From EndTxn, median", "p99"}
	return table("Delivery latency of transactions in ms", header, lines)
}

func percentiles(samples, base []time.Duration) (cells []string) {
	for _, p := range []int{50, 99} {
		cells = append(cells, figure(millis(stats.Percentile(samples, p)), millis(stats.Percentile(base, p))))
	}
	return cells
}

// figure formats a value, with its ratio to base if that was measured.
func figure(value, base float64) string {
	if value <= 0 {
		return absent
	}
	decimals := max(0, 2-int(math.Floor(math.Log10(value))))
	if base <= 0 {
		return fmt.Sprintf("%.*f", decimals, value)
	}
	return fmt.Sprintf("%.*f (%.2f)", decimals, value, value/base)
}

// table formats the lines that have a figure. It returns "" if there are none.
func table(title string, header []string, lines [][]string) string {
	var body strings.Builder
	for _, line := range lines {
		if slices.ContainsFunc(line[1:], func(s string) bool { return s != absent }) {
			body.WriteString("| " + strings.Join(line, " | ") + " |\n")
		}
	}
	if body.Len() == 0 {
		return ""
	}
	return fmt.Sprintf("\n### %s\n\n| %s |\n|---|%s\n%s", title, strings.Join(header, " | "), strings.Repeat("--:|", len(header)-1), &body)
}
