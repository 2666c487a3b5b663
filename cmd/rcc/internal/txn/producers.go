package txn

import (
	"cmp"
	"context"
	"io"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/txns"
)

func (s *session) producersCommand() *cobra.Command {
	var t target
	cmd := &cobra.Command{
		Use:     "producers TOPIC[/PARTITION]...",
		Aliases: []string{"describe-producers"},
		Short:   "show the leader's state of idempotent and transactional producers",
		Long:    "Show the leader's state of idempotent and transactional producers.",
		Example: "  rcc txn producers orders/0 -b kafka-1:9092",
		RunE: func(cmd *cobra.Command, args []string) error {
			scope, err := parseScope(cli.Unique(t.appendTo(args)))
			if len(scope) == 0 {
				return cmp.Or(err, usage("no topic given"))
			}
			return s.connected(cmd.Context(), func(ctx context.Context) error {
				r := producersReport{Schema: schema("producers"), Producers: []producer{}}
				for _, tp := range scope { // kadm fails a whole call if one topic is not authorized
					r.describe(ctx, s.inspector.Client, tp)
				}
				return s.finishPartial(ctx, r, r.failures)
			})
		},
	}
	t.registerPartition(cmd)
	return cmd
}

type producer struct {
	partition
	ProducerID       int64 `json:"producer_id"`
	ProducerEpoch    int16 `json:"producer_epoch"`
	CoordinatorEpoch int32 `json:"coordinator_epoch"`
	LastSequence     int32 `json:"last_sequence"`
	LastTimestamp    int64 `json:"last_timestamp"`
	StartOffset      int64 `json:"start_offset"` // -1 without an open transaction
}

type producersReport struct {
	Schema    string     `json:"schema"`
	Producers []producer `json:"producers"`
	failures
}

func (r *producersReport) describe(ctx context.Context, client *kgo.Client, tp txns.TopicPartition) {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout(client))
	defer cancel()
	meta, err := broker.AnyMetadata(ctx, client, tp.Topic)
	if err := cmp.Or(err, meta.Topics[tp.Topic].Err); err != nil {
		r.add(tp.Name(), kmsg.Metadata, err)
		return
	}
	var set kadm.TopicsSet
	set.Add(tp.Topic)
	if tp.Partition != txns.AllPartitions {
		set.Add(tp.Topic, tp.Partition)
	}
	described, err := kadm.NewClient(client).DescribeProducers(ctx, set)
	r.add(tp.Name(), kmsg.DescribeProducers, err)
	for _, d := range described.SortedPartitions() {
		at := partition{d.Topic, d.Partition}
		r.add(at.name(), kmsg.DescribeProducers, d.Err)
		for _, p := range d.ActiveProducers.Sorted() {
			r.Producers = append(r.Producers,
				producer{at, p.ProducerID, p.ProducerEpoch, p.CoordinatorEpoch, p.LastSequence, p.LastTimestamp, p.CurrentTxnStartOffset})
		}
	}
}

func (r producersReport) writeText(w io.Writer) error {
	rows := [][]string{{"PARTITION", "PRODUCER", "EPOCH", "COORDINATOR-EPOCH", "LAST-SEQUENCE", "LAST-TIMESTAMP", "START-OFFSET"}}
	for _, p := range r.Producers {
		rows = append(rows, []string{
			p.name(), cell(p.ProducerID), cell(p.ProducerEpoch), cell(p.CoordinatorEpoch), cell(p.LastSequence), timeCell(p.LastTimestamp), cell(p.StartOffset),
		})
	}
	return cli.WriteTable(w, rows)
}
