//go:build linux

package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcworker"
)

// BenchmarkStoredOffsets reads a backlog with the example, and with a worker that makes the same
// transactions without stored offsets. The two take turns to go first.
func BenchmarkStoredOffsets(b *testing.B) {
	for _, batchSize := range []int{1000, 100, 10} {
		b.Run(fmt.Sprint("batch=", batchSize), func(b *testing.B) {
			bank := newBank(b)
			for range min(batchSize/2, 100) {
				bank.pay(500)
			}
			db, err := connect(b.Context(), bank.url)
			require.NoError(b, err)
			defer db.Close()
			sink := balances(db)
			sink.BatchSize = batchSize

			seconds, stores := map[bool]float64{}, false
			for b.Loop() {
				seconds[stores] += bank.timeBacklog(sink, stores).Seconds()
				stores = !stores
				seconds[stores] += bank.timeBacklog(sink, stores).Seconds()
			}
			records := float64(b.N * (bank.payments + bank.rejects))
			b.ReportMetric(records/seconds[true], "records/s")
			b.ReportMetric(records/seconds[false], "records/s-without")
			b.ReportMetric(seconds[false]/seconds[true], "ratio")
		})
	}
}

// timeBacklog measures from the first write to the last.
func (b *bank) timeBacklog(sink Sink, storesOffsets bool) (took time.Duration) {
	b.db.Exec("TRUNCATE kafka_offsets, payments, balances, rejects")
	b.db.Exec("CHECKPOINT")
	ctx, stop := context.WithCancel(b.t.Context())
	defer stop()
	var applied atomic.Int64
	began := sync.OnceValue(time.Now)
	sink.Group = kafkatest.Name(b.t)
	sink.Apply = func(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
		began()
		err := applyPayments(ctx, tx, records)
		if applied.Add(int64(len(records))) == int64(b.payments+b.rejects) {
			took = time.Since(began())
			stop()
		}
		return err
	}
	opts := append(b.kafka.Options(), kgo.ConsumeTopics(b.topic), kgo.ConsumerGroup(sink.Group))
	if storesOffsets {
		require.NoError(b.t, sink.Run(ctx, opts...))
	} else {
		write := func(ctx context.Context, records []*kgo.Record) error {
			ctx, cancel := context.WithTimeout(ctx, sink.Timeout)
			defer cancel()
			return pgx.BeginFunc(ctx, sink.DB, func(tx pgx.Tx) error { return sink.Apply(ctx, tx, records) })
		}
		w, err := rcworker.New(rcworker.Config{HandleBatch: write, BatchSize: sink.BatchSize, Concurrency: int(sink.DB.Config().MaxConns) - 1}, opts...)
		require.NoError(b.t, err)
		require.NoError(b.t, w.Run(ctx))
	}
	b.awaitRows()
	return took
}
