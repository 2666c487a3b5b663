package fill

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/bench/internal/dataset"
)

// transactor writes transactions that span all partitions of a topic. The topic's
// name is its transactional ID.
type transactor struct {
	client   *kgo.Client
	topic    *Topic
	producer int64
	epoch    int16
}

func newTransactor(ctx context.Context, client *kgo.Client, topic *Topic) (*transactor, error) {
	t := &transactor{client: client, topic: topic}
	req := kmsg.InitProducerIDRequest{TransactionalID: &topic.Name, TransactionTimeoutMillis: 60_000, ProducerID: -1, ProducerEpoch: -1}
	return t, retry(ctx, 100*time.Millisecond, func() error {
		resp, err := req.RequestWith(ctx, client)
		if err != nil {
			return err
		}
		t.producer = resp.ProducerID
		t.epoch = resp.ProducerEpoch
		return kerr.ErrorForCode(resp.ErrorCode)
	})
}

// write produces a row of batches, and begins or ends a transaction if it is due.
func (t *transactor) write(ctx context.Context, s dataset.Shape, batch int, row []kmsg.ProduceRequestTopicPartition) error {
	if batch%s.BatchesPerTxn() == 0 {
		if err := retry(ctx, time.Millisecond, func() error { return t.begin(ctx) }); err != nil {
			return err
		}
	}
	if err := t.topic.produce(ctx, &t.topic.Name, row...); err != nil {
		return err
	}
	if (batch+1)%s.BatchesPerTxn() != 0 {
		return nil
	}
	req := kmsg.EndTxnRequest{TransactionalID: t.topic.Name, ProducerID: t.producer, ProducerEpoch: t.epoch, Commit: s.Committed(batch)}
	resp, err := req.RequestWith(ctx, t.client)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

func (t *transactor) begin(ctx context.Context) error {
	topic := kmsg.AddPartitionsToTxnRequestTopic{Topic: t.topic.Name}
	for p := range t.topic.Ends {
		topic.Partitions = append(topic.Partitions, int32(p))
	}
	req := kmsg.AddPartitionsToTxnRequest{TransactionalID: t.topic.Name, ProducerID: t.producer, ProducerEpoch: t.epoch}
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(ctx, t.topic.leader) // the only broker is also the coordinator
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}
