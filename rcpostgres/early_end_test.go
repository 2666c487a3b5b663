//go:build linux

package rcpostgres

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcworker"
)

const (
	shortTimeout = time.Second
	hang         = "SELECT pg_sleep(60)"
)

var (
	commits   = []string{callCommit, "COMMIT; BEGIN", "COMMIT", "COMMIT AND CHAIN"}
	rollbacks = []string{callRollback, "ROLLBACK; BEGIN", "ROLLBACK", "ROLLBACK AND CHAIN"}
)

func TestRealApplyEndsTheTransaction(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{withPgx, withSQL, withWrappedSQL}[:kafkatest.ByTier(1, 1, 3)] {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			b := newBank(t)
			b.payTen()
			for i := range kafkatest.ByTier(1, 2, len(commits)) {
				t.Run(commits[i], func(t *testing.T) { testCommitInApply(t, b, driver, commits[i]) })
				t.Run(rollbacks[i], func(t *testing.T) { testRollbackInApply(t, b, driver, rollbacks[i]) })
			}
			t.Run("lookalikes", func(t *testing.T) { testNoEarlyEnd(t, b, driver) })
		})
	}
}

func failuresInGo() map[string]func(execFunc) error {
	return map[string]func(execFunc) error{
		"error":     func(execFunc) error { return io.EOF },
		"permanent": func(execFunc) error { return rcworker.Permanent(io.EOF) },
		"panic":     func(execFunc) error { panic("a bug") },
	}
}

func testCommitInApply(t *testing.T, b *bank, driver, commit string) {
	failures := failuresInGo()
	for _, statement := range []string{"SELECT 1/0", disconnect, hang} {
		failures[statement] = func(exec execFunc) error { return rcworker.Permanent(exec(statement)) }
	}
	for name, fail := range failures {
		t.Run(name, func(t *testing.T) {
			s := service{settings: []string{driver}, apply: atSix(func(exec execFunc) error { return cmp.Or(exec(commit), fail(exec)) })}
			if name == hang {
				s.timeout = shortTimeout
			}
			r := b.runNewGroup(t, s)
			err := r.result()
			require.ErrorIs(t, err, ErrTransactionEnded)
			first := regexp.MustCompile(`passes offsets (\d) to`).FindStringSubmatch(err.Error())[1] // the ten can come in two batches
			require.Equal(t, firstSix, r.rows())

			_, rewind, _ := strings.Cut(err.Error(), "run: ")
			b.db.Exec("DELETE FROM payments WHERE id >= " + first + "; " + rewind)
			require.NoError(t, b.runGroup(t, service{settings: []string{driver}, apply: insertOffsets}, r.group).result())
			require.Equal(t, allTen, r.rows())
			require.Empty(t, b.db.Exec(rewind+" RETURNING 1"), "a second run")
		})
	}
	t.Run("success", func(t *testing.T) {
		apply := atSix(func(exec execFunc) error { return exec(commit) })
		if commit == callCommit { // no statement can follow it
			apply = func(exec execFunc, records []*kgo.Record) error {
				return cmp.Or(insertOffsets(exec, records), exec(commit))
			}
		}
		r := b.runNewGroup(t, service{settings: []string{driver}, apply: apply})
		require.NoError(t, r.result())
		require.Equal(t, allTen, r.rows())
		require.Contains(t, r.log(), "remove that commit")
	})
	t.Run("in Reject", func(t *testing.T) {
		r := b.runNewGroup(t, service{settings: []string{driver}, apply: atSix(failures["permanent"]), reject: func(exec execFunc, _ *kgo.Record) error {
			return cmp.Or(exec(commit), exec("SELECT 1/0"))
		}})
		require.ErrorContains(t, r.result(), "passes offsets 6 to 6")
	})
	if commit == "COMMIT; BEGIN" {
		t.Run("swallowed error", func(t *testing.T) {
			r := b.runNewGroup(t, service{settings: []string{driver}, apply: func(exec execFunc, _ []*kgo.Record) error {
				_ = exec(commit + "; SELECT 1/0")
				return nil
			}})
			require.ErrorContains(t, r.result(), "passes offsets 0 to")
		})
	}
}

func testRollbackInApply(t *testing.T, b *bank, driver, rollback string) {
	results := failuresInGo()
	if rollback == callRollback { // see testRollbackAfterFailure for the others
		results = map[string]func(execFunc) error{
			"writes on": func(exec execFunc) error { return rcworker.Permanent(errors.New(exec("SELECT 1").Error())) },
		}
	}
	results["success"] = func(exec execFunc) error {
		if rollback == "ROLLBACK; BEGIN" {
			return exec("INSERT INTO payments VALUES (10, 'a', 1)")
		}
		return nil
	}
	for name, result := range results {
		t.Run(name, func(t *testing.T) {
			r := b.runNewGroup(t, service{settings: []string{driver}, apply: func(exec execFunc, records []*kgo.Record) error {
				return cmp.Or(insertOffsets(exec, records), exec(rollback), result(exec))
			}})
			err := r.result()
			require.ErrorIs(t, err, ErrTransactionEnded)
			require.ErrorContains(t, err, "applies offsets 0 to")
			require.Empty(t, r.rows())
		})
	}
}

func testNoEarlyEnd(t *testing.T, b *bank, driver string) {
	for name, once := range map[string]func(execFunc) error{
		"timeout":                  func(exec execFunc) error { return exec(hang) },
		"timeout and Rollback":     func(exec execFunc) error { return cmp.Or(exec(hang), exec(callRollback)) },
		"disconnect":               func(exec execFunc) error { return exec(disconnect) },
		"disconnect and Rollback":  func(exec execFunc) error { return cmp.Or(io.EOF, exec(disconnect), exec(callRollback)) },
		"deadlock and Rollback":    func(exec execFunc) error { return cmp.Or(exec(raise("40P01")), exec(callRollback)) },
		"another application_name": func(exec execFunc) error { return exec("SET LOCAL application_name = 'billing'") },
		"savepoint": func(exec execFunc) error {
			_ = exec("SAVEPOINT s; SELECT 1/0")
			return exec("ROLLBACK TO s")
		},
	} {
		t.Run(name, func(t *testing.T) {
			done := false
			s := service{settings: []string{driver, allPermanent}, apply: func(exec execFunc, records []*kgo.Record) error {
				if done {
					return insertOffsets(exec, records)
				}
				if len(records) > 1 { // only a record that is alone can be rejected
					return io.EOF
				}
				done = true
				return cmp.Or(insertOffsets(exec, records), once(exec))
			}}
			if strings.HasPrefix(name, "timeout") {
				s.timeout = shortTimeout
			}
			r := b.runNewGroup(t, s)
			require.NoError(t, r.result())
			require.Equal(t, allTen, r.rows())
			require.NotRegexp(t, "remove that commit|statement=", r.log())
		})
	}
}

func testRollbackAfterFailure(t *testing.T, server *servicetest.Postgres, driver string) {
	for statement, want := range map[string]rcworker.Stats{
		"SELECT 1":      {Handled: 2, Accepted: 1}, // the record is malformed
		"SELECT 1/0":    {Handled: 2, Accepted: 1},
		"TABLE missing": {Handled: 1},
		raise("40P01"):  {},
		callRollback:    {}, // too early, so the next statement fails
	} {
		w := newWriter(t, server, service{settings: []string{driver}, apply: func(exec execFunc, records []*kgo.Record) error {
			err := atSix(func(exec execFunc) error { return cmp.Or(exec(statement), exec("SELECT 1"), io.EOF) })(exec, records)
			if err == nil {
				return nil
			}
			_ = exec(callRollback)
			return rcworker.BadRecords{records[6-records[0].Offset]: err}
		}}, 5, 6, 7)
		err := w.attempt(t.Context())
		require.Equal(t, want, w.Stats(), "%s: %v", statement, err)
		require.Equal(t, statement == callRollback, w.status.earlyEndError() != nil, statement)
	}
}

func testCommitIsFoundAfterAnOutage(t *testing.T, server *servicetest.Postgres, driver string) {
	for end, stops := range map[string]bool{"COMMIT": true, "SELECT 1": false} {
		w := newWriter(t, server, service{settings: []string{driver}, apply: func(exec execFunc, _ []*kgo.Record) error {
			defer server.Exec("ALTER TABLE kafka_offsets RENAME TO away")
			return cmp.Or(exec(end), exec(disconnect))
		}}, 0, 1)
		require.Error(t, w.attempt(t.Context()))
		require.NoError(t, w.valid.Err())

		// Another member writes the same batch, unless Apply has committed it.
		server.Exec("ALTER TABLE away RENAME TO kafka_offsets; INSERT INTO kafka_offsets VALUES ('orders', 'orders', 0, 2, 1) ON CONFLICT DO NOTHING")
		require.Equal(t, stops, w.attempt(t.Context()) != nil)
		require.Equal(t, stops, w.status.earlyEndError() != nil)
	}
}

func testCommitIsFoundAtARebalance(t *testing.T, server *servicetest.Postgres, driver string) {
	for result, stops := range map[error]bool{context.Canceled: true, nil: false} {
		ctx, revoke := context.WithCancel(t.Context())
		w := newWriter(t, server, service{settings: []string{driver}, apply: func(exec execFunc, _ []*kgo.Record) error {
			defer revoke()
			return cmp.Or(exec(callCommit), result)
		}}, 0, 1)
		require.Error(t, w.attempt(ctx))
		require.Equal(t, stops, w.status.earlyEndError() != nil)
	}
}

func testOpenRowsAreNoEarlyEnd(t *testing.T, server *servicetest.Postgres) {
	for _, driver := range []string{withSQL, withWrappedSQL} {
		w := newWriter(t, server, service{settings: []string{driver}}, 0)
		w.db.(*sqlDatabase).cfg.Apply = func(ctx context.Context, tx *sql.Tx, _ []*kgo.Record) error {
			return tx.QueryRowContext(ctx, "INSERT INTO payments VALUES (1, 'a', 1) RETURNING id").Err()
		}
		require.NoError(t, w.attempt(t.Context()))
		require.Equal(t, "1", server.Exec("SELECT count(*) FROM payments"))
	}
}
