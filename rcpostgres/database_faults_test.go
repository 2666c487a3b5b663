//go:build linux

package rcpostgres

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/servicetest"
)

func TestRealCommitSucceedsAfterItsTimeout(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		// pgx cancels the COMMIT, and the server signals that twice: to the process and to its group.
		b.db.Exec(`CREATE SEQUENCE slow_commits;
			CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
				BEGIN PERFORM nextval('slow_commits'), pg_sleep(6); EXCEPTION WHEN query_canceled THEN PERFORM pg_sleep(1); END;
				RETURN NULL;
				EXCEPTION WHEN query_canceled THEN PERFORM pg_sleep(1); RETURN NULL; END $$;
			CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON payments INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.id = 1) EXECUTE FUNCTION delay()`)
		b.pay(100)
		m := b.start(driver)
		m.AwaitOutput("timed out")
		b.requireExact()
		require.Equal(t, "1", b.db.Exec("SELECT last_value FROM slow_commits"))
		m.Stop()
	})
}

func TestRealSynchronousStandbyIsAway(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		standby := b.db.StartStandby()
		b.db.Set("synchronous_standby_names", "*")
		m := b.start(driver)
		b.pay(10)
		b.requireExact()

		standby.Kill()
		b.pay(100)
		b.db.AwaitOutput("already committed locally")
		standby.Start()
		b.requireExact()
		m.Stop()
	})
}

func TestRealFrozenMemberWakesBesideTheNewOwner(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		frozen := b.start(driver)
		b.awaitMembers(1)
		release := b.lock("LOCK TABLE payments")
		b.pay(200)
		b.awaitBlockedWrite() // it holds the lock on its offset
		frozen.Signal(syscall.SIGSTOP)
		release()

		other := b.start(driver)
		b.requireExact()
		b.pay(200)
		frozen.Signal(syscall.SIGCONT)
		b.awaitMembers(2)
		b.pay(200)
		b.requireExact()
		other.Stop()
		frozen.Stop()
	})
}

func TestRealCrashUndoesCommitsDuringABacklog(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		m := b.start(driver)
		b.pay(10)
		b.requireExact()
		crash := b.db.DelayFlushes()
		b.pay(100)
		b.awaitRows()
		written := b.payments

		m.Signal(syscall.SIGSTOP)
		b.pay(1400)
		crash()
		require.Equal(t, "t", b.db.Exec(fmt.Sprint("SELECT count(*) < ", written, " FROM payments")))
		m.Signal(syscall.SIGCONT)
		b.requireExact()
		m.Stop()
	})
}

func TestRealLaggingStandbyIsPromotedWhileIdle(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{withPgx, withSQL} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			b := newBank(t)
			standby := b.db.StartStandby()
			b.url = servicetest.URL(b.db, standby)
			m := b.start(driver)
			b.pay(10)
			standby.Await("SELECT count(*) = 80 FROM payments")
			standby.Kill()
			b.payPlain(3, 20)
			b.requireExact()

			b.db.Kill()
			b.db = standby
			standby.Start()
			standby.Exec("SELECT pg_promote()")
			b.requireExact()
			require.Contains(t, m.Output(), "starting again")
			m.Stop()
		})
	}
}

func TestRealSwitchoverLeavesTheOldPrimaryReadOnly(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		standby := b.db.StartStandby()
		b.url = servicetest.URL(b.db, standby)
		b.start(driver)
		b.pay(10)
		standby.Await("SELECT count(*) = 80 FROM payments")

		b.db.Set("default_transaction_read_only", "on")
		b.db = standby
		standby.Exec("SELECT pg_promote()")
		b.pay(10)
		b.requireExact()
	})
}

func TestRealTablesAreAwayDuringARestore(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		m := b.start(driver)
		b.pay(10)
		b.requireExact()
		b.db.Exec("ALTER SCHEMA public RENAME TO dump; CREATE SCHEMA public")
		b.pay(10)
		m.AwaitOutput("cannot check")
		b.db.Exec("DROP SCHEMA public RESTRICT; ALTER SCHEMA dump RENAME TO public")
		b.requireExact()
	})
}

func TestRealKillBeforeTheCommitLeavesNoLag(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		killed := b.start(driver, neverCommits)
		b.pay(10)
		b.payPlain(0, 5)
		b.awaitRows()
		killed.Kill()

		m := b.start(driver)
		b.requireExact()
		m.Stop()
	})
}

func TestRealOutageAtTheStartAndAtARebalance(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.pay(10)
		b.db.Kill()
		m, other := b.start(driver), b.start(driver)
		m.AwaitOutput("waiting for the database")
		m.AwaitPage("/healthz", `"live":true`)
		b.db.Start()
		b.awaitMembers(2)
		b.requireExact()

		b.db.Kill()
		other.Stop()
		b.awaitMembers(1)
		m.AwaitPage("/healthz", string(CauseDatabase))
		m.AwaitPage("/healthz", `"live":true`)
		b.pay(10)
		b.db.Start()
		b.requireExact()
		require.NotContains(t, m.Output(), "starting again")
		m.Stop()
	})
}

func TestRealLockedPartitionHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	m := b.start()
	b.pay(10)
	b.requireExact()
	m.Stop()

	release := b.lock("UPDATE kafka_offsets SET next_offset = next_offset WHERE partition = 0")
	b.pay(100)
	m = b.start()
	b.db.Await(fmt.Sprint("SELECT count(*) = ", partitions-1, " FROM kafka_offsets WHERE next_offset > 110"))
	release()
	b.requireExact()
	require.NotContains(t, m.Output(), "starting again")
}

func TestRealMemberFreezesInsideCopy(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		defer b.lock("SET LOCAL application_name = 'rcpostgres-0123456789abcdef 1'")() // another group's
		b.pay(10)
		frozen := b.start(freezesInCopy)
		const copying = " FROM pg_stat_activity WHERE query LIKE 'copy %'"
		b.db.Await("SELECT count(*) = 1" + copying)
		frozen.Signal(syscall.SIGSTOP)
		pid := b.db.Exec("SELECT pid" + copying)

		b.db.Exec("CREATE ROLE other LOGIN; GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA public TO other")
		b.start(driver, "DATABASE_URL="+b.url+" user=other").AwaitOutput("pg_terminate_backend on its PID pid=" + pid)
		b.start(driver).AwaitOutput("ended the transaction")
		b.requireExact()
		require.Equal(t, "1", b.db.Exec("SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE '%abcdef 1'"))
	})
}

func TestRealMissingGrantStopsRun(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.db.Exec("CREATE ROLE other LOGIN")
		b.pay(10)
		for _, privilege := range []string{"SELECT ON kafka_offsets", "UPDATE ON kafka_offsets", "INSERT ON payments"} {
			b.db.Exec("GRANT ALL ON ALL TABLES IN SCHEMA public TO other; REVOKE " + privilege + " FROM other")
			m := b.start(driver, "DATABASE_URL="+b.url+" user=other")
			require.Equal(t, 1, m.ExitCode())
			require.Contains(t, m.Output(), "permission denied")
			require.NotContains(t, m.Output(), "give up")
		}
	})
}

func TestRealSerializableWritesDoNotConflict(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.db.Set("default_transaction_isolation", "serializable")
		b.pay(1000)
		sink := b.run(service{settings: []string{driver, concurrent}, apply: func(exec execFunc, _ []*kgo.Record) error {
			return exec("SELECT pg_sleep(0.002)")
		}}, poolConfig(t, b.url))
		servicetest.Await(t, "all records", func() bool { return sink.Stats().Handled == 1000*partitions })
		require.Zero(t, sink.Stats().Failures)
	})
}

// silentConn drops all writes once silent is set.
type silentConn struct {
	net.Conn
	silent *atomic.Bool
}

func (c silentConn) Write(p []byte) (int, error) {
	if c.silent.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestRealConnectionsGoSilentAtAFailover(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		standby := b.db.StartStandby()
		db := poolConfig(t, servicetest.URL(b.db, standby)+map[string]string{withSQL: " connect_timeout=3"}[driver])
		var silent atomic.Bool
		db.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			if err == nil && strings.HasPrefix(address, db.ConnConfig.Host+"/") {
				conn = silentConn{conn, &silent}
			}
			return conn, err
		}
		b.run(service{settings: []string{driver, concurrent}, apply: applyPayments}, db)
		b.pay(10)
		standby.Await("SELECT count(*) = 80 FROM payments")

		silent.Store(true)
		began := time.Now()
		b.db = standby
		standby.Exec("SELECT pg_promote()")
		b.pay(10)
		b.awaitRows()
		t.Logf("the failover has taken %v", time.Since(began))
	})
}

// After a failover, each connection that the pool replaces waits for the silent host again.
func TestSlowLoginSparesWorkingConnections(t *testing.T) {
	t.Parallel()
	server := servicetest.StartPostgres(t)
	server.Exec(Schema + paymentTables)
	config := poolConfig(t, servicetest.URL(server))
	var duringLogin atomic.Pointer[func()]
	config.BeforeConnect = func(ctx context.Context, _ *pgx.ConnConfig) error {
		if f := duringLogin.Load(); f != nil {
			(*f)()
			<-ctx.Done()
		}
		return ctx.Err()
	}
	d := newWriterWith(t, server, config, service{}).db.(*pgxDatabase)
	working, err := d.pool.Acquire(t.Context())
	require.NoError(t, err)
	ctx, timeOut := context.WithCancel(t.Context())
	defer timeOut()
	duringLogin.Store(new(func() {
		working.Release()
		timeOut()
	}))
	_, err = d.begin(ctx, txScript{})
	require.ErrorIs(t, err, context.Canceled)
	require.EqualValues(t, 1, d.pool.Stat().IdleConns())
}
