//go:build linux

package rcpostgres

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
)

func TestRealGroupWithCommitsIsRefusedUntilAChoice(t *testing.T) {
	t.Parallel()
	for choice, repeats := range map[string]bool{"continue at the commits": false, "start over": true} {
		t.Run(choice, func(t *testing.T) {
			t.Parallel()
			b := newBank(t)
			b.kafka.Produce(t, b.topic, 1, b.batch(5, repeats))
			b.pay(10)
			var commits kadm.Offsets
			commits.AddOffset(b.topic, 1, 5, -1)
			servicetest.Await(t, "the commit", func() bool { return b.kafka.Admin().CommitAllOffsets(t.Context(), b.topic, commits) == nil })

			remedy := b.remedyOf(b.start(), choice)
			require.Empty(t, b.db.Exec("TABLE kafka_offsets; TABLE payments"))
			after, err := b.kafka.Admin().FetchOffsets(t.Context(), b.topic)
			require.NoError(t, err)
			require.Equal(t, commits.KOffsets(), after.KOffsets())

			b.db.Exec(remedy)
			b.start(fromEnd)
			b.requireExact()
		})
	}
}

func TestRealGroupAtOffsetZeroNeedsNoChoice(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	b.commitAsOther(0, 0)
	b.commitAsOther(1, 0)
	b.payPlain(1, 5)
	b.payPlain(2, 5) // without a commit
	r := b.runGroup(t, service{settings: []string{fromEnd}, apply: applyPayments}, b.topic)
	require.NoError(t, r.result())
	b.awaitRows()
}

func TestRealStartOffsetAppliesOnlyToANewGroup(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.kafka.Produce(t, b.topic, 1, b.batch(5, false))
		crash := b.db.DelayFlushes()
		members := []*servicetest.Process{b.start(driver, fromEnd), b.start(driver, fromEnd), b.start(driver, fromEnd, byPattern)}
		b.awaitMembers(3)
		b.requireExact() // the group has commits, and has written nothing
		for _, m := range members {
			m.Kill()
		}
		crash()

		b.pay(10)
		_, err := b.kafka.Admin().CreatePartitions(t.Context(), 1, b.topic)
		require.NoError(t, err)
		b.kafka.WaitLeader(t, b.topic, partitions, kafkatest.AnyLeader)
		b.payPlain(partitions, 10)
		b.payToNewTopic(b.topic + "-added")
		b.start(driver, fromEnd, byPattern)
		b.requireExact()
	})
}

func (b *bank) payToNewTopic(topic string) {
	_, err := b.kafka.Admin().CreateTopic(b.t.Context(), 1, 1, nil, topic)
	require.NoError(b.t, err)
	b.t.Cleanup(func() { _, _ = b.kafka.Admin().DeleteTopic(context.Background(), topic) })
	b.kafka.WaitLeader(b.t, topic, 0, kafkatest.AnyLeader)
	b.kafka.Produce(b.t, topic, 0, b.batch(10, true))
}

func TestRealNewGroupPrecedesItsTopic(t *testing.T) {
	t.Parallel()
	b := bankOn(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.Name(t))
	b.start(fromEnd, byPattern)
	b.db.Await("SELECT count(*) = 1 FROM kafka_offsets")
	b.payToNewTopic(b.topic)
	b.requireExact()
}

func TestRealContinuesAtStoredRows(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.kafka.Produce(t, b.topic, 1, b.batch(5, false))
		b.pay(10)
		id := b.kafka.TopicID(t, b.topic)
		b.db.Exec(fmt.Sprintf("INSERT INTO kafka_offsets VALUES ('%s', '%[1]s', 1, 5, 0, '%x')", b.topic, id))
		b.start(driver, fromEnd)
		b.requireExact()
		require.Equal(t, fmt.Sprintf("0 %x", id), b.db.Exec("SELECT DISTINCT leader_epoch, topic_id FROM kafka_offsets"))
	})
}

func TestNewRejects(t *testing.T) {
	pool, valid := poolConfig(t, ""), configOf[pgx.Tx](service{})
	for want, test := range map[string]struct {
		cfg Config[pgx.Tx]
		opt kgo.Opt
	}{
		"set Apply":              {Config[pgx.Tx]{}, kgo.WithHooks()},
		"negative":               {Config[pgx.Tx]{Apply: valid.Apply, Concurrency: -1}, kgo.WithHooks()},
		"Timeout":                {Config[pgx.Tx]{Apply: valid.Apply, Timeout: 5}, kgo.WithHooks()},
		"isolation":              {Config[pgx.Tx]{Apply: valid.Apply, Isolation: sql.LevelSnapshot}, kgo.WithHooks()},
		"are required":           {valid, kgo.ConsumeTopics()},
		"KeepControlRecords":     {valid, kgo.KeepControlRecords()},
		"AtCommitted":            {valid, kgo.ConsumeStartOffset(kgo.NewOffset().AtCommitted())},
		"kgo.ConsumeResetOffset": {valid, kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())},
	} {
		_, err := New(pool, test.cfg, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), test.opt)
		require.ErrorContains(t, err, want)
	}
}

func TestNewRejectsAConfigAtWhichPgxWouldPanic(t *testing.T) {
	const url = "postgres://sink@127.0.0.1/orders" // nothing connects to it
	newSink := func(pool *pgxpool.Config) error {
		_, err := New(pool, configOf[pgx.Tx](service{}), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"))
		return err
	}
	withConn := func(pool *pgxpool.Config, conn *pgx.ConnConfig) *pgxpool.Config {
		pool.ConnConfig = conn
		return pool
	}
	fromNew, err := pgxpool.New(t.Context(), url)
	require.NoError(t, err)
	defer fromNew.Close()
	fromNew2, err := pgxpool.New2(t.Context(), url, pgxpool.Options{})
	require.NoError(t, err)
	defer fromNew2.Close()

	emptied := fromNew.Config()
	emptied.ConnConfig.Config = pgconn.Config{}
	for name, pool := range map[string]*pgxpool.Config{
		"literal without a URL":          {ConnConfig: poolConfig(t, "").ConnConfig},
		"literal ConnConfig":             withConn(fromNew.Config(), &pgx.ConnConfig{Config: fromNew.Config().ConnConfig.Config}),
		"literal pgconn.Config":          emptied,
		"nil":                            nil,
		"empty":                          {},
		"literal":                        {ConnConfig: fromNew.Config().ConnConfig},
		"New2":                           fromNew2.Config(),
		"New2, with a parsed ConnConfig": withConn(fromNew2.Config(), fromNew.Config().ConnConfig),
		"parsed, with New2's ConnConfig": withConn(fromNew.Config(), fromNew2.Config().ConnConfig),
	} {
		require.ErrorContains(t, newSink(pool), "must come from pgxpool.ParseConfig", name)
	}
	for name, pool := range map[string]*pgxpool.Config{
		"New":                       fromNew.Config(),
		"from the environment":      poolConfig(t, ""),
		"another parsed ConnConfig": withConn(poolConfig(t, ""), fromNew.Config().ConnConfig),
	} {
		require.NoError(t, newSink(pool), name)
	}
}
