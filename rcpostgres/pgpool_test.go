//go:build linux

package rcpostgres

import (
	"context"
	"fmt"
	"regexp"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/servicetest"
)

// fillCache leaves a session of the sink's user in most of Pgpool-II's processes, and runs a statement in each.
func fillCache(t *testing.T, pool *servicetest.Pgpool, statement string) {
	for range 150 {
		conn, err := pgx.Connect(t.Context(), pool.URL)
		require.NoError(t, err)
		_, err = conn.Exec(t.Context(), statement)
		require.NoError(t, err)
		require.NoError(t, conn.Close(t.Context()))
	}
}

func TestRealStartBehindPgpoolCausesNoFailover(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		pool := b.db.StartPgpool()
		b.url = pool.URL
		for range 3 {
			fillCache(t, pool, "SELECT")
			m := b.start(driver, concurrent)
			b.pay(10)
			servicetest.Await(t, "the records", func() bool {
				pool.RequireNoFailover()
				return b.db.Exec(fmt.Sprint("SELECT count(*) = ", b.payments, " FROM payments")) == "t"
			})
			b.requireExact()
			m.Stop()
		}
		pool.RequireNoFailover()
	})
}

// Pgpool-II's DISCARD ALL leaves the types of a function's variables.
func TestMigrationBehindPgpool(t *testing.T) {
	t.Parallel()
	server := servicetest.StartPostgres(t)
	server.Exec(Schema + paymentTables)
	pool := server.StartPgpool()
	for _, driver := range []string{withPgx, withSQL} {
		server.Exec(emptySchema + intTable + fmt.Sprintf(putFunction, "numeric"))
		fillCache(t, pool, "SELECT s.put(1)")
		w := newValueWriter(t, server, service{settings: []string{driver}, url: pool.URL}, "SELECT s.put($1)")
		w.put(1)
		server.Exec(toNumeric)
		w.put(19.99)
		require.Equal(t, "19.99", server.Exec("SELECT max(v) FROM s.t"), driver)
	}
	pool.RequireNoFailover()
}

func TestPgpoolExpectsTheEndOfAnOldSession(t *testing.T) {
	t.Parallel()
	server := servicetest.StartPostgres(t)
	server.Exec(Schema + paymentTables)
	pool := server.StartPgpool()
	w := newWriter(t, server, service{settings: []string{withPgx}, url: pool.URL})
	var pid int32
	require.Error(t, w.maintain(t.Context(), func(ctx context.Context, tx transaction) error {
		require.NoError(t, tx.queryRow(ctx, "SELECT pg_backend_pid()").Scan(&pid))
		expireSession(ctx, tx, pid)
		server.AwaitOutput("terminating connection due to idle-in-transaction timeout")
		return nil
	}))
	require.Contains(t, pool.Output(), fmt.Sprint("request for backend pid:", pid))
	pool.RequireNoFailover()
}

// Pgpool-II 4.7.4 misses the call after set_config. Older releases see it, so the test above passes with either order.
func TestPgpoolGetsTheTerminationFirst(t *testing.T) {
	t.Parallel()
	server := servicetest.StartPostgres(t)
	server.Exec(Schema + paymentTables)
	server.Set("log_statement", "all")
	w := newWriter(t, server, service{settings: []string{withPgx}})
	const noSession = 1 << 30 // above any PID
	w.endFrozen(t.Context(), noSession)
	require.Error(t, w.maintain(t.Context(), func(ctx context.Context, tx transaction) error {
		expireSession(ctx, tx, noSession)
		server.AwaitOutput("terminating connection due to idle-in-transaction timeout")
		return nil
	}))

	statements := regexp.MustCompile(`LOG: +statement: (.*pg_terminate_backend.*)`).FindAllStringSubmatch(server.Output(), -1)
	require.Len(t, statements, 2)
	for _, s := range statements {
		require.Equal(t, "pg_terminate_backend(", regexp.MustCompile(`\w+\(`).FindString(s[1]), s[1])
	}
}

func TestFrozenMemberBehindPgpoolCausesNoFailover(t *testing.T) {
	t.Parallel()
	server := servicetest.StartPostgres(t)
	server.Exec(Schema + paymentTables)
	pool := server.StartPgpool()
	for _, driver := range []string{withPgx, withSQL, withWrappedSQL} {
		w := newWriter(t, server, service{settings: []string{driver}, url: pool.URL})
		frozen, err := pgx.Connect(t.Context(), pool.URL)
		require.NoError(t, err)
		_, err = frozen.Exec(t.Context(), "BEGIN; SET LOCAL application_name = '"+w.tag()+" 1'") // its deadline has passed
		require.NoError(t, err)

		var pids []int32
		require.NoError(t, w.maintain(t.Context(), func(ctx context.Context, tx transaction) (err error) {
			pids, err = w.findFrozen(ctx, tx)
			return err
		}))
		require.Len(t, pids, 1)
		w.endFrozen(t.Context(), pids[0])
		servicetest.Await(t, "the end of the session", func() bool { return frozen.Ping(t.Context()) != nil })
		pool.RequireNoFailover()
	}
}
