package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/cmd/rcc/internal/picture"
	"example.com/readcommitted/segment"
)

const timelineHelp = `Draw the transactions of a partition by offset, with a row for each producer.

For a topic, a row shows the transactional ID if the coordinator still knows it
and you may describe it. A transaction whose marker is after --until still shows
its outcome. -J prints the counts of every cell, and omits zeros.

If a column covers several offsets, it shows the share of aborted records, but any
open record takes the whole cell. Open transactions get rows first, then the busiest
of the first 500 producers; the others share a row. Use --from and --until to zoom
in; the end is the high watermark, or the end of a directory.

` + cli.TimeHelp

const minWidth, maxWidth = 40, 1000

// timeline holds the flags and the result of rcc timeline.
type timeline struct {
	Schema string           `json:"schema"`
	Charts []*picture.Chart `json:"partitions"`
	Failed []int32          `json:"failed_partitions,omitempty"` // they have no chart

	app         *cli.App
	from, until *cli.BoundFlag
	rows, width int
	svg, color  bool
	noteTimes   sync.Once
}

// NewTimelineCommand returns the rcc timeline command.
func NewTimelineCommand(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "timeline TOPIC[/PARTITION] | DIR",
		Short:   "draw the transactions of a partition, as text or SVG",
		Long:    timelineHelp,
		Example: "  rcc timeline orders/0 --from -50\n  rcc timeline /var/lib/kafka/orders-0 --svg > orders.svg",
	}
	t := newTarget(a, cmd)
	tl := &timeline{Schema: "readcommitted.chart/1", app: a, from: cli.FromFlag(), until: cli.UntilFlag()}
	flags := cmd.Flags()
	tl.from.Until = tl.until
	flags.VarP(tl.from, "from", "o", "start position; +N is N offsets after the start, and -N before the end")
	flags.VarP(tl.until, "until", "e", "end position, exclusive")
	flags.IntVar(&tl.rows, "rows", 10, "give at most `N` producers their own row")
	flags.IntVar(&tl.width, "width", 0, "fit text and JSON to `N` characters (default: the terminal's width, or 80)")
	flags.BoolVar(&tl.svg, "svg", false, "write an SVG image to stdout")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		tl.width = cmp.Or(tl.width, min(max(cli.TerminalWidth(a.Stdout), minWidth), maxWidth))
		tl.color = a.UseColor(a.Stdout)
		if err := cmp.Or(tl.validate(), t.resolve(args[0])); err != nil {
			return err
		}
		err := tl.draw(cmd.Context(), t)
		if err != nil && (len(tl.Charts) == 0 || cmd.Context().Err() != nil) {
			return err
		}
		return cmp.Or(err, report(t, tl))
	}
	return cmd
}

func (tl *timeline) validate() error {
	notAboveFrom := tl.from.Kind == cli.AtOffset && tl.until.N <= tl.from.N
	switch {
	case tl.until.Kind == cli.AtOffset && (tl.until.N == 0 || notAboveFrom):
		return usage("--until must be positive and above --from", "")
	case tl.rows < 1 || tl.rows > picture.MaxRows:
		return usage(fmt.Sprintf("--rows must be 1 to %d", picture.MaxRows), "")
	case tl.width < minWidth || tl.width > maxWidth:
		return usage(fmt.Sprintf("--width must be %d to %d", minWidth, maxWidth), "")
	case tl.svg && tl.app.WantJSON():
		return usage("--svg and JSON output cannot be combined", "")
	}
	return nil
}

func (tl *timeline) text() string {
	if tl.svg {
		return picture.SVG(tl.Charts)
	}
	var texts []string
	for _, c := range tl.Charts {
		texts = append(texts, c.Text(tl.width, tl.color))
	}
	return strings.Join(texts, "\n")
}

func (tl *timeline) draw(ctx context.Context, t *target) error {
	if t.path != "" {
		return t.each(ctx, func(s source) error { return tl.add(ctx, s) })
	}
	client, err := t.dial(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	lt, err := t.openTopic(ctx, client)
	if err != nil {
		return err
	}
	return tl.addLive(ctx, lt)
}

func (tl *timeline) add(ctx context.Context, s source) error {
	f, frame, err := tl.newFolder(ctx, s)
	if err != nil {
		return err
	}
	if _, err := s.scan(ctx, frame.StartOffset, foldUntil(f, frame.EndOffset)); err != nil && !errors.Is(err, errDone) {
		return err
	}
	chart := f.Chart()
	nameLanes(ctx, s.transactionalIDs, chart.Lanes)
	tl.Charts = append(tl.Charts, chart)
	return ctx.Err()
}

// addLive is like add for all partitions, in shared requests. It adds each one that can be
// read, and returns the gravest failure.
func (tl *timeline) addLive(ctx context.Context, lt *liveTopic) error {
	folders := map[*leader.Partition]*picture.Folder{}
	results := lt.scanAll(ctx, func(l *live) (scanSpec, error) {
		f, frame, err := tl.newFolder(ctx, l)
		folders[l.at] = f
		return scanSpec{from: frame.StartOffset, needed: frame.EndOffset, visitor: foldUntil(f, frame.EndOffset)}, err
	})
	var failed cli.Failures
	var lanes []*picture.Lane
	for i, p := range lt.partitions {
		if err := results[i].err; err != nil && !errors.Is(err, errDone) {
			failed.Add(fmt.Errorf("%s: %w", p, err))
			tl.Failed = append(tl.Failed, p.Index)
			continue
		}
		chart := folders[p].Chart()
		tl.Charts = append(tl.Charts, chart)
		lanes = append(lanes, chart.Lanes...)
	}
	nameLanes(ctx, lt.transactionalIDs, lanes)
	return cmp.Or(ctx.Err(), failed.Err())
}

func (tl *timeline) newFolder(ctx context.Context, s source) (*picture.Folder, picture.Chart, error) {
	tl.noteTimes.Do(func() { tl.app.NoteTimes(tl.from.Bound, tl.until.Bound) })
	frame, err := tl.frame(ctx, s)
	if err != nil {
		return nil, frame, err
	}
	columns := picture.TextColumns(tl.width)
	if tl.svg {
		columns = picture.SVGColumns
	}
	return picture.NewFolder(frame, columns, tl.rows), frame, nil
}

// frame returns an empty chart of the window. It scans a directory to find its end.
func (tl *timeline) frame(ctx context.Context, s source) (picture.Chart, error) {
	o := s.info()
	if !o.live {
		summary, err := s.scan(ctx, 0, segment.Visitor{})
		if err != nil {
			return picture.Chart{}, err
		}
		o.lso = summary.LastStableOffset
		o.hw = summary.EndOffset
	}
	from, fromErr := resolveBound(ctx, s.offsetAt, o, tl.from.Bound)
	until, untilErr := resolveBound(ctx, s.recordAt, o, tl.until.Bound)
	if err := cmp.Or(fromErr, untilErr); err != nil {
		return picture.Chart{}, err
	}
	if o.start < o.hw && max(from, o.start) >= min(until, o.hw) {
		tl.app.Warnf("%s/%d: --from and --until select none of its offsets, %d to %d", o.topic, o.partition, o.start, o.hw-1)
	}
	from = min(max(from, o.start), o.hw)
	return picture.Chart{
		Topic: o.topic, Partition: o.partition, StartOffset: from, EndOffset: max(from, min(until, o.hw)),
		Marks: []picture.Mark{{Name: "LSO", Offset: o.lso}, {Name: endName(o.live), Offset: o.hw}},
	}, nil
}

// resolveBound returns the offset of a bound, which may be outside the log.
func resolveBound(ctx context.Context, lookUp func(context.Context, time.Time) (int64, error), o origin, b cli.Bound) (offset int64, err error) {
	var atTime int64
	if b.Kind == cli.AtTime {
		atTime, err = lookUp(ctx, b.When)
	}
	return b.Offset(cli.LogOffsets{Start: o.start, LSO: o.lso, HW: o.hw, End: o.hw}, atTime), err
}

// foldUntil reads past end only for the markers of transactions in the window.
func foldUntil(f *picture.Folder, end int64) segment.Visitor {
	return segment.Visitor{
		Batch: func(b *segment.Batch, t *segment.Transaction) error {
			switch {
			case b.FirstOffset >= end && !f.Pending():
				return errDone
			case t == nil && b.IsControl():
				return foldBatch(f, b, picture.Other)
			case t == nil:
				return foldBatch(f, b, picture.Plain)
			case !b.IsControl():
				return foldBatch(f, b, picture.Open)
			}
			return nil
		},
		Transaction: func(t *segment.Transaction) error {
			f.End(t.ProducerID, picture.State(t.Outcome.String()), t.MarkerOffset)
			return nil
		},
	}
}

// foldBatch decodes a compacted batch if the columns of its records are uncertain.
func foldBatch(f *picture.Folder, b *segment.Batch, state picture.State) error {
	if !b.Compacted() || !f.Splits(picture.Span{First: b.FirstOffset, Last: b.LastOffset()}) {
		f.Add(picture.Span{First: b.FirstOffset, Last: min(b.FirstOffset+b.Count-1, b.LastOffset())}, b.ProducerID(), state)
		return nil
	}
	records, err := b.Decode(0)
	for _, r := range records {
		f.Add(picture.Span{First: r.Offset, Last: r.Offset}, b.ProducerID(), state)
	}
	return err
}

func nameLanes(ctx context.Context, lookup func(context.Context, []int64) map[int64]string, lanes []*picture.Lane) {
	var ids []int64
	for _, l := range lanes {
		if l.ProducerID >= 0 {
			ids = append(ids, l.ProducerID)
		}
	}
	slices.Sort(ids)
	names := lookup(ctx, slices.Compact(ids))
	for _, l := range lanes {
		l.Name = cmp.Or(names[l.ProducerID], l.Name)
	}
}
