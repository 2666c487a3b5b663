//go:build linux

package main

// These tests are of rcpostgres. They are here because that module must not require lib/pq.

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcpostgres"
)

// migration changes the table t, whose column v has the old type. Then value must be stored as want.
type migration struct{ name, oldType, statement, value, want string }

func changeType(from, to, value, want string) migration {
	return migration{from + " to " + to, from, "ALTER TABLE t ALTER v TYPE " + to + " USING NULL", value, want}
}

var (
	toNumeric  = changeType("int", "numeric", "19.99", "19.99")
	migrations = []migration{
		// With its old types, a statement stores a wrong value after these.
		toNumeric,
		changeType("bigint", "float8", "5", "5"),
		changeType("date", "timestamptz", "2027-01-05T10:30:00Z", "2027-01-05 10:30:00+00"),
		{"timestamp to timestamptz", "timestamp", "ALTER TABLE t ALTER v TYPE timestamptz", "2027-01-05T12:30:00+02:00", "2027-01-05 10:30:00+00"},
		changeType("jsonb", "text", `{"a": 1}`, `{"a": 1}`),
		{"swapped column", "int", "ALTER TABLE t RENAME v TO old; ALTER TABLE t ADD v numeric", "19.99", "19.99"},
		{"swapped table", "int", "ALTER TABLE t RENAME TO old; CREATE TABLE t (id int, small smallint, v numeric)", "19.99", "19.99"},
		// It fails after these.
		changeType("int", "bigint", "5000000000", "5000000000"),
		changeType("bigint", "int", "7", "7"),
		changeType("text", "jsonb", `{"a": 1}`, `{"a": 1}`),
		changeType("text", "uuid", "00000000-0000-0000-0000-000000000007", "00000000-0000-0000-0000-000000000007"),
		{"text to an enum", "text", "CREATE TYPE mood AS ENUM ('glad'); ALTER TABLE t ALTER v TYPE mood USING NULL", "glad", "glad"},
		{"new column", "int", "ALTER TABLE t ADD note text", "7", "7"},
		{"recreated table", "int", "DROP TABLE t; CREATE TABLE t (v bigint, id bigint, small smallint)", "5000000000", "5000000000"},
		{"new constraint", "int", "ALTER TABLE t ALTER v TYPE numeric, ADD CHECK (v > 0)", "0.99", "0.99"},
	}
	oldValues = map[string]string{"int": "1", "bigint": "1", "text": "one", "jsonb": "{}", "date": "2027-01-01T00:00:00Z", "timestamp": "2027-01-01T00:00:00Z"}
)

// migrationTest has a database, which sinks reach at url.
type migrationTest struct {
	kafka *kafkatest.Cluster
	db    *servicetest.Postgres
	url   string
}

func newMigrationTest(t *testing.T) *migrationTest {
	db := servicetest.StartPostgres(t)
	db.Set("synchronous_commit", "off")
	db.Set("TimeZone", "UTC")
	db.Exec(rcpostgres.Schema)
	return &migrationTest{kafka: kafkatest.Fake(t, kafkatest.Config{}), db: db, url: servicetest.URL(db)}
}

// start returns a running sink, and a function that stops it.
func (mt *migrationTest) start(t *testing.T, w writer, topic string, rejected chan<- int64) (*rcpostgres.Sink, func()) {
	sink := w.newSink(t, mt.url, rejected,
		append(mt.kafka.Options(), kgo.ConsumeTopics(topic), kgo.ConsumerGroup(topic), rcconsumer.WithSlog(slog.New(slog.NewTextHandler(t.Output(), nil)))))
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() { result <- sink.Run(ctx) }()
	stop := sync.OnceFunc(func() {
		cancel()
		require.NoError(t, <-result)
	})
	t.Cleanup(stop)
	return sink, stop
}

// writeAround stores offset 0, runs the migration, and sends offsets 1 to 4, of which 3 is bad.
func (mt *migrationTest) writeAround(t *testing.T, w writer, m migration, restarts bool) {
	mt.db.Exec("DROP TABLE IF EXISTS t, old; DROP TYPE IF EXISTS mood; CREATE TABLE t (id int, small smallint, v " + m.oldType + ")")
	topic, rejected := mt.kafka.Topic(t, kafkatest.TopicConfig{}), make(chan int64, 10)
	sink, stop := mt.start(t, w, topic, rejected)
	mt.kafka.Produce(t, topic, 0, kafkatest.Values(oldValues[m.oldType]))
	servicetest.Await(t, "the first record", func() bool { return sink.Stats().Handled == 1 })

	if restarts {
		stop()
	}
	mt.db.Exec(m.statement)
	if restarts {
		sink, _ = mt.start(t, w, topic, rejected)
	}
	before := sink.Stats().Handled
	batch := kafkatest.Values(m.value, m.value, m.value, m.value)
	batch.Records[2].Key = []byte("bad")
	mt.kafka.Produce(t, topic, 0, batch)
	servicetest.Await(t, "all records", func() bool { return sink.Stats().Handled+sink.Stats().Accepted == before+4 })
	require.Len(t, rejected, 1)
	require.EqualValues(t, 3, <-rejected)
	require.Equal(t, []string{m.want, m.want, m.want}, strings.Split(mt.db.Exec("SELECT v FROM t WHERE id > 0"), "\n"))
}

// eachCase samples the pairs, unless the tier is full.
func eachCase(t *testing.T, writers []writer, test func(*testing.T, writer, migration)) {
	for i, w := range writers {
		for k, m := range migrations {
			if !kafkatest.Sampling() || m == toNumeric || (i+k)%len(migrations) == 0 {
				t.Run(fmt.Sprint(w, " ", m.name), func(t *testing.T) { test(t, w, m) })
			}
		}
	}
}

func TestMigrationChangesAndRejectsNoGoodRecord(t *testing.T) {
	t.Parallel()
	mt := newMigrationTest(t)
	eachCase(t, writers(), func(t *testing.T, w writer, m migration) { mt.writeAround(t, w, m, false) })
}

// PgBouncer keeps the prepared statements of a session, and gives them to each client that sends the same text.
func TestMigrationBehindPgBouncer(t *testing.T) {
	t.Parallel()
	mt := newMigrationTest(t)
	bouncer := mt.db.StartPgBouncer()
	mt.url = bouncer.URL
	var usable []writer
	for _, w := range writers() {
		if bouncer.KeepsStatements || !w.namesStatements() {
			usable = append(usable, w)
		}
	}
	mt.db.Exec("CREATE TABLE others (id int, small smallint, v text)")
	mode := map[bool]pgx.QueryExecMode{true: pgx.QueryExecModeCacheStatement, false: pgx.QueryExecModeExec}[bouncer.KeepsStatements]
	stopOthers := insertBeside(t, bouncer.URL, mode)

	for _, restarts := range []bool{false, true} {
		t.Run(fmt.Sprint("restart=", restarts), func(t *testing.T) {
			eachCase(t, usable, func(t *testing.T, w writer, m migration) {
				before := len(mt.db.Output())
				mt.writeAround(t, w, m, restarts)
				if w.driver != libPq { // it always rolls back, so the sink has to end an old session itself
					require.NotContains(t, mt.db.Output()[before:], "FATAL:  terminating")
				}
			})
		})
	}
	require.Equal(t, fmt.Sprint(stopOthers(), " other other"), mt.db.Exec("SELECT count(*), min(v), max(v) FROM others"))
}

// insertBeside inserts as another client does, with as many parameters as the sink. stop returns the number of rows.
func insertBeside(t *testing.T, url string, mode pgx.QueryExecMode) (stop func() int) {
	conn, err := pgx.Connect(t.Context(), url)
	require.NoError(t, err)
	var inserted int
	var client sync.WaitGroup
	stopped := make(chan struct{})
	client.Go(func() {
		for pace := time.Tick(time.Millisecond); err == nil; inserted++ {
			select {
			case <-stopped:
				return
			case <-pace:
				_, err = conn.Exec(t.Context(), "INSERT INTO others VALUES ($1, $2, $3)", mode, inserted, 1, "other")
			}
		}
	})
	return func() int {
		close(stopped)
		client.Wait()
		require.NoError(t, err)
		require.NoError(t, conn.Close(t.Context()))
		return inserted
	}
}
