package report

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/result"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/bench/internal/workload"
)

const absent = "-"

// section is a group of rows with a table for each metric and heap size.
type section struct {
	title   string
	network workload.Network
	modes   []job.Mode
	metrics []metric
	growth  metric // compares the scaling rows with their bases
	note    string
}

var catchUpMetrics = []metric{speed, overhead, connections, cpu, allocated, collections, faults, memory, volume}

var sections = []section{
	{
		title: "TCP, default broker", network: workload.TCP, modes: []job.Mode{job.CatchUp}, metrics: catchUpMetrics,
		note: "A link delays each IP packet, so TCP windows and slow start apply. Values are uncompressed, and 1 kB unless the row says otherwise. " +
			"The speed counts from the first Fetch request; CPU includes startup. Slow clients read a smaller topic: see the table of MB read. " +
			"Bytes fetched are all that a Go client reads from its sockets, and bytes used are the batches that it delivers.",
	},
	{
		title: "TCP, autotuned broker", network: workload.Autotuned, modes: []job.Mode{job.CatchUp}, metrics: catchUpMetrics,
		note: "The same link, to a broker with `socket.send.buffer.bytes=-1`.",
	},
	{
		title: "Backlog", modes: []job.Mode{job.Backlog, job.Handler, job.Group},
		metrics: []metric{cpu, allocated, objects, collections, faults, throughput, memory}, growth: cpu,
		note: "Times cover client creation to the last record. `confluent` reads a quarter of the data in most rows with small records. " +
			"An outbox transaction has one record, and a streams transaction three batches of five. In both, eight producers interleave, " +
			"1 % of the transactions abort, and a record has 400 B and two headers. Only these and the aborted rows have transactions.",
	},
	{
		title: "Catch-up", modes: []job.Mode{job.CatchUp}, metrics: catchUpMetrics,
		note: "A proxy delays each request, so no TCP window applies. " +
			"One partition of uncompressed 1 kB values. Only `kgo-tuned` sets a fetch size. With a delay, the speed counts from the first " +
			"Fetch request; CPU includes startup. Slow clients read only a part: see the table of MB read.",
	},
	{
		title: "Slow handler", modes: []job.Mode{job.Slow},
		metrics: []metric{memory, cpu, allocated, collections, faults},
		note:    "Every client reads the same small part of the catch-up topic, and may buffer the rest.",
	},
	{
		title: "Tailing", modes: []job.Mode{job.Tail},
		metrics: []metric{cpu, cpuPerFetch, perFetch, allocated, objects, faults, memory, medianLatency, p99Latency}, growth: cpuPerFetch,
		note: "CPU excludes startup. A Fetch returns several records if the client or the broker falls behind.",
	},
}

// Markdown returns all tables.
func Markdown(f result.File) string {
	text := fmt.Sprintf("`%s` on %s: %s; %s.\n\n", f.Command, f.Date, f.Machine, f.Broker) +
		"Figures are medians of the rounds. Ratios to kgo (for tools, to kcat) are in parentheses. " +
		"From three rounds on, they are geometric means of the ratios within each round, with a 95 % confidence interval. " +
		"A percentile needs five samples above it.\n"
	for _, reason := range f.Skipped {
		text += "\nSkipped " + reason + ".\n"
	}
	for _, s := range sections {
		text += s.markdown(filter(f.Rows, s.network, s.modes...))
	}
	for _, row := range filter(f.Rows, workload.Loopback, job.Print) {
		text += toolTable(row)
	}
	return text + txnTable(f.Txns)
}

func (s section) markdown(rows []result.Row) string {
	if len(rows) == 0 {
		return ""
	}
	text := fmt.Sprintf("\n## %s\n\n%s\n", s.title, s.note)
	clients, heaps := axes(rows)
	for _, m := range s.metrics {
		for i, heap := range heaps {
			var lines [][]string
			for _, row := range rows {
				if i > 0 { // the first table has the clients to which the heap does not apply
					row.Cells = slices.DeleteFunc(slices.Clone(row.Cells), func(c result.Cell) bool { return c.HeapMiB != heap })
				}
				lines = append(lines, figures(row.Title, row, clients, m, heap))
			}
			text += table(s.title+": "+m.title+", "+heapName(heap), append([]string{"Workload"}, clients...), lines)
		}
	}
	for _, heap := range heaps {
		text += s.tunedTable(rows, heap)
	}
	return text + growthTable(rows, s.growth, heaps[0])
}

// tunedTable compares CPU times with that of kgo-tuned, which catches up with large requests.
func (s section) tunedTable(rows []result.Row, heap int) string {
	clients := []string{"rc", "rc-reuse", "floor", "kgo"}
	var lines [][]string
	for _, row := range rows {
		line := []string{row.Title}
		for _, client := range clients {
			cell := absent
			if r := cpu.ratio(row.Cell(client, heap), row.Cell("kgo-tuned", heap)); r.value > 0 {
				cell = r.String()
			}
			line = append(line, cell)
		}
		lines = append(lines, line)
	}
	return table(s.title+": CPU time relative to kgo-tuned, "+heapName(heap), append([]string{"Workload"}, clients...), lines)
}

func toolTable(row result.Row) string {
	clients, _ := axes([]result.Row{row})
	var lines [][]string
	for _, m := range []metric{cpu, throughput, memory} {
		lines = append(lines, figures(m.title, row, clients, m, 0))
	}
	return table("Command-line tools, "+row.Title, append([]string{"Figure"}, clients...), lines)
}

func figures(label string, row result.Row, clients []string, m metric, heap int) []string {
	line := []string{label}
	for _, client := range clients {
		c := row.Cell(client, heap)
		line = append(line, figure(m.median(c), m.ratio(c, row.Cell(c.Baseline, heap))))
	}
	return line
}

func growthTable(rows []result.Row, m metric, heap int) string {
	scaled := slices.DeleteFunc(slices.Clone(rows), func(r result.Row) bool { return r.Base == "" })
	clients, _ := axes(scaled)
	var lines [][]string
	for _, row := range scaled {
		base := slices.IndexFunc(rows, func(r result.Row) bool { return r.Name == row.Base })
		if base < 0 {
			continue
		}
		line := []string{row.Title + ", against " + rows[base].Title}
		for _, client := range clients {
			line = append(line, fmt.Sprintf("%.2f x", m.median(row.Cell(client, heap))/m.median(rows[base].Cell(client, heap))))
		}
		lines = append(lines, line)
	}
	return table("Growth of "+m.title+", "+heapName(heap), append([]string{"Workload"}, clients...), lines)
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
		isolation := "read_uncommitted"
		fromEnd := []string{absent, absent}
		if t.ReadCommitted {
			isolation = "read_committed"
			fromEnd = percentiles(t.FromEnd, base.FromEnd)
		}
		fromProduce := percentiles(t.FromProduce, base.FromProduce)
		if fromProduce[0] == absent {
			continue
		}
		labels := []string{t.Duration.String(), isolation, t.Client, strconv.Itoa(len(t.FromProduce))}
		lines = append(lines, slices.Concat(labels, fromProduce, fromEnd))
	}
	header := []string{"Transaction", "Isolation", "Client", "Samples", "From produce, median", "p99", "From EndTxn, median", "p99"}
	return table("Delivery latency of transactions in ms", header, lines)
}

func percentiles(samples, base []time.Duration) (cells []string) {
	for _, p := range []int{50, 99} {
		value := supported(stats.Percentile(samples, p), p, int64(len(samples)))
		cells = append(cells, figure(value, quotient(value, millis(stats.Percentile(base, p)))))
	}
	return cells
}

// figure formats a value, with its ratio if it has one.
func figure(value float64, r ratio) string {
	if value <= 0 {
		return absent
	}
	decimals := max(0, 2-int(math.Floor(math.Log10(value))))
	if r.value <= 0 {
		return fmt.Sprintf("%.*f", decimals, value)
	}
	return fmt.Sprintf("%.*f (%v)", decimals, value, r)
}

// table formats the lines and columns that have a figure. It returns "" if there are none.
func table(title string, header []string, lines [][]string) string {
	lines = slices.DeleteFunc(lines, func(line []string) bool {
		return !slices.ContainsFunc(line[1:], func(s string) bool { return s != absent })
	})
	if len(lines) == 0 {
		return ""
	}
	var columns []int
	for i := range header {
		if slices.ContainsFunc(lines, func(line []string) bool { return line[i] != absent }) {
			columns = append(columns, i)
		}
	}
	format := func(line []string) (text string) {
		for _, i := range columns {
			text += "| " + line[i] + " "
		}
		return text + "|\n"
	}
	text := fmt.Sprintf("\n### %s\n\n%s|---|%s\n", title, format(header), strings.Repeat("--:|", len(columns)-1))
	for _, line := range lines {
		text += format(line)
	}
	return text
}
