//go:build linux

package rcpostgres

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcworker"
)

// countStored returns the numbers of payments, rejects and offsets.
const countStored = "SELECT (SELECT count(*) FROM payments), (SELECT count(*) FROM rejects), count(*) FROM kafka_offsets"

const noAdvisoryLock = "SELECT count(*) = 0 FROM pg_locks WHERE locktype = 'advisory'"

func TestCommitGuard(t *testing.T) {
	t.Parallel()
	for route, urlOf := range map[string]func(*servicetest.Postgres) string{
		"direct":    func(s *servicetest.Postgres) string { return servicetest.URL(s) },
		"PgBouncer": func(s *servicetest.Postgres) string { return s.StartPgBouncer().URL + " default_query_exec_mode=exec" },
		"Pgpool-II": func(s *servicetest.Postgres) string { return s.StartPgpool().URL },
	} {
		t.Run(route, func(t *testing.T) {
			server := servicetest.StartPostgres(t)
			server.Exec(Schema + paymentTables)
			server.Set("synchronous_commit", "off")
			url := urlOf(server)
			for _, driver := range []string{withPgx, withSQL, withWrappedSQL} {
				s := service{settings: []string{driver}, url: url}
				t.Run(driver+" commit", func(t *testing.T) { testCommitStoresNothing(t, server, s) })
				// Pgpool-II takes a second to close a connection with open rows, and the retry would meet its locks.
				if driver != withPgx && route != "Pgpool-II" {
					t.Run(driver+" open rows", func(t *testing.T) { testEndAfterOpenRows(t, server, s) })
				}
			}
		})
	}
}

func testCommitStoresNothing(t *testing.T, server *servicetest.Postgres, s service) {
	for _, commit := range commits {
		// No error shows the refusal, and the record is alone, so it could be rejected.
		for name, goOn := range map[string]func(execFunc) error{
			"ignored":   func(execFunc) error { return nil },
			"replaced":  func(execFunc) error { return rcworker.Permanent(io.EOF) },
			"continued": func(exec execFunc) error { return rcworker.Permanent(exec("SELECT 1")) },
		} {
			t.Run(commit+" "+name, func(t *testing.T) {
				s.apply = func(exec execFunc, records []*kgo.Record) error {
					require.NoError(t, insertOffsets(exec, records))
					require.ErrorContains(t, exec(commit), "only the sink may commit")
					return goOn(exec)
				}
				require.ErrorIs(t, newWriter(t, server, s, 0).attempt(t.Context()), ErrTransactionEnded)
				require.Equal(t, "0 0 0", server.Exec(countStored))
			})
		}
	}
}

func leaveRowsOpen(ctx context.Context, tx *sql.Tx) error {
	return tx.QueryRowContext(ctx, "INSERT INTO payments VALUES (0, 'a', 1) RETURNING id").Err()
}

// afterOpenRows returns a writer of two records. Its first call of Apply leaves rows open, and the later ones call retry.
func afterOpenRows(t *testing.T, server *servicetest.Postgres, s service, retry func(context.Context, *sql.Tx) error) *writer {
	w := newWriter(t, server, s, 0, 1)
	next := leaveRowsOpen
	w.db.(*sqlDatabase).cfg.Apply = func(ctx context.Context, tx *sql.Tx, _ []*kgo.Record) error {
		current := next
		next = retry
		return current(ctx, tx)
	}
	return w
}

func testEndAfterOpenRows(t *testing.T, server *servicetest.Postgres, s service) {
	for name, retry := range map[string]func(context.Context, *sql.Tx) error{
		"a commit on the path of an error": func(ctx context.Context, tx *sql.Tx) error {
			return cmp.Or(leaveRowsOpen(ctx, tx), io.EOF, tx.Commit())
		},
		"a new transaction": func(ctx context.Context, tx *sql.Tx) error {
			return cmp.Or(execOf(ctx, tx)("ROLLBACK; BEGIN"), leaveRowsOpen(ctx, tx))
		},
	} {
		t.Run(name, func(t *testing.T) {
			require.ErrorIs(t, afterOpenRows(t, server, s, retry).attempt(t.Context()), ErrTransactionEnded)
			require.Equal(t, "0 0 0", server.Exec(countStored))
		})
	}
	t.Run("no end", func(t *testing.T) {
		w := afterOpenRows(t, server, s, leaveRowsOpen)
		require.NoError(t, w.attempt(t.Context()))
		require.Equal(t, "1 0 1", server.Exec(countStored))

		// A pooler lends the session with the guard of that transaction again.
		w.db.(*sqlDatabase).cfg.Apply = func(context.Context, *sql.Tx, []*kgo.Record) error { return nil }
		for offset := range int64(10) {
			require.NoError(t, w.write(t.Context(), []*kgo.Record{{Topic: "orders", Offset: 2 + offset}}))
		}
	})
}

func testRefusedCommitLeavesNoLock(t *testing.T, server *servicetest.Postgres, driver string) {
	w := newWriter(t, server, service{settings: []string{driver}, apply: func(exec execFunc, _ []*kgo.Record) error { return exec("COMMIT") }}, 0)
	require.ErrorIs(t, w.attempt(t.Context()), ErrTransactionEnded)
	server.Await(noAdvisoryLock) // the pool is still open
}

func testCloseAllStops(t *testing.T, server *servicetest.Postgres, driver string) {
	w := newWriter(t, server, service{settings: []string{driver}, apply: func(exec execFunc, records []*kgo.Record) error {
		return cmp.Or(insertOffsets(exec, records), exec("CLOSE ALL"))
	}}, 0)
	require.ErrorIs(t, w.attempt(t.Context()), ErrTransactionEnded)
	require.Equal(t, "0 0 0", server.Exec(countStored))

	// Without the guard, a commit succeeds. It must not pass in silence.
	w = newWriter(t, server, service{settings: []string{driver}, apply: func(exec execFunc, _ []*kgo.Record) error {
		return cmp.Or(io.EOF, exec("CLOSE ALL"), exec(callCommit))
	}}, 0)
	stop := w.attempt(t.Context())
	require.ErrorIs(t, stop, ErrTransactionEnded)
	_, statement, _ := strings.Cut(stop.Error(), "first run: ")
	server.Exec(statement)
	require.Equal(t, "0", server.Exec("SELECT count(*) FROM kafka_offsets WHERE next_offset > 0"), "a restart would skip the record")
}

func testRecordQuotesARefusal(t *testing.T, server *servicetest.Postgres, driver string) {
	w := newWriter(t, server, service{settings: []string{driver, allPermanent}, apply: func(exec execFunc, _ []*kgo.Record) error {
		return exec("SELECT $1::text::integer", refusalPrefix+"0")
	}}, 0)
	require.NoError(t, w.attempt(t.Context()))
	require.Equal(t, "0 1 1", server.Exec(countStored))
}

func testCopyFreezeRejectsNothing(t *testing.T, server *servicetest.Postgres, driver string) {
	w := newWriter(t, server, service{settings: []string{driver, allPermanent}, apply: func(exec execFunc, _ []*kgo.Record) error {
		return exec("CREATE TEMP TABLE staged (id bigint) ON COMMIT DROP; COPY staged FROM '/dev/null' (FREEZE)")
	}}, 0)
	require.ErrorContains(t, w.attempt(t.Context()), "COPY FREEZE")
	require.Equal(t, "0 0 0", server.Exec(countStored))
}

func testMissingPermitBlamesNoRecord(t *testing.T, server *servicetest.Postgres) {
	w := newWriter(t, server, service{settings: []string{withSQL}, timeout: shortTimeout}, 0)
	d := w.db.(*sqlDatabase)
	d.cfg.Apply = func(ctx context.Context, tx *sql.Tx, _ []*kgo.Record) error { return leaveRowsOpen(ctx, tx) }
	d.db.SetMaxOpenConns(1)
	require.ErrorContains(t, w.attempt(t.Context()), "close all rows")
	require.False(t, w.a.overloadedAlone, "the next failure would advise a skip")

	d.db.SetMaxOpenConns(2)
	require.NoError(t, w.attempt(t.Context()))
	require.Equal(t, "1 0 1", server.Exec(countStored))
}

// The deferred trigger runs at the sink's COMMIT, before the guard's query.
func testLostPermitIsNoEarlyEnd(t *testing.T, server *servicetest.Postgres) {
	server.Exec(`CREATE FUNCTION end_permit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			PERFORM pg_terminate_backend(pid, 5000) FROM pg_locks WHERE locktype = 'advisory'; RETURN NULL; END $$;
		CREATE CONSTRAINT TRIGGER end_permit AFTER INSERT ON payments INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION end_permit()`)
	defer server.Exec("DROP FUNCTION end_permit CASCADE")
	w := afterOpenRows(t, server, service{settings: []string{withSQL}}, leaveRowsOpen)
	require.ErrorContains(t, w.attempt(t.Context()), errNoPermit.Error())
	require.NoError(t, w.valid.Err())
	require.Equal(t, "0 0 0", server.Exec(countStored))
	server.Await(noAdvisoryLock)
}

// pgx's nested transactions are savepoints, and a function that commits by defer does so after its Rollback too.
func testHarmlessCommitsOfPgx(t *testing.T, server *servicetest.Postgres) {
	w := newWriter(t, server, service{}, 5, 6, 7)
	w.db.(*pgxDatabase).cfg.Apply = func(ctx context.Context, tx pgx.Tx, records []*kgo.Record) error {
		err := pgx.BeginFunc(ctx, tx, func(nested pgx.Tx) error {
			return atSix(func(execFunc) error { return rcworker.Permanent(io.EOF) })(execOf(ctx, nested), records)
		})
		if err != nil {
			require.ErrorIs(t, errors.Join(tx.Rollback(ctx), tx.Commit(ctx)), pgx.ErrTxClosed)
		}
		return err
	}
	require.NoError(t, w.attempt(t.Context()))
	require.Equal(t, "2 1 1", server.Exec(countStored))
}
