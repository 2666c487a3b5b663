//go:build linux

package main

// This file has the ways in which a sink's Apply can write a row.

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcpostgres"
	"example.com/readcommitted/rcworker"
)

const insert = "INSERT INTO t (id, small, v) VALUES ($1, $2, $3)"

// Writes that need a preparation.
const byHook, byDBPrepare = "AfterConnect", "DB.Prepare"

var pgxWrites = map[string]func(context.Context, pgx.Tx, []any) error{
	"Exec": func(ctx context.Context, tx pgx.Tx, row []any) error {
		_, err := tx.Exec(ctx, insert, row...)
		return err
	},
	byHook: func(ctx context.Context, tx pgx.Tx, row []any) error {
		_, err := tx.Exec(ctx, "named", row...)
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

// Drivers of a writer. All but the first are for NewSQL.
const native, overPgx, overPool, wrapped, libPq = "pgx", "stdlib", "OpenDBFromPool", "wrapped", "lib/pq"

// writer is a way to write. connections limits the pool of database/sql.
type writer struct {
	driver, mode, write string
	connections         int
}

func writers() (all []writer) {
	const defaultMode = "cache_statement"
	for _, mode := range []string{defaultMode, "cache_describe", "describe_exec", "exec", "simple_protocol"} {
		for _, write := range []string{"Exec", "SendBatch", "CopyFrom", "RETURNING"} {
			all = append(all, writer{native, mode, write, 0})
		}
		all = append(all, writer{overPgx, mode, "Exec", 0}, writer{overPgx, mode, "RETURNING", 0})
	}
	return append(all, writer{native, defaultMode, byHook, 0}, writer{overPgx, defaultMode, byDBPrepare, 0},
		writer{overPgx, defaultMode, "Exec", 1}, writer{overPgx, defaultMode, byDBPrepare, 3},
		writer{overPool, defaultMode, "Exec", 0}, writer{wrapped, defaultMode, "Exec", 0},
		writer{libPq, "", "Exec", 0}, writer{libPq, "", "RETURNING", 0}, writer{libPq, "", byDBPrepare, 0})
}

func (w writer) namesStatements() bool { return w.mode == "cache_statement" || w.write == byDBPrepare }

// argumentOf returns a value in the Go type that a service would send.
func argumentOf(value string) any {
	if n, err := strconv.ParseInt(value, 10, 64); err == nil {
		return n
	}
	if f, err := strconv.ParseFloat(value, 64); err == nil {
		return f
	}
	if at, err := time.Parse(time.RFC3339, value); err == nil {
		return at
	}
	return value
}

func configOf[Tx any](write func(context.Context, Tx, []any) error, rejected chan<- int64) rcpostgres.Config[Tx] {
	return rcpostgres.Config[Tx]{
		Apply: func(ctx context.Context, tx Tx, records []*kgo.Record) error {
			for _, r := range records {
				row := []any{r.Offset, int64(1), argumentOf(string(r.Value))}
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

// wrappedConnector hides pgx from the sink, as a driver for tracing does.
type wrappedConnector struct{ driver.Connector }

func (c wrappedConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return struct{ *stdlib.Conn }{conn.(*stdlib.Conn)}, nil // the field hides the method Conn
}

func (w writer) poolConfig(t *testing.T, url string) *pgxpool.Config {
	config, err := pgxpool.ParseConfig(url + " default_query_exec_mode=" + w.mode)
	require.NoError(t, err)
	if w.write == byHook {
		config.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
			_, err := conn.Prepare(ctx, "named", insert)
			return err
		}
	}
	return config
}

func (w writer) connector(t *testing.T, url string) driver.Connector {
	switch w.driver {
	case libPq:
		connector, err := pq.NewConnector(url + " sslmode=disable")
		require.NoError(t, err)
		return connector
	case overPool:
		pool, err := pgxpool.NewWithConfig(t.Context(), w.poolConfig(t, url))
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		return stdlib.GetPoolConnector(pool)
	case wrapped:
		return wrappedConnector{stdlib.GetConnector(*w.poolConfig(t, url).ConnConfig)}
	default:
		return stdlib.GetConnector(*w.poolConfig(t, url).ConnConfig)
	}
}

func (w writer) newSink(t *testing.T, url string, rejected chan<- int64, opts []kgo.Opt) *rcpostgres.Sink {
	if w.driver == native {
		sink, err := rcpostgres.New(w.poolConfig(t, url), configOf(pgxWrites[w.write], rejected), opts...)
		require.NoError(t, err)
		return sink
	}
	db := sql.OpenDB(w.connector(t, url))
	t.Cleanup(func() { _ = db.Close() }) // it fails for a broken connection
	db.SetMaxOpenConns(w.connections)
	if w.driver == overPool {
		db.SetMaxIdleConns(0) // as OpenDBFromPool does
	}
	write := sqlWrites[w.write]
	if w.write == byDBPrepare {
		prepared, err := db.PrepareContext(t.Context(), insert)
		require.NoError(t, err)
		write = func(ctx context.Context, tx *sql.Tx, row []any) error {
			_, err := tx.StmtContext(ctx, prepared).ExecContext(ctx, row...)
			return err
		}
	}
	sink, err := rcpostgres.NewSQL(db, configOf(write, rejected), opts...)
	require.NoError(t, err)
	return sink
}
