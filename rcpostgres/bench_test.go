//go:build linux

package rcpostgres

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcworker"
)

// BenchmarkStoredOffsets reads a backlog with a sink, and with a worker that makes the same
// transactions without stored offsets. The two take turns to go first.
func BenchmarkStoredOffsets(b *testing.B) {
	for _, batchSize := range []int{1000, 100, 10} {
		b.Run(fmt.Sprint("batch=", batchSize), func(b *testing.B) {
			bank := newBank(b)
			bank.wellFormed = true
			for range min(batchSize/2, 100) {
				bank.pay(500)
			}
			db, err := pgxpool.New(b.Context(), bank.url)
			require.NoError(b, err)
			defer db.Close()
			cfg := Config[pgx.Tx]{BatchSize: batchSize, Concurrency: 3}

			seconds, stores := map[bool]float64{}, false
			for b.Loop() {
				seconds[stores] += bank.timeBacklog(db, cfg, stores).Seconds()
				stores = !stores
				seconds[stores] += bank.timeBacklog(db, cfg, stores).Seconds()
			}
			records := float64(b.N * (bank.payments + bank.rejects))
			b.ReportMetric(records/seconds[true], "records/s")
			b.ReportMetric(records/seconds[false], "records/s-without")
			b.ReportMetric(seconds[false]/seconds[true], "ratio")
		})
	}
}

// timeBacklog measures from the first write to the last.
func (b *bank) timeBacklog(db *pgxpool.Pool, cfg Config[pgx.Tx], storesOffsets bool) (took time.Duration) {
	b.db.Exec("TRUNCATE kafka_offsets, payments, balances, rejects")
	b.db.Exec("CHECKPOINT")
	ctx, stop := context.WithCancel(b.t.Context())
	defer stop()
	var applied atomic.Int64
	began := sync.OnceValue(time.Now)
	cfg.Apply = func(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
		began()
		err := applyPayments(execOf(ctx, tx), records)
		if applied.Add(int64(len(records))) == int64(b.payments+b.rejects) {
			took = time.Since(began())
			stop()
		}
		return err
	}
	opts := append(b.kafka.Options(), kgo.ConsumeTopics(b.topic), kgo.ConsumerGroup(kafkatest.Name(b.t)))
	if storesOffsets {
		sink, err := New(db.Config(), cfg, opts...)
		require.NoError(b.t, err)
		require.NoError(b.t, sink.Run(ctx))
	} else {
		write := func(ctx context.Context, records []*kgo.Record) error {
			ctx, cancel := context.WithTimeout(ctx, defaultTimeout)
			defer cancel()
			return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return cfg.Apply(ctx, tx, records) })
		}
		w, err := rcworker.New(rcworker.Config{HandleBatch: write, BatchSize: cfg.BatchSize, Concurrency: cfg.Concurrency}, opts...)
		require.NoError(b.t, err)
		require.NoError(b.t, w.Run(ctx))
	}
	b.awaitRows()
	return took
}

// BenchmarkQuietPartitions measures the delay from a record's timestamp to its write, while each of 500 partitions gets
// a record a second. Each round trip to the database takes at least 2 ms.
func BenchmarkQuietPartitions(b *testing.B) {
	const quietPartitions, warmUpSeconds, seconds = 500, 15, 45
	c := kafkatest.Real(b, kafkatest.Config{})
	topic := c.Topic(b, kafkatest.TopicConfig{Partitions: quietPartitions})
	producer, err := kgo.NewClient(append(c.Options(), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	require.NoError(b, err)
	defer producer.Close()
	for _, concurrency := range []int{1, 2, 4, 8, 16} {
		b.Run(fmt.Sprint("concurrency=", concurrency), func(b *testing.B) {
			var mu sync.Mutex
			var delays []time.Duration
			apply := func(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
				_, err := tx.Exec(ctx, "INSERT INTO payments SELECT generate_series(1, $1::int), 'a', 1", len(records))
				mu.Lock()
				defer mu.Unlock()
				for _, r := range records {
					delays = append(delays, time.Since(r.Timestamp))
				}
				return err
			}
			db := onRoundTrip(poolConfig(b, bankOn(b, c, topic).url), func() { contexts.Sleep(b.Context(), 2*time.Millisecond) })
			sink, err := New(db, Config[pgx.Tx]{Apply: apply, Concurrency: concurrency}, append(c.Options(),
				kgo.ConsumeTopics(topic), kgo.ConsumerGroup(kafkatest.Name(b)), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()))...)
			require.NoError(b, err)
			ctx, stop := context.WithCancel(b.Context())
			defer stop()
			result := make(chan error, 1)
			go func() { result <- sink.Run(ctx) }()
			servicetest.Await(b, "the assignment", func() bool { return len(sink.Metrics().Partitions) == quietPartitions })

			began := time.Now()
			for i := range int32(seconds * quietPartitions) {
				contexts.Sleep(ctx, time.Until(began.Add(time.Duration(i)*time.Second/quietPartitions)))
				producer.Produce(ctx, &kgo.Record{Topic: topic, Partition: i % quietPartitions}, nil)
			}
			servicetest.Await(b, "all records", func() bool { return sink.Stats().Handled == seconds*quietPartitions })
			stop()
			require.NoError(b, <-result)

			delays = delays[warmUpSeconds*quietPartitions:]
			slices.Sort(delays)
			b.ReportMetric(delays[len(delays)/2].Seconds(), "s-median")
			b.ReportMetric(delays[len(delays)*99/100].Seconds(), "s-p99")
			b.ReportMetric(1000*sink.Stats().Seconds/float64(sink.Stats().Calls), "ms/transaction")
		})
	}
}
