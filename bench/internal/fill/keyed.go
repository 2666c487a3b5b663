package fill

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/dataset"
)

// Keyed describes a topic of records with random keys, which select the partitions.
type Keyed struct {
	Partitions int32
	Records    int
	Keys       int
	HotPercent int // of the records have the same key
	ValueBytes int // the default is 100
}

// Topic returns the topic's name.
func (k Keyed) Topic() string {
	return fmt.Sprintf("keyed-%d-%d-%d-%d-%d", k.Partitions, k.Records, k.Keys, k.HotPercent, k.ValueBytes)
}

// Keyed fills the topic in committed transactions, unless it has records.
func (w *Writer) Keyed(ctx context.Context, k Keyed) error {
	const txnRecords = 10_000
	t, err := w.Open(ctx, k.Topic(), k.Partitions)
	if err != nil || slices.Max(t.Ends) > 0 {
		return err
	}
	producer, err := kgo.NewClient(slices.Concat(w.client.Opts(), []kgo.Opt{kgo.TransactionalID(t.Name), kgo.DefaultProduceTopic(t.Name)})...)
	if err != nil {
		return err
	}
	defer producer.Close()

	random := rand.New(rand.NewPCG(1, 2))
	values := make([][]byte, txnRecords)
	for i := range values {
		values[i] = dataset.Value(random, cmp.Or(k.ValueBytes, 100))
	}
	for left := k.Records; left > 0; left -= txnRecords {
		records := make([]*kgo.Record, min(left, txnRecords))
		for i := range records {
			key := random.IntN(k.Keys)
			if random.IntN(100) < k.HotPercent {
				key = 0
			}
			records[i] = kgo.KeySliceRecord(fmt.Appendf(nil, "key-%d", key), values[i])
		}
		if err := commit(ctx, producer, records); err != nil {
			return err
		}
	}
	return nil
}

func commit(ctx context.Context, producer *kgo.Client, records []*kgo.Record) error {
	if err := producer.BeginTransaction(); err != nil {
		return err
	}
	if err := producer.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return err
	}
	return producer.EndTransaction(ctx, kgo.TryCommit)
}
