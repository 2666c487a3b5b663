// Command compare measures Kafka consumers end to end against a real broker. Run it
// in the bench directory; -h lists the workloads and clients.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"example.com/readcommitted/bench/internal/report"
	"example.com/readcommitted/bench/internal/result"
	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/internal/localkafka"
)

var started = time.Now()

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

func run() error {
	o, err := parseOptions(os.Args[1:])
	if err != nil {
		return err
	}
	if err := os.MkdirAll(o.out, 0o755); err != nil {
		return err
	}
	if o.render != "" {
		f, err := result.Load(o.render)
		if err != nil {
			return err
		}
		return render(o.selected(f), o.out)
	}
	if _, err := os.Stat("clients"); err != nil {
		return fmt.Errorf("run this command in the bench directory: %w", err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	c := &comparison{options: o, file: result.File{
		Command: strings.Join(append([]string{"go run ./cmd/compare"}, os.Args[1:]...), " "),
		Date:    started.Format(time.DateOnly),
		Machine: usage.Machine(),
		Broker:  "Apache Kafka " + localkafka.DefaultVersion + " on the same machine",
	}}
	if c.brokers != "" {
		c.file.Broker = "a broker that was already running, except over TCP links"
	}
	if c.serve {
		return c.serveLoopback(ctx)
	}
	path := filepath.Join(c.out, "compare.json")
	if err := c.run(ctx, path); err != nil {
		return err
	}
	return render(c.file, c.out)
}

// selected keeps the named workloads and clients, so that a short chart needs no run of its own.
func (o options) selected(f result.File) result.File {
	omits := func(only []string, name string) bool { return only != nil && !slices.Contains(only, name) }
	f.Rows = slices.DeleteFunc(f.Rows, func(r result.Row) bool { return omits(o.onlyWorkloads, r.Name) })
	for i, row := range f.Rows {
		f.Rows[i].Cells = slices.DeleteFunc(row.Cells, func(c result.Cell) bool { return omits(o.onlyClients, c.Client) })
	}
	f.Txns = slices.DeleteFunc(f.Txns, func(t result.Txn) bool {
		return omits(o.onlyWorkloads, txnWorkload) || omits(o.onlyClients, t.Client)
	})
	return f
}

// render prints the tables of a result file, and writes them and the chart to dir.
func render(f result.File, dir string) error {
	text := report.Markdown(f)
	fmt.Print(text)
	progress("writing the tables and chart to " + dir)
	return errors.Join(
		os.WriteFile(filepath.Join(dir, "compare.md"), []byte(text), 0o644),
		report.Chart(f, filepath.Join(dir, "compare.svg")),
	)
}

func progress(text string) {
	fmt.Fprintf(os.Stderr, "%4.0fs %s\n", time.Since(started).Seconds(), text)
}
