//go:build linux

package rcpostgres

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
)

const (
	partitions     = 8
	sessionTimeout = 6 * time.Second
)

// releasedSchema is the stored format, as commit 7046a200 created it.
const releasedSchema = `CREATE TABLE kafka_offsets (
	group_id text, topic text, partition integer, PRIMARY KEY (group_id, topic, partition),
	next_offset bigint NOT NULL DEFAULT 0, leader_epoch integer NOT NULL DEFAULT -1, topic_id text NOT NULL DEFAULT '');`

// bank is a topic of payments, a database, and the rows that it must get.
type bank struct {
	t        testing.TB
	kafka    *kafkatest.Cluster
	topic    string // also the group
	producer *kafkatest.Producer
	db       *servicetest.Postgres
	url      string

	wellFormed        bool // no record is malformed
	lastID            int64
	payments, rejects int
	balances          map[string]int64
}

func newBank(t testing.TB) *bank {
	c := kafkatest.Real(t, kafkatest.Config{})
	b := bankOn(t, c, c.Topic(t, kafkatest.TopicConfig{Partitions: partitions}))
	b.producer = c.Producer(t, kafkatest.ProducerConfig{TransactionalID: b.topic})
	return b
}

func bankOn(t testing.TB, c *kafkatest.Cluster, topic string) *bank {
	db := servicetest.StartPostgres(t)
	db.Exec(releasedSchema + paymentTables)
	return &bank{t: t, kafka: c, topic: topic, db: db, url: servicetest.URL(db), balances: map[string]int64{}}
}

// eachDriver runs a test with pgx, and in the full tier with database/sql too.
func eachDriver(t *testing.T, test func(t *testing.T, b *bank, driver string)) {
	t.Parallel()
	for _, driver := range []string{withPgx, withSQL}[:kafkatest.ByTier(1, 1, 2)] {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			test(t, newBank(t), driver)
		})
	}
}

func (b *bank) start(settings ...string) *servicetest.Process {
	return servicetest.Start(b.t, append([]string{"BROKER=" + strings.Join(b.kafka.Addrs(), ","), "TOPIC=" + b.topic, "DATABASE_URL=" + b.url}, settings...)...)
}

// batch returns new payments. All partitions share the accounts, and one record in 97 is malformed.
func (b *bank) batch(records int, committed bool) kafkatest.Batch {
	var values []string
	for range records {
		b.lastID++
		account, cents := fmt.Sprintf("acct-%02d", b.lastID*7%31), b.lastID%1009-300
		value := fmt.Sprintf(`{"id":%d,"account":%q,"cents":%d}`, b.lastID, account, cents)
		switch {
		case !committed:
		case b.lastID%97 == 0 && !b.wellFormed:
			value = value[1:]
			b.rejects++
		default:
			b.balances[account] += cents
			b.payments++
		}
		values = append(values, value)
	}
	return kafkatest.Values(values...)
}

// pay commits that many records to each partition, and then aborts some.
func (b *bank) pay(records int) {
	for p := range int32(partitions) {
		b.producer.Produce(b.t, b.topic, p, b.batch(records, true))
	}
	b.producer.Commit(b.t)
	b.abort()
}

func (b *bank) abort() {
	for p := range int32(partitions) {
		b.producer.Produce(b.t, b.topic, p, b.batch(2, false))
	}
	b.producer.Abort(b.t)
}

// payPlain writes to one partition without a transaction, so that no marker follows.
func (b *bank) payPlain(partition int32, records int) {
	b.kafka.Produce(b.t, b.topic, partition, b.batch(records, true))
}

// awaitRows waits until the database has enough rows, which must then be exact.
func (b *bank) awaitRows() {
	b.t.Helper()
	b.db.Await(fmt.Sprint("SELECT (SELECT count(*) FROM payments) + (SELECT count(*) FROM rejects) >= ", b.payments+b.rejects))
	want := fmt.Sprintf("%d %[1]d\n%d", b.payments, b.rejects)
	for _, account := range slices.Sorted(maps.Keys(b.balances)) {
		want += fmt.Sprintf("\n%s %d", account, b.balances[account])
	}
	require.Equal(b.t, want, b.db.Exec("SELECT count(*), count(DISTINCT id) FROM payments; SELECT count(*) FROM rejects; SELECT * FROM balances ORDER BY account"))
}

// requireExact also requires that the lag reaches 0, and that no row repeats by then.
func (b *bank) requireExact() {
	b.t.Helper()
	b.awaitRows()
	servicetest.AwaitNoLag(b.t, b.kafka, b.topic, b.topic)
	b.awaitRows()
}

// lock holds the locks of a statement until release is called.
func (b *bank) lock(sql string) (release func()) {
	conn, err := pgx.Connect(b.t.Context(), servicetest.URL(b.db))
	require.NoError(b.t, err)
	_, err = conn.Exec(b.t.Context(), "BEGIN; "+sql)
	require.NoError(b.t, err)
	return func() { require.NoError(b.t, conn.Close(b.t.Context())) }
}

func (b *bank) awaitBlockedWrite() {
	b.db.Await("SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event_type = 'Lock'")
}

// awaitMembers waits until that many members have partitions.
func (b *bank) awaitMembers(want int) {
	servicetest.Await(b.t, "the members", func() bool {
		groups, _ := b.kafka.Admin().DescribeGroups(b.t.Context(), b.topic)
		owners := 0
		for _, m := range groups[b.topic].Members {
			if assigned, ok := m.Assigned.AsConsumer(); ok && len(assigned.Topics) > 0 {
				owners++
			}
		}
		return groups[b.topic].State == "Stable" && owners == want
	})
}

// remedyOf requires that a member fails for a reason, and returns the statement that it suggests.
func (b *bank) remedyOf(p *servicetest.Process, reason string) string {
	b.t.Helper()
	require.Equal(b.t, 1, p.ExitCode())
	for _, line := range slices.Backward(strings.Split(p.Output(), "\n")) {
		if message, statement, ok := strings.Cut(line, "run: "); ok && strings.Contains(message, reason) {
			return statement
		}
	}
	b.t.Fatalf("no statement follows %q", reason)
	return ""
}
