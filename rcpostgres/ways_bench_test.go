//go:build linux

package rcpostgres

import (
	"context"
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/testkit/servicetest"
)

const insertOrder = "INSERT INTO orders VALUES ($1, $2)"

// waysToWrite create a sink that stores each record as a row.
var waysToWrite = []struct {
	name    string
	newSink func(*pgxpool.Config, ...kgo.Opt) (*Sink, error)
}{
	{"Exec", withApply(func(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
		return insertEach(execOf(ctx, tx), records)
	})},
	{"SendBatch", withApply(func(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
		var batch pgx.Batch
		for _, r := range records {
			batch.Queue(insertOrder, r.Offset, r.Value)
		}
		return tx.SendBatch(ctx, &batch).Close()
	})},
	{"CopyFrom", withApply(func(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
		_, err := tx.CopyFrom(ctx, pgx.Identifier{"orders"}, []string{"id", "value"}, pgx.CopyFromSlice(len(records), func(i int) ([]any, error) {
			return []any{records[i].Offset, records[i].Value}, nil
		}))
		return err
	})},
	{"NewSQL", func(db *pgxpool.Config, opts ...kgo.Opt) (*Sink, error) {
		return NewSQL(stdlib.OpenDB(*db.ConnConfig), Config[*sql.Tx]{Apply: func(ctx context.Context, tx *sql.Tx, records []*kgo.Record) error {
			return insertEach(execOf(ctx, tx), records)
		}}, opts...)
	}},
}

func withApply(apply func(context.Context, pgx.Tx, []*kgo.Record) error) func(*pgxpool.Config, ...kgo.Opt) (*Sink, error) {
	return func(db *pgxpool.Config, opts ...kgo.Opt) (*Sink, error) {
		return New(db, Config[pgx.Tx]{Apply: apply}, opts...)
	}
}

func insertEach(exec execFunc, records []*kgo.Record) error {
	for _, r := range records {
		if err := exec(insertOrder, r.Offset, r.Value); err != nil {
			return err
		}
	}
	return nil
}

// BenchmarkWaysToWrite measures one partition's transactions, without Kafka.
func BenchmarkWaysToWrite(b *testing.B) {
	server := servicetest.StartPostgres(b)
	server.Exec(Schema + "CREATE TABLE orders (id bigint, value bytea)")
	for _, roundTrip := range []time.Duration{0, 2 * time.Millisecond} {
		for _, batchSize := range []int{defaultBatchSize, 1} {
			for _, way := range waysToWrite {
				b.Run(fmt.Sprintf("%v/batch=%d/%s", roundTrip, batchSize, way.name), func(b *testing.B) {
					server.Exec("TRUNCATE kafka_offsets, orders")
					db := poolConfig(b, servicetest.URL(server))
					if roundTrip > 0 {
						onRoundTrip(db, func() { contexts.Sleep(b.Context(), roundTrip) })
					}
					sink, err := way.newSink(db, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("orders"))
					require.NoError(b, err)
					timeWrites(b, sink, batchSize)
				})
			}
		}
	}
}

func timeWrites(b *testing.B, sink *Sink, batchSize int) {
	closeDatabase, err := sink.db.open(b.Context())
	require.NoError(b, err)
	defer closeDatabase()
	m := newMember(sink)
	m.owned[partition{}] = &assignment{}
	var offset int64
	value := make([]byte, 100)
	write := func(n int) {
		records := make([]*kgo.Record, n)
		for i := range records {
			records[i] = &kgo.Record{Offset: offset, Value: value}
			offset++
		}
		require.NoError(b, m.write(b.Context(), records))
	}
	for range 10 { // the server plans a statement's first five runs anew
		write(1)
	}
	for b.Loop() {
		write(batchSize)
	}
	b.ReportMetric(float64(b.N*batchSize)/b.Elapsed().Seconds(), "records/s")
}
