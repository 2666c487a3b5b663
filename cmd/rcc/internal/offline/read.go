package offline

import (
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
in the formats of rcc consume. Undecided data is summarized on stderr.`,
		Example: "  rcc segment read /var/lib/kafka/data/orders-0 -J",
		RunE: func(cmd *cobra.Command, args []string) error {
			format, err := recordfmt.Choose(s.App, layout)
			if err != nil {
				return err
			}
			return s.eachLog(cmd.Context(), args, func(ctx context.Context, l *segment.Log) (segment.Summary, error) { return s.read(ctx, l, format) }, nil)
		},
	}
	cmd.Flags().StringVarP(&layout, "format", "f", "", "print records in this franz-go `FORMAT`")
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
	bounds := &kgo.FetchPartition{Partition: l.Partition, LogStartOffset: l.StartOffset, LastStableOffset: -1, HighWatermark: -1}
	summary, err := l.Read(ctx, visitor, func(r *kgo.Record) error {
		printed++
		_, err := s.out.Write(format(s.out.AvailableBuffer(), bounds, r))
		return err
	})
	if err = cmp.Or(err, s.out.Flush()); err != nil {
		return summary, err
	}
	s.Infof("%s: %s delivered, %s dropped, %s; last stable offset %d, log end offset %d", name, cli.Plural(printed, "record"),
		cli.Plural(summary.Aborted, "aborted record"), cli.Plural(summary.Markers, "marker"), summary.LastStableOffset, summary.EndOffset)
	if held := summary.EndOffset - summary.LastStableOffset; held > 0 {
		s.Warnf("%s: not printed: %s from offset %d, with %s", name, cli.Plural(held, "offset"), summary.LastStableOffset, cli.Plural(summary.Open, "undecided record"))
	}
	for _, t := range undecided[:min(len(undecided), maxUndecided)] {
		s.Warnf("%s", t)
	}
	if len(undecided) > maxUndecided {
		s.Warnf("rcc segment txns lists the other undecided transactions")
	}
	return summary, nil
}
