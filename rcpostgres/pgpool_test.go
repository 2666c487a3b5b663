//go:build linux

package rcpostgres

import (
	"fmt"
	"syscall"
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

func TestRealFrozenMemberBehindPgpoolCausesNoFailover(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		pool := b.db.StartPgpool()
		b.url = pool.URL
		b.pay(10)
		frozen := b.start(freezesInCopy)
		b.db.Await("SELECT count(*) = 1 FROM pg_stat_activity WHERE query LIKE 'copy %'")
		frozen.Signal(syscall.SIGSTOP)
		b.start(driver).AwaitOutput("ended the transaction")
		b.requireExact()
		fillCache(t, pool, "SELECT")
		pool.RequireNoFailover()
	})
}
