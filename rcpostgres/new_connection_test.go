//go:build linux

package rcpostgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcworker"
)

// examples/postgres has the matrix of migrations, because it needs lib/pq.

func TestOnlyErrorsOfTheServerOrTheDriverNeedATrial(t *testing.T) {
	outOfRange := &pgconn.PgError{Code: "22003"}
	require.True(t, mayBeStale(outOfRange))
	require.True(t, mayBeStale(errors.New(outOfRange.Error())))
	require.False(t, mayBeStale(fmt.Errorf("insert: %w", &pgconn.PgError{Code: "23505"})))
	require.False(t, mayBeStale(errors.New("invalid character 'x' looking for beginning of value")))
}

// divideBy fails with the server's error if the record's value is 0.
func divideBy(exec execFunc, records []*kgo.Record) error {
	for _, r := range records {
		if err := exec("INSERT INTO payments VALUES ($1, pg_backend_pid(), 1 / $2::text::int)", r.Offset, string(r.Value)); err != nil {
			return err
		}
	}
	return nil
}

func TestRealBadRecordCostsOneConnection(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.db.Exec("CREATE SEQUENCE sessions")
		for range 20 {
			b.kafka.Produce(t, b.topic, 0, kafkatest.Values("1", "0"))
		}
		r := b.runNewGroup(t, service{settings: []string{driver, allPermanent}, apply: func(exec execFunc, records []*kgo.Record) error {
			// A prepared statement outlasts the rollback, so it marks the session.
			if err := exec(`DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_prepared_statements WHERE name = 'seen') THEN
				PERFORM nextval('sessions'); EXECUTE 'PREPARE seen AS SELECT'; END IF; END $$`); err != nil {
				return err
			}
			return divideBy(exec, records)
		}})
		b.db.Await("SELECT count(*) = 20 FROM rejects")
		require.NoError(t, r.stop())
		require.Equal(t, "t", b.db.Exec("SELECT last_value BETWEEN 21 AND 25 FROM sessions"), b.db.Exec("SELECT last_value FROM sessions"))
	})
}

func TestRealBadRecordsLeaveNoIdleConnections(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	r := b.runNewGroup(t, service{settings: []string{withSQL, allPermanent}, apply: divideBy})
	database, ok := r.db.(*sqlDatabase)
	require.True(t, ok)
	database.db.SetMaxIdleConns(25)
	for range 20 {
		b.kafka.Produce(t, b.topic, 0, kafkatest.Values("1", "0"))
	}
	b.db.Await("SELECT count(*) = 20 FROM rejects")
	require.Less(t, database.db.Stats().OpenConnections, 10)
}

func TestRealConnectionLimitDelaysOnlyTheFailingRecord(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.db.Exec("CREATE ROLE sink LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO sink")
		b.url += " user=sink"
		b.kafka.Produce(t, b.topic, 0, kafkatest.Values("1"))
		r := b.runNewGroup(t, service{settings: []string{driver, allPermanent}, apply: divideBy})
		b.db.Await("SELECT count(*) = 1 FROM payments")

		b.db.Exec("ALTER ROLE sink CONNECTION LIMIT 1")
		b.kafka.Produce(t, b.topic, 0, kafkatest.Values("0"))
		r.awaitLog("waits for a new connection")
		b.kafka.Produce(t, b.topic, 1, kafkatest.Values("1", "1"))
		b.db.Await("SELECT count(*) = 3 FROM payments")
		require.Equal(t, "0", b.db.Exec("SELECT count(*) FROM rejects"))
		require.Contains(t, r.log(), "division by zero")
		require.NotContains(t, r.log(), "statement=")

		b.db.Exec("ALTER ROLE sink CONNECTION LIMIT -1")
		b.db.Await("SELECT count(*) = 1 FROM rejects")
	})
}

func TestRealRejectOutlastsAMigrationOfItsTable(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.db.Exec("CREATE TABLE notes (n int)")
		notes := make(chan int64, 2)
		notes <- 1
		note := int64(0)
		r := b.runNewGroup(t, service{
			settings: []string{driver, allPermanent}, apply: func(execFunc, []*kgo.Record) error { return errors.New("malformed") },
			reject: func(exec execFunc) error {
				if len(notes) > 0 {
					note = <-notes
				}
				return exec("INSERT INTO notes VALUES ($1)", note)
			},
		})
		b.payPlain(0, 1)
		b.db.Await("SELECT count(*) = 1 FROM notes")
		b.db.Exec("ALTER TABLE notes ALTER n TYPE bigint")
		notes <- 1 << 40
		b.payPlain(0, 1)
		b.db.Await("SELECT count(*) = 2 FROM notes")
		require.NotContains(t, r.log(), "statement=")
	})
}

func TestRotateHosts(t *testing.T) {
	config := poolConfig(t, "host=a,a,b port=1,2,2 sslmode=prefer")
	for n, want := range []string{
		"a:1+TLS a:1 a:2+TLS a:2 b:2+TLS b:2",
		"a:2+TLS a:2 b:2+TLS b:2 a:1+TLS a:1",
		"b:2+TLS b:2 a:1+TLS a:1 a:2+TLS a:2",
		"a:1+TLS a:1 a:2+TLS a:2 b:2+TLS b:2",
	} {
		c := rotateHosts(config, n).ConnConfig
		var got []string
		for _, e := range append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...) {
			entry := fmt.Sprint(e.Host, ":", e.Port)
			if e.TLSConfig != nil {
				require.Equal(t, e.Host, e.TLSConfig.ServerName)
				entry += "+TLS"
			}
			got = append(got, entry)
		}
		require.Equal(t, want, strings.Join(got, " "))
	}
}

func openSQL(t *testing.T, server *servicetest.Postgres) *sql.DB {
	db := stdlib.OpenDB(*poolConfig(t, servicetest.URL(server)).ConnConfig)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return db
}

func pidOf(t *testing.T, conn *sql.Conn) (pid int) {
	require.NoError(t, conn.QueryRowContext(t.Context(), "SELECT pg_backend_pid()").Scan(&pid))
	return pid
}

// fillPool leaves three idle connections in db, and returns the PIDs of their sessions.
func fillPool(t *testing.T, db *sql.DB) (pids []int) {
	const n = 3
	db.SetMaxIdleConns(n)
	for range n {
		conn, err := db.Conn(t.Context())
		require.NoError(t, err)
		defer conn.Close()
		pids = append(pids, pidOf(t, conn))
	}
	return pids
}

func TestDrivers(t *testing.T) {
	t.Parallel()
	server := servicetest.StartPostgres(t)
	ctx := t.Context()
	db := openSQL(t, server)
	db.SetMaxOpenConns(1)

	t.Run("a failed statement is forgotten", func(t *testing.T) {
		const insert = "INSERT INTO t VALUES ($1) RETURNING v"
		for name, write := range map[string]func(*sql.Tx, int64) error{
			"Exec": func(tx *sql.Tx, v int64) error {
				_, err := tx.ExecContext(ctx, insert+" -- Exec", v)
				return err
			},
			"Query": func(tx *sql.Tx, v int64) error { return tx.QueryRowContext(ctx, insert, v).Scan(&v) },
		} {
			attempt := func(v int64) error {
				tx, err := db.BeginTx(ctx, nil)
				require.NoError(t, err)
				defer func() { require.NoError(t, tx.Rollback()) }()
				return write(tx, v)
			}
			server.Exec("DROP TABLE IF EXISTS t; CREATE TABLE t (v int)")
			require.NoError(t, attempt(1), name)
			server.Exec("ALTER TABLE t ALTER v TYPE bigint")
			require.Error(t, attempt(1<<40), name)
			require.NoError(t, attempt(1<<40), name)
		}
	})

	t.Run("error texts", func(t *testing.T) {
		conn, err := pgx.Connect(ctx, servicetest.URL(server))
		require.NoError(t, err)
		defer conn.Close(ctx)
		server.Exec("CREATE TABLE copies (v int)")
		_, copyErr := conn.CopyFrom(ctx, pgx.Identifier{"copies"}, []string{"v"}, pgx.CopyFromRows([][]any{{int64(1 << 40)}}))
		tx, err := conn.Begin(ctx)
		require.NoError(t, err)
		var n int32
		for name, err := range map[string]error{
			"the server's":        db.QueryRowContext(ctx, "SELECT 1 / 0").Scan(&n),
			"database/sql's scan": db.QueryRowContext(ctx, "SELECT 'a'").Scan(&n),
			"an argument":         tx.QueryRow(ctx, "SELECT $1::int", int64(1<<40)).Scan(&n),
			"a scan":              tx.QueryRow(ctx, "SELECT 5000000000").Scan(&n),
			"a new column":        tx.QueryRow(ctx, "SELECT 1, 2").Scan(&n),
			"a copy":              copyErr,
			"a batch":             queueUnencodable(ctx, tx), // last, because it closes the connection
		} {
			require.Error(t, err, name)
			require.True(t, mayBeStale(errors.New(err.Error())), "%s: %v", name, err)
		}
	})
}

func TestNewConn(t *testing.T) {
	t.Parallel()
	server := servicetest.StartPostgres(t)
	for name, test := range map[string]struct{ limit, wantOld int }{"no limit": {0, 0}, "below the limit": {4, 0}, "at the limit": {3, 3}} {
		t.Run(name, func(t *testing.T) {
			d := &sqlDatabase{db: openSQL(t, server)}
			d.db.SetMaxOpenConns(test.limit)
			pids := fillPool(t, d.db)
			conn, old, err := d.newConn(t.Context())
			require.NoError(t, err)
			defer conn.Close()
			require.Equal(t, test.wantOld, old)
			require.Equal(t, old > 0, slices.Contains(pids, pidOf(t, conn)))
			require.Equal(t, 1, d.db.Stats().InUse)
		})
	}

	t.Run("after a wait", func(t *testing.T) {
		d := &sqlDatabase{db: openSQL(t, server)}
		d.db.SetMaxOpenConns(1)
		busy, err := d.db.Conn(t.Context())
		require.NoError(t, err)
		var old int
		var waiter sync.WaitGroup
		waiter.Go(func() {
			var conn *sql.Conn
			if conn, old, err = d.newConn(t.Context()); err == nil {
				err = conn.Close()
			}
		})
		servicetest.Await(t, "the wait", func() bool { return d.db.Stats().WaitCount == 1 })
		require.NoError(t, busy.Close())
		waiter.Wait()
		require.NoError(t, err)
		require.Equal(t, 1, old)
	})
}

func TestTrials(t *testing.T) {
	t.Parallel()
	server := servicetest.StartPostgres(t)
	server.Exec(Schema + paymentTables)
	server.Set("synchronous_commit", "off")
	for name, test := range map[string]func(*testing.T, *servicetest.Postgres){
		"full pool":          testFullPoolKeepsItsConnections,
		"hooks":              testTrialRunsTheHooks,
		"migration":          testMigrationRetiresOldConnections,
		"one round trip":     testPreparedStatementsAreListedInOneRoundTrip,
		"parameter types":    testTrialKeepsParameterTypes,
		"prepared statement": testTrialRenewsAPreparedStatement,
		"silent host":        testOnlyOneTrialWaitsForASilentHost,
		"slow login":         testSlowLoginSparesWorkingConnections,
		"standby":            testTrialsLeaveAStandby,
	} {
		t.Run(name, func(t *testing.T) { test(t, server) })
	}
}

// refusedWriter has three records that the server refuses.
func refusedWriter(t *testing.T, server *servicetest.Postgres, config *pgxpool.Config, s service) *writer {
	s.settings = append(s.settings, allPermanent)
	s.apply = func(exec execFunc, _ []*kgo.Record) error { return exec("SELECT 1 / 0") }
	return newWriterWith(t, server, config, s, 0, 1, 2)
}

func (w *writer) requireAllRejected(t *testing.T) {
	t.Helper()
	require.NoError(t, w.attempt(t.Context()))
	require.Equal(t, rcworker.Stats{Accepted: 3}, w.Stats())
}

func testFullPoolKeepsItsConnections(t *testing.T, server *servicetest.Postgres) {
	server.Exec("CREATE ROLE sink LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO sink")
	w := refusedWriter(t, server, poolConfig(t, servicetest.URL(server)+" user=sink"), service{settings: []string{withSQL}})
	db := w.db.(*sqlDatabase).db
	db.SetMaxOpenConns(3)
	pids := fillPool(t, db)
	server.Exec("ALTER ROLE sink CONNECTION LIMIT 0")
	w.requireAllRejected(t)
	require.ElementsMatch(t, pids, fillPool(t, db))
}

// preparedWriter has a full pool, whose connections have all prepared the statement. Apply runs it with the value of each record.
func preparedWriter[T int64 | map[string]int64](t *testing.T, server *servicetest.Postgres, mode, statement string, value func(offset int64) T, offsets ...int64) *writer {
	w := newWriterWith(t, server, poolConfig(t, servicetest.URL(server)+" default_query_exec_mode="+mode), service{settings: []string{withSQL}}, offsets...)
	d := w.db.(*sqlDatabase)
	d.db.SetMaxOpenConns(3)
	d.db.SetMaxIdleConns(3)
	prepared, err := d.db.PrepareContext(t.Context(), statement)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, prepared.Close()) })
	for range 3 {
		tx, err := d.db.BeginTx(t.Context(), nil)
		require.NoError(t, err)
		defer func() { require.NoError(t, tx.Rollback()) }()
		require.NoError(t, tx.StmtContext(t.Context(), prepared).Close())
	}
	d.cfg.Apply = func(ctx context.Context, tx *sql.Tx, records []*kgo.Record) error {
		stmt := tx.StmtContext(ctx, prepared)
		defer stmt.Close()
		for _, r := range records {
			if _, err := stmt.ExecContext(ctx, value(r.Offset)); err != nil {
				return rcworker.Permanent(err)
			}
		}
		return nil
	}
	return w
}

func testTrialRenewsAPreparedStatement(t *testing.T, server *servicetest.Postgres) {
	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec"} {
		t.Run(mode, func(t *testing.T) {
			server.Exec("DROP TABLE IF EXISTS widened; CREATE TABLE widened (v int)")
			w := preparedWriter(t, server, mode, "\n\tINSERT INTO widened VALUES ($1);\n", func(offset int64) int64 { return (offset + 1) << 40 }, 0, 1, 2, 3, 4)
			db := w.db.(*sqlDatabase).db
			pids := fillPool(t, db)
			server.Exec("ALTER TABLE widened ALTER v TYPE bigint")
			require.NoError(t, w.attempt(t.Context()))
			require.Equal(t, rcworker.Stats{Handled: 5}, w.Stats())
			require.Equal(t, "5", server.Exec("SELECT count(*) FROM widened"))
			require.ElementsMatch(t, pids, fillPool(t, db))
		})
	}
}

// After a Sync outside a transaction, PgBouncer can lend the server connection to another client. A second
// round trip could then run that client's unnamed statement.
func testPreparedStatementsAreListedInOneRoundTrip(t *testing.T, server *servicetest.Postgres) {
	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec"} {
		t.Run(mode, func(t *testing.T) {
			db := stdlib.OpenDB(*poolConfig(t, servicetest.URL(server)+" default_query_exec_mode="+mode).ConnConfig)
			defer db.Close()
			conn, err := db.Conn(t.Context())
			require.NoError(t, err)
			defer conn.Close()
			var messages strings.Builder
			require.NoError(t, conn.Raw(func(driverConn any) error {
				driverConn.(*stdlib.Conn).Conn().PgConn().Frontend().Trace(&messages, pgproto3.TracerOptions{})
				return nil
			}))
			forgetPrepared(t.Context(), conn)
			require.Contains(t, messages.String(), "CommandComplete")
			require.Equal(t, 1, strings.Count(messages.String(), "F\tSync"), messages.String())
		})
	}
}

// In two of the modes, pgx can encode a map only for a statement that is still prepared.
func testTrialKeepsParameterTypes(t *testing.T, server *servicetest.Postgres) {
	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"} {
		t.Run(mode, func(t *testing.T) {
			divisor := func(offset int64) map[string]int64 { return map[string]int64{"n": offset} }
			w := preparedWriter(t, server, mode, "SELECT 1 / ($1::jsonb ->> 'n')::int", divisor, 0, 1, 2)
			require.NoError(t, w.attempt(t.Context()))
			require.Equal(t, rcworker.Stats{Accepted: 1, Handled: 2}, w.Stats())
		})
	}
}

func testTrialRunsTheHooks(t *testing.T, server *servicetest.Postgres) {
	config := poolConfig(t, servicetest.URL(server))
	var connections atomic.Int64
	config.AfterConnect = func(context.Context, *pgx.Conn) error {
		connections.Add(1)
		return nil
	}
	refusedWriter(t, server, config, service{}).requireAllRejected(t)
	require.EqualValues(t, 1+3, connections.Load(), "the pool's, and one for each record")
}

func testMigrationRetiresOldConnections(t *testing.T, server *servicetest.Postgres) {
	// Unlike a statement of pgx, this function keeps the old type after a failure.
	server.Exec(`CREATE TABLE t (v int);
		CREATE FUNCTION put(x bigint) RETURNS void LANGUAGE plpgsql AS $$ DECLARE y t.v%TYPE := x; BEGIN INSERT INTO t VALUES (y); END $$`)
	for _, driver := range []string{withPgx, withSQL} {
		server.Exec("TRUNCATE t; ALTER TABLE t ALTER v TYPE int")
		failures := 0
		w := newWriter(t, server, service{settings: []string{driver, allPermanent}, apply: func(exec execFunc, records []*kgo.Record) error {
			err := exec("SELECT put($1)", records[0].Offset<<40)
			if err != nil {
				failures++
			}
			return err
		}}, 0, 1, 2)
		require.NoError(t, w.write(t.Context(), w.rest[:1]))
		server.Exec("ALTER TABLE t ALTER v TYPE bigint")
		require.NoError(t, w.write(t.Context(), w.rest[1:2]))
		require.NoError(t, w.write(t.Context(), w.rest[2:]))
		require.Equal(t, rcworker.Stats{Handled: 3}, w.Stats(), driver)
		require.Equal(t, 1, failures, driver)
	}
}

func testOnlyOneTrialWaitsForASilentHost(t *testing.T, server *servicetest.Postgres) {
	for name, endsEarly := range map[string]bool{"the trial reaches the next host": false, "its time ends first": true} {
		t.Run(name, func(t *testing.T) {
			firstAttempt, endAttempt := context.WithCancel(t.Context())
			defer endAttempt()
			config := poolConfig(t, servicetest.URL(server, server)+" port=1,5432")
			var silent atomic.Bool
			var waits atomic.Int64
			config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
				if silent.Load() && strings.HasSuffix(address, ".1") {
					waits.Add(1)
					if endsEarly {
						endAttempt()
					}
					<-ctx.Done()
				}
				return new(net.Dialer).DialContext(ctx, network, address)
			}
			w := refusedWriter(t, server, config, service{timeout: time.Minute})
			_, err := w.hasRows(t.Context()) // the pool has found the second host
			require.NoError(t, err)
			silent.Store(true)
			if endsEarly {
				require.ErrorContains(t, w.attempt(firstAttempt), "waits for a new connection")
			}
			w.requireAllRejected(t)
			require.EqualValues(t, 1, waits.Load())
		})
	}
}

// After a failover, each connection that the pool replaces waits for the silent host again.
func testSlowLoginSparesWorkingConnections(t *testing.T, server *servicetest.Postgres) {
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
	_, err = d.begin(ctx, sql.LevelDefault, "")
	require.ErrorIs(t, err, context.Canceled)
	require.EqualValues(t, 1, d.pool.Stat().IdleConns())
}

func testTrialsLeaveAStandby(t *testing.T, server *servicetest.Postgres) {
	config := poolConfig(t, servicetest.URL(server, server.StartStandby())+" target_session_attrs=any")
	var refusing atomic.Bool
	config.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
		if refusing.Swap(false) {
			return errors.New("no token")
		}
		return nil
	}
	w := refusedWriter(t, server, config, service{})
	_, err := w.hasRows(t.Context())
	require.NoError(t, err)
	refusing.Store(true)
	require.ErrorContains(t, w.attempt(t.Context()), "no token")
	require.ErrorContains(t, w.attempt(t.Context()), readOnly)
	w.requireAllRejected(t)
}
