package fill

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/bench/internal/dataset"
)

// Backlog fills the shape's topic. It keeps a complete topic and replaces a partly
// filled one.
func (w *Writer) Backlog(ctx context.Context, s dataset.Shape) error {
	if !s.Tiered {
		return w.backlog(ctx, s, nil)
	}
	if err := w.backlog(ctx, s, tieredConfigs); err != nil {
		return err
	}
	return w.awaitRemote(ctx, s.Topic(), s.Offset(s.Batches()))
}

func (w *Writer) backlog(ctx context.Context, s dataset.Shape, configs map[string]*string) error {
	t, err := w.open(ctx, s.Topic(), s.Partitions, configs)
	if err != nil {
		return err
	}
	if slices.Min(t.Ends) == s.Offset(s.Batches()) {
		return nil
	}
	if s.Producers > 0 {
		return fmt.Errorf("%s is incomplete, and only its segment files can fill it", t.Name)
	}
	var txn *transactor
	if s.Aborted > 0 {
		if txn, err = newTransactor(ctx, w.client, t); err != nil {
			return err
		}
		if err := t.listEnds(ctx); err != nil { // an open transaction has now been aborted
			return err
		}
	}
	if slices.Max(t.Ends) > 0 {
		if _, err := w.admin.DeleteTopic(ctx, t.Name); err != nil {
			return err
		}
		return w.backlog(ctx, s, configs)
	}
	pool, err := encodePool(s)
	if err != nil {
		return err
	}
	for batch := range s.Batches() {
		if txn == nil {
			err = t.produce(ctx, nil, row(s, pool, batch, nil)...)
		} else {
			err = txn.write(ctx, s, batch, row(s, pool, batch, txn))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// row returns the batch at one index of every partition. txn may be nil.
func row(s dataset.Shape, pool []kmsg.RecordBatch, batch int, txn *transactor) []kmsg.ProduceRequestTopicPartition {
	var all []kmsg.ProduceRequestTopicPartition
	for p := range s.Partitions {
		b := pool[s.PoolIndex(p, batch)]
		if txn != nil {
			b.Attributes |= transactional
			b.ProducerID = txn.producer
			b.ProducerEpoch = txn.epoch
			b.FirstSequence = int32(batch * s.BatchRecords)
		}
		all = append(all, seal(p, b))
	}
	return all
}
