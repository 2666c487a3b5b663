//go:build linux

package main

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/examples/internal/exampletest"
)

func TestRealCommitSucceedsAfterItsTimeout(t *testing.T) {
	eachStyle(t, func(t *testing.T, b *bank, style string) {
		// pgx cancels the COMMIT, and the server signals that twice: to the process and to its group.
		b.db.Exec(paymentTables + `CREATE SEQUENCE slow_commits;
			CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
				BEGIN PERFORM nextval('slow_commits'), pg_sleep(6); EXCEPTION WHEN query_canceled THEN PERFORM pg_sleep(1); END;
				RETURN NULL;
				EXCEPTION WHEN query_canceled THEN PERFORM pg_sleep(1); RETURN NULL; END $$;
			CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON payments INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.id = 1) EXECUTE FUNCTION delay()`)
		b.pay(100)
		m := b.start(style)
		m.AwaitOutput("deadline exceeded")
		b.requireExact()
		require.Equal(t, "1", b.db.Exec("SELECT last_value FROM slow_commits"))
		m.Stop()
	})
}

func TestRealSynchronousStandbyIsAway(t *testing.T) {
	eachStyle(t, func(t *testing.T, b *bank, style string) {
		standby := b.db.StartStandby()
		b.db.Set("synchronous_standby_names", "*")
		m := b.start(style)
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
	eachStyle(t, func(t *testing.T, b *bank, style string) {
		frozen := b.start(style)
		b.awaitMembers(1)
		release := b.lock("LOCK TABLE payments")
		b.pay(200)
		b.awaitBlockedWrite() // it holds the lock on its offset
		frozen.Signal(syscall.SIGSTOP)
		release()

		other := b.start(style)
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
	eachStyle(t, func(t *testing.T, b *bank, style string) {
		m := b.start(style)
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
	for _, style := range []string{asWorker, asPollLoop} {
		t.Run(style, func(t *testing.T) {
			t.Parallel()
			b := newBank(t)
			standby := b.db.StartStandby()
			b.url = exampletest.URL(b.db, standby)
			m := b.start(style)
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
	eachStyle(t, func(t *testing.T, b *bank, style string) {
		standby := b.db.StartStandby()
		b.url = exampletest.URL(b.db, standby)
		b.start(style)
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
	eachStyle(t, func(t *testing.T, b *bank, style string) {
		m := b.start(style)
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
	eachStyle(t, func(t *testing.T, b *bank, style string) {
		killed := b.start(style, neverCommits)
		b.pay(10)
		b.payPlain(0, 5)
		b.awaitRows()
		killed.Kill()

		m := b.start(style)
		b.requireExact()
		m.Stop()
	})
}

func TestRealOutageAtTheStartAndAtARebalance(t *testing.T) {
	eachStyle(t, func(t *testing.T, b *bank, style string) {
		b.pay(10)
		b.db.Kill()
		m, other := b.start(style), b.start(style)
		m.AwaitOutput("waiting for the database")
		b.db.Start()
		b.awaitMembers(2)
		b.requireExact()

		restarts := strings.Count(m.Output(), "starting again")
		b.db.Kill()
		other.Stop()
		exampletest.Await(t, "a failed load", func() bool { return strings.Count(m.Output(), "starting again") > restarts })
		b.pay(10)
		b.db.Start()
		b.requireExact()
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
