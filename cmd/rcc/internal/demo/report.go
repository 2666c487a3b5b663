package demo

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/picture"
	"example.com/readcommitted/rcconsumer"
)

// reportSchema identifies the JSON output of rcc demo.
const reportSchema = "readcommitted.demo/1"

// Report is the output of the demo.
type Report struct {
	Schema          string           `json:"schema"`
	Topic           string           `json:"topic"`
	Timeline        picture.Timeline `json:"timeline"` // before the open transaction ends
	Stages          []Stage          `json:"stages"`
	ReadCommitted   Counts           `json:"read_committed"`
	ReadUncommitted Counts           `json:"read_uncommitted"`
	Groups          []GroupLag       `json:"groups"`
	// Differences lists mismatches between expected and actual results. Any entry
	// fails the demo.
	Differences []string `json:"differences"`
}

// Counts holds the totals for one isolation level.
type Counts struct {
	Delivered int64 `json:"delivered_records"`
	Dropped   int64 `json:"aborted_records"`
	Markers   int64 `json:"markers"`
}

// Stage holds the read_committed consumer's totals for one part of the demo, and
// its position afterwards.
type Stage struct {
	Title            string          `json:"title"`
	Delivered        int64           `json:"delivered_records"`
	ByProducer       []producerCount `json:"by_producer"`
	DroppedRecords   int64           `json:"aborted_records"`
	DroppedBatches   int64           `json:"aborted_batches"`
	Next             int64           `json:"next_offset"`
	LastStableOffset int64           `json:"last_stable_offset"`
	HighWatermark    int64           `json:"high_watermark"`
	ReadableLag      int64           `json:"readable_lag"`
	HeldBack         int64           `json:"held_back"`
	stats            rcconsumer.PartitionStats
}

type producerCount struct {
	Producer string `json:"producer"`
	Records  int64  `json:"records"`
}

// newStage summarizes a stage. before and stats are the consumer's statistics at
// its start and end.
func newStage(title string, records []*kgo.Record, pos rcconsumer.Position, before, stats rcconsumer.PartitionStats) Stage {
	s := Stage{
		Title: title, Delivered: int64(len(records)),
		DroppedRecords: stats.AbortedRecords - before.AbortedRecords,
		DroppedBatches: stats.AbortedBatches - before.AbortedBatches,
		Next:           pos.Next, LastStableOffset: pos.LastStableOffset, HighWatermark: pos.HighWatermark,
		ReadableLag: pos.ReadableLag(), HeldBack: pos.HeldBack(),
		stats: stats,
	}
	for _, r := range records {
		s.count(string(r.Key))
	}
	return s
}

func (s *Stage) count(producer string) {
	i := slices.IndexFunc(s.ByProducer, func(c producerCount) bool { return c.Producer == producer })
	if i < 0 {
		i = len(s.ByProducer)
		s.ByProducer = append(s.ByProducer, producerCount{Producer: producer})
	}
	s.ByProducer[i].Records++
}

func (s *Stage) producers() string {
	parts := make([]string, len(s.ByProducer))
	for i, c := range s.ByProducer {
		parts[i] = fmt.Sprintf("%s %d", c.Producer, c.Records)
	}
	return strings.Join(parts, ", ")
}

// finish computes the totals and the differences.
func (r *Report) finish(d *demo) {
	last := r.Stages[len(r.Stages)-1]
	r.ReadCommitted = Counts{
		Delivered: int64(len(d.committed.records)),
		Dropped:   last.stats.AbortedRecords,
		Markers:   last.stats.ControlBatches,
	}
	for _, rec := range d.uncommitted.records {
		if rec.Attrs.IsControl() {
			r.ReadUncommitted.Markers++
		} else {
			r.ReadUncommitted.Delivered++
		}
	}
	r.Differences = compare(r, d)
}

// compare describes each difference between the script and the consumers'
// results.
func compare(r *Report, d *demo) []string {
	differences := []string{}
	check := func(name string, got, want int64) {
		if got != want {
			differences = append(differences, fmt.Sprintf("%s: %d, want %d", name, got, want))
		}
	}
	last := r.Stages[len(r.Stages)-1]
	all, visible, dropped, batches := d.script.expected()
	check("delivered at read_committed", r.ReadCommitted.Delivered, int64(len(visible)))
	check("delivered at read_uncommitted", r.ReadUncommitted.Delivered, int64(len(all)))
	check("dropped records", r.ReadCommitted.Dropped, dropped)
	check("dropped batches", last.stats.AbortedBatches, batches)
	check("markers at read_committed", r.ReadCommitted.Markers, d.script.markers)
	check("markers at read_uncommitted", r.ReadUncommitted.Markers, d.script.markers)
	check("anomalies", last.stats.Anomalies, 0)
	for _, s := range r.Stages {
		check("readable lag "+s.Title, s.ReadableLag, 0)
	}
	for _, g := range r.Groups {
		check("committed offset "+g.Title, g.Committed, g.LastStableOffset)
	}
	check("final position", last.Next, last.HighWatermark)
	if !slices.Equal(offsets(d.committed.records), visible) {
		differences = append(differences, "offsets at read_committed do not match the committed and non-transactional records in log order")
	}
	if !slices.Equal(offsets(d.uncommitted.records), all) {
		differences = append(differences, "offsets at read_uncommitted do not match the produced records in log order")
	}
	return differences
}

// offsets returns the offsets of the data records in delivery order.
func offsets(records []*kgo.Record) []int64 {
	var out []int64
	for _, r := range records {
		if !r.Attrs.IsControl() {
			out = append(out, r.Offset)
		}
	}
	return out
}

// printReport writes the report to stdout as text or JSON.
func printReport(a *cli.App, r Report) error {
	if a.WantJSON() {
		return a.WriteOutput(func(w io.Writer) error { return cli.WriteJSON(w, r) })
	}
	var b strings.Builder
	opts := picture.Options{Width: cli.TerminalWidth(a.Stdout), Color: a.UseColor(a.Stdout)}
	if err := picture.Render(&b, r.Timeline, opts); err != nil {
		return err
	}
	for _, stage := range r.Stages {
		stage.writeText(&b)
	}
	b.WriteString("\n                    delivered   dropped   markers\n")
	r.ReadCommitted.writeRow(&b, "read_committed")
	r.ReadUncommitted.writeRow(&b, "read_uncommitted")
	writeLagTable(&b, r.Topic, r.Groups)
	b.WriteByte('\n')
	for _, difference := range r.Differences {
		fmt.Fprintf(&b, "DIFFERENT  %s\n", difference)
	}
	if len(r.Differences) == 0 {
		b.WriteString("all records were delivered or dropped as expected\n")
	}
	return a.WriteOutput(func(w io.Writer) error {
		_, err := io.WriteString(w, b.String())
		return err
	})
}

func (s *Stage) writeText(b *strings.Builder) {
	fmt.Fprintf(b, "\nread_committed, %s\n", s.Title)
	fmt.Fprintf(b, "  delivered  %3d records   %s\n", s.Delivered, s.producers())
	if s.DroppedRecords > 0 {
		fmt.Fprintf(b, "  dropped    %3d records   aborted, in %d batches that were never decoded\n", s.DroppedRecords, s.DroppedBatches)
	}
	if s.HeldBack > 0 {
		fmt.Fprintf(b, "  held back  %3d offsets   %d to %d, starting at loader's first record\n", s.HeldBack, s.LastStableOffset, s.HighWatermark-1)
	}
	fmt.Fprintf(b, "  position    next %d, last stable offset %d, high watermark %d, readable lag %d\n",
		s.Next, s.LastStableOffset, s.HighWatermark, s.ReadableLag)
}

func (c Counts) writeRow(b *strings.Builder, level string) {
	fmt.Fprintf(b, "  %-16s  %9d %9d %9d\n", level, c.Delivered, c.Dropped, c.Markers)
}

// writeLagTable writes the lag of both groups and explains any difference.
func writeLagTable(b *strings.Builder, topic string, rows []GroupLag) {
	fmt.Fprintf(b, "\nlag on %s/0 as Kafka's tools report it, after each group caught up and committed\n", topic)
	b.WriteString("                           high    last         rcc      plain kgo\n" +
		"                           water  stable   commit  lag   commit  lag\n")
	differ := false
	for _, r := range rows {
		fmt.Fprintf(b, "  %-23s %6d %7d  %7d %4d  %7d %4d\n", r.Title,
			r.HighWatermark, r.LastStableOffset, r.Committed, r.Lag, r.KgoCommitted, r.KgoLag)
		differ = differ || r.Lag != r.KgoLag
	}
	if differ {
		b.WriteString("  kgo commits the offset after the last returned record, so trailing markers and\n" +
			"  aborted records show as lag. rcc commits its position, which is past them.\n" +
			"  Offsets held back by an open transaction show as lag for both.\n")
	}
}
