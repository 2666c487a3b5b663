package offline

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/segment"
)

func (s *session) txnsCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "txns PATH...",
		Short:   "list each transaction with its offsets and outcome",
		Long:    "List the transactions in the order of their markers, followed by the open ones.",
		Example: "  rcc segment txns /var/lib/kafka/data/orders-0",
		RunE:    func(cmd *cobra.Command, args []string) error { return s.eachLog(cmd.Context(), args, job{log: s.txns}) },
	}
}

func (s *session) txns(ctx context.Context, l *segment.Log) (segment.Summary, error) {
	return l.Scan(ctx, segment.Visitor{Problem: s.problems.Report, Transaction: func(t *segment.Transaction) error {
		if t.MarkerOffset >= 0 && t.MarkerOffset < l.StartOffset {
			return nil
		}
		return s.print(newTransactionLine(l, t))
	}})
}

type transactionLine struct {
	lineType
	partition
	ProducerID    int64  `json:"producer_id"`
	ProducerEpoch int16  `json:"producer_epoch"`
	Outcome       string `json:"outcome"`
	FirstOffset   int64  `json:"first_offset"`
	LastOffset    int64  `json:"last_offset"`
	MarkerOffset  int64  `json:"marker_offset"`
	Records       int64  `json:"records"`
	Bytes         int64  `json:"bytes"`
}

func newTransactionLine(l *segment.Log, t *segment.Transaction) transactionLine {
	return transactionLine{
		lineType: typed("transaction"), partition: partitionOf(l), ProducerID: t.ProducerID, ProducerEpoch: t.ProducerEpoch, Outcome: t.Outcome.String(),
		FirstOffset: t.FirstOffset, LastOffset: t.LastOffset, MarkerOffset: t.MarkerOffset, Records: t.Records, Bytes: t.Bytes,
	}
}

func (t transactionLine) String() string {
	data, marker := "no data", "no marker"
	if t.LastOffset >= 0 {
		data = fmt.Sprintf("%s (%s) to offset %d", cli.Plural(t.Records, "record"), cli.FormatBytes(t.Bytes), t.LastOffset)
	}
	if t.MarkerOffset >= 0 {
		marker = fmt.Sprint("marker at ", t.MarkerOffset)
	}
	return fmt.Sprintf("%s@%d %-9s producer %d, epoch %d, %s, %s", t.name(), t.FirstOffset, t.Outcome, t.ProducerID, t.ProducerEpoch, data, marker)
}
