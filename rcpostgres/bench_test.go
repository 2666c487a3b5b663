//go:build linux

package rcpostgres

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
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
