package offline

import (
	"bufio"
	"cmp"
	"context"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/recordfmt"
	"example.com/readcommitted/segment"
)

// maxUndecided limits the transactions that are named on stderr.
const maxUndecided = 10

func (s *session) readCommand() *cobra.Command {
	var layout string
	cmd := &cobra.Command{
		Use:   "read PATH...",
		Short: "print the records that a read_committed consumer would get",
		Long: `Print the committed and non-transactional records up to the last stable offset,
in the formats of rcc consume. Undecided data is summarized on stderr.

"rcc help formats" has the keys of -J and the placeholders of -f.`,
		Example: "  rcc segment read /var/lib/kafka/data/orders-0 -J",
		RunE: func(cmd *cobra.Command, args []string) error {
			format, err := recordfmt.Choose(s.App, layout, false)
			if err != nil {
				return err
			}
			read := func(ctx context.Context, l *segment.Log) (segment.Summary, error) { return s.read(ctx, l, format) }
			return s.eachLog(cmd.Context(), args, job{log: read})
		},
	}
	recordfmt.RegisterFlag(cmd, &layout)
	return cmd
}

func (s *session) read(ctx context.Context, l *segment.Log, format recordfmt.Append) (segment.Summary, error) {
	name := partitionOf(l).name()
	s.Infof("reading at read_committed: %s from %d", name, l.StartOffset)
	var undecided []transactionLine
	visitor := segment.Visitor{Problem: s.problems.Report, Transaction: func(t *segment.Transaction) error {
		if t.MarkerOffset < 0 && len(undecided) <= maxUndecided {
			undecided = append(undecided, newTransactionLine(l, t))
		}
		return nil
	}}
	var printed int64
	out := recordWriter{out: s.out}
	bounds := &kgo.FetchPartition{Partition: l.Partition, LogStartOffset: l.StartOffset, LastStableOffset: -1, HighWatermark: -1}
	summary, err := l.Read(ctx, visitor, func(r *kgo.Record) error {
		printed++
		return out.write(r.Offset, format(s.out.AvailableBuffer(), bounds, r))
	})
	if err = cmp.Or(err, s.out.Flush()); err != nil {
		if unwritten := out.unwritten(); len(unwritten) > 0 {
			s.Infof("%s: %s delivered; next %d (the first offset not written)", name, cli.Plural(printed-int64(len(unwritten)), "record"), unwritten[0].offset)
		}
		return summary, err
	}
	s.Infof("%s: %s delivered, %s dropped, %s; last stable offset %d, log end offset %d", name, cli.Plural(printed, "record"),
		cli.Plural(summary.Aborted, "aborted record"), cli.Plural(summary.Markers, "marker"), summary.LastStableOffset, summary.EndOffset)
	if held := summary.EndOffset - summary.LastStableOffset; held > 0 {
		open := summary.Open
		if l.Continues() { // unknown transactions hold the LSO
			open = min(summary.Unknown, held)
		}
		s.Warnf("%s: not printed: %s from offset %d, with %s", name, cli.Plural(held, "offset"), summary.LastStableOffset, cli.Plural(open, "undecided record"))
	}
	for _, t := range undecided[:min(len(undecided), maxUndecided)] {
		s.Warnf("%s", t)
	}
	if len(undecided) > maxUndecided {
		s.Warnf("rcc segment txns lists the other undecided transactions")
	}
	return summary, nil
}

// recordWriter tracks which records have left the output buffer.
type recordWriter struct {
	out      *bufio.Writer
	accepted int64 // bytes that out has written or buffered
	pending  []pendingRecord
}

// pendingRecord is a record's offset, and the position in the output where it ends.
type pendingRecord struct{ offset, end int64 }

func (w *recordWriter) write(offset int64, text []byte) error {
	w.pending = append(w.unwritten(), pendingRecord{offset, w.accepted + int64(len(text))})
	n, err := w.out.Write(text)
	w.accepted += int64(n)
	return err
}

// unwritten returns the records that are not yet written in full.
func (w *recordWriter) unwritten() []pendingRecord {
	written := w.accepted - int64(w.out.Buffered())
	n := 0
	for n < len(w.pending) && w.pending[n].end <= written {
		n++
	}
	if n > 0 {
		w.pending = append(w.pending[:0], w.pending[n:]...)
	}
	return w.pending
}
