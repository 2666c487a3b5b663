//go:build linux

package rcpostgres

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// examples/postgres has the matrix of migrations, because it needs lib/pq.

func TestOnlyErrorsOfTheServerOrTheDriverNeedATrial(t *testing.T) {
	outOfRange := &pgconn.PgError{Code: "22003"}
	require.True(t, mayBeStale(outOfRange))
	require.True(t, mayBeStale(errors.New(outOfRange.Error())))
	require.True(t, mayBeStale(errors.New("failed to encode args[0]: 5000000000 is greater than maximum value for int4")))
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
