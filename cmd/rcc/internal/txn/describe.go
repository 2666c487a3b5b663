package txn

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/txns"
)

func (s *session) describeCommand() *cobra.Command {
	var t target
	cmd := &cobra.Command{
		Use:     "describe ID...",
		Short:   "show the coordinator's state of transactional IDs",
		Long:    "Show the coordinator's state of transactional IDs.",
		Example: "  rcc txn describe checkout-7 -b kafka-1:9092",
		RunE: func(cmd *cobra.Command, args []string) error {
			ids := cli.Unique(t.appendTo(args))
			if err := validateIDs(ids); err != nil {
				return err
			}
			return s.withAdmin(cmd.Context(), func(ctx context.Context, admin *kadm.Client) error {
				r := describeReport{Schema: schema("describe"), Transactions: []description{}}
				for _, id := range ids { // kadm fails a whole call if one ID is not authorized
					r.describe(ctx, admin, id, adminTimeout(s.inspector.Client))
				}
				return s.finishPartial(ctx, r, r.failures)
			})
		},
	}
	t.registerID(cmd)
	return cmd
}

type partition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
}

func (p partition) name() string { return txns.TopicPartition(p).Name() }

type description struct {
	listing
	ProducerEpoch  int16       `json:"producer_epoch"`
	StartTimestamp int64       `json:"start_timestamp"`
	AgeMillis      int64       `json:"age_ms"`
	TimeoutMillis  int64       `json:"timeout_ms"`
	Partitions     []partition `json:"partitions"`
}

type describeReport struct {
	Schema       string        `json:"schema"`
	Transactions []description `json:"transactions"`
	failures
}

func (r *describeReport) describe(ctx context.Context, admin *kadm.Client, id string, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	described, err := admin.DescribeTransactions(ctx, id)
	t, missing := described.On(id, nil)
	if err := cmp.Or(err, missing, t.Err); err != nil {
		r.add(id, kmsg.DescribeTransactions, err)
		return
	}
	d := description{
		listing: listing{id, t.Coordinator, t.ProducerID, t.State}, ProducerEpoch: t.ProducerEpoch,
		StartTimestamp: t.StartTimestamp, AgeMillis: openMillis(t), TimeoutMillis: int64(t.TimeoutMillis), Partitions: []partition{},
	}
	t.Topics.Sorted().Each(func(topic string, p int32) { d.Partitions = append(d.Partitions, partition{topic, p}) })
	r.Transactions = append(r.Transactions, d)
}

// openMillis returns the age of an open transaction, or -1. The coordinator keeps
// the start time of a completed one.
func openMillis(t kadm.DescribedTransaction) int64 {
	if t.StartTimestamp <= 0 || t.State != "Ongoing" && !strings.HasPrefix(t.State, "Prepare") {
		return -1
	}
	return max(0, time.Now().UnixMilli()-t.StartTimestamp)
}

func (r describeReport) writeText(w io.Writer) error {
	rows := [][]string{slices.Concat(listingHeader, []string{"EPOCH", "STARTED", "AGE", "TIMEOUT", "PARTITIONS"})}
	for _, t := range r.Transactions {
		var names []string
		for _, p := range t.Partitions {
			names = append(names, p.name())
		}
		rows = append(rows, append(t.cells(),
			cell(t.ProducerEpoch), timeCell(t.StartTimestamp), durationCell(t.AgeMillis), durationCell(t.TimeoutMillis), strings.Join(names, ",")))
	}
	return cli.WriteTable(w, rows)
}
