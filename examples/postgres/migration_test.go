//go:build linux

package main

// These tests are of rcpostgres. They are here because that module must not require lib/pq.

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcpostgres"
	"example.com/readcommitted/rcworker"
)

// migration changes the table t, whose column v has the old type. The value fits only the new one, if there is such a value.
type migration struct{ name, oldType, statement, value string }

var (
	widening   = migration{"int to bigint", "int", "ALTER TABLE t ALTER v TYPE bigint", "5000000000"}
	migrations = []migration{
		widening,
		{"bigint to int", "bigint", "ALTER TABLE t ALTER v TYPE int", "7"},
		{"text to jsonb", "text", "ALTER TABLE t ALTER v TYPE jsonb USING NULL", `{"a": 1}`},
		{"text to uuid", "text", "ALTER TABLE t ALTER v TYPE uuid USING NULL", "00000000-0000-0000-0000-000000000007"},
		{"text to an enum", "text", "CREATE TYPE mood AS ENUM ('glad'); ALTER TABLE t ALTER v TYPE mood USING NULL", "glad"},
		{"new column", "int", "ALTER TABLE t ADD note text", "7"},
		{"swapped table", "int", "ALTER TABLE t RENAME TO old; CREATE TABLE t (id int, small smallint, v bigint)", "5000000000"},
		{"recreated table", "int", "DROP TABLE t; CREATE TABLE t (v bigint, id bigint, small smallint)", "5000000000"},
	}
)

const insert = "INSERT INTO t (id, small, v) VALUES ($1, $2, $3)"

var pgxWrites = map[string]func(context.Context, pgx.Tx, []any) error{
	"Exec": func(ctx context.Context, tx pgx.Tx, row []any) error {
		_, err := tx.Exec(ctx, insert, row...)
		return err
	},
	"SendBatch": func(ctx context.Context, tx pgx.Tx, row []any) error {
		var batch pgx.Batch
		batch.Queue(insert, row...)
		return tx.SendBatch(ctx, &batch).Close()
	},
	"CopyFrom": func(ctx context.Context, tx pgx.Tx, row []any) error {
		_, err := tx.CopyFrom(ctx, pgx.Identifier{"t"}, []string{"id", "small", "v"}, pgx.CopyFromRows([][]any{row}))
		return err
	},
	"RETURNING": func(ctx context.Context, tx pgx.Tx, row []any) error {
		rows, _ := tx.Query(ctx, insert+" RETURNING *", row...) // rows has the error
		_, err := pgx.CollectRows(rows, pgx.RowToMap)
		return err
	},
}

var sqlWrites = map[string]func(context.Context, *sql.Tx, []any) error{
	"Exec": func(ctx context.Context, tx *sql.Tx, row []any) error {
		_, err := tx.ExecContext(ctx, insert, row...)
		return err
	},
	"RETURNING": func(ctx context.Context, tx *sql.Tx, row []any) error {
		rows, err := tx.QueryContext(ctx, insert+" RETURNING *", row...)
		if err != nil {
			return err
		}
		for rows.Next() {
		}
		return rows.Err()
	},
}

// writer is a way to write. connections limits the pool of database/sql.
type writer struct {
	driver, mode, write string
	connections         int
}

func writers() (all []writer) {
	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"} {
		for _, write := range []string{"Exec", "SendBatch", "CopyFrom", "RETURNING"} {
			all = append(all, writer{mode: mode, write: write})
		}
		all = append(all, writer{"pgx", mode, "Exec", 0}, writer{"pgx", mode, "RETURNING", 0})
	}
	return append(all, writer{"pgx", "cache_statement", "Exec", 1}, writer{"pgx", "cache_statement", "Exec", 3},
		writer{driver: "postgres", write: "Exec"}, writer{driver: "postgres", write: "RETURNING"})
}

func configOf[Tx any](write func(context.Context, Tx, []any) error, rejected chan<- int64) rcpostgres.Config[Tx] {
	return rcpostgres.Config[Tx]{
		Apply: func(ctx context.Context, tx Tx, records []*kgo.Record) error {
			for _, r := range records {
				row := []any{r.Offset, int64(1), string(r.Value)}
				if n, err := strconv.ParseInt(string(r.Value), 10, 64); err == nil {
					row[2] = n
				}
				if r.Key != nil {
					row[1] = int64(100_000) // too large for its column
				}
				if err := write(ctx, tx, row); err != nil {
					return rcworker.Permanent(err)
				}
			}
			return nil
		},
		Reject: func(_ context.Context, _ Tx, r *kgo.Record, _ error) error {
			rejected <- r.Offset
			return nil
		},
	}
}

func (w writer) newSink(t *testing.T, url string, rejected chan<- int64, opts []kgo.Opt) (*rcpostgres.Sink, error) {
	if w.mode != "" {
		url += " default_query_exec_mode=" + w.mode
	}
	if w.driver == "" {
		pool, err := pgxpool.ParseConfig(url)
		require.NoError(t, err)
		return rcpostgres.New(pool, configOf(pgxWrites[w.write], rejected), opts...)
	}
	db, err := sql.Open(w.driver, url+" sslmode=disable")
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() }) // it fails for a broken connection
	db.SetMaxOpenConns(w.connections)
	return rcpostgres.NewSQL(db, configOf(sqlWrites[w.write], rejected), opts...)
}

// writeAround stores offset 0, runs the migration, and sends offsets 1 to 4, of which 3 is bad. It returns their values in the table.
func writeAround(t *testing.T, c *kafkatest.Cluster, db *servicetest.Postgres, w writer, m migration) (values []string) {
	db.Exec("DROP TABLE IF EXISTS t, old; DROP TYPE IF EXISTS mood; CREATE TABLE t (id int, small smallint, v " + m.oldType + ")")
	topic, rejected := c.Topic(t, kafkatest.TopicConfig{}), make(chan int64, 10)
	sink, err := w.newSink(t, servicetest.URL(db), rejected,
		append(c.Options(), kgo.ConsumeTopics(topic), kgo.ConsumerGroup(topic), rcconsumer.WithSlog(slog.New(slog.NewTextHandler(t.Output(), nil)))))
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() { result <- sink.Run(ctx) }()
	defer func() {
		stop()
		require.NoError(t, <-result)
	}()

	c.Produce(t, topic, 0, kafkatest.Values(map[string]string{"int": "1", "bigint": "1", "text": "one"}[m.oldType]))
	servicetest.Await(t, "the first record", func() bool { return sink.Stats().Handled == 1 })
	db.Exec(m.statement)
	batch := kafkatest.Values(m.value, m.value, m.value, m.value)
	batch.Records[2].Key = []byte("bad")
	c.Produce(t, topic, 0, batch)
	servicetest.Await(t, "all records", func() bool { return sink.Stats().Handled+sink.Stats().Accepted == 5 })
	require.Len(t, rejected, 1)
	require.EqualValues(t, 3, <-rejected)
	return strings.Split(db.Exec("SELECT v FROM t WHERE id > 0"), "\n")
}

func TestMigrationRejectsNoGoodRecord(t *testing.T) {
	t.Parallel()
	db := servicetest.StartPostgres(t)
	db.Set("synchronous_commit", "off")
	db.Exec(rcpostgres.Schema)
	c := kafkatest.Fake(t, kafkatest.Config{})
	for i, w := range writers() {
		for k, m := range migrations {
			if kafkatest.Sampling() && m != widening && (i+k)%len(migrations) != 0 {
				continue
			}
			t.Run(fmt.Sprint(w, " ", m.name), func(t *testing.T) {
				require.Equal(t, []string{m.value, m.value, m.value}, writeAround(t, c, db, w, m))
			})
		}
	}

	// Nothing fails here, so the sink cannot help. docs/postgres.md advises describe_exec.
	toFloat := migration{"bigint to float8", "bigint", "ALTER TABLE t ALTER v TYPE float8", "5"}
	for mode, want := range map[string]string{"cache_statement": "2.5e-323", "describe_exec": "5"} {
		t.Run(mode+" "+toFloat.name, func(t *testing.T) {
			require.Equal(t, want, writeAround(t, c, db, writer{mode: mode, write: "CopyFrom"}, toFloat)[0])
		})
	}
}
