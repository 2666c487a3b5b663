//go:build linux

package rcpostgres

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
)

func TestRealRetentionPassesAQuietPartition(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		m := b.start(driver)
		b.pay(10)
		b.requireExact()
		m.Stop()
		b.abort()
		for p, end := range b.kafka.WaitEndOffsets(t, b.topic, partitions) {
			b.kafka.DeleteRecords(t, b.topic, p, end)
		}

		m = b.start(driver)
		b.requireExact()
		b.pay(10)
		b.requireExact()
		require.NotContains(t, m.Output(), "starting again")
	})
}

func TestRealRecreatedTopicStopsUntilTheRemedy(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		// Partition 0 has a row from an upgrade, and gets no write.
		b.kafka.Produce(t, b.topic, 0, b.batch(5, false))
		b.db.Exec("INSERT INTO kafka_offsets (group_id, topic, partition, next_offset) VALUES ('" + b.topic + "', '" + b.topic + "', 0, 5)")
		running := b.start(driver)
		b.payPlain(1, 10)
		b.requireExact()
		b.db.Await("SELECT count(DISTINCT topic_id) = 1 FROM kafka_offsets")
		applied := b.db.Exec("SELECT count(*) FROM payments")

		_, err := b.kafka.Admin().DeleteTopic(t.Context(), b.topic)
		require.NoError(t, err)
		b.kafka.WaitDeleted(t, b.topic) // or the payments below can reach the old topic
		servicetest.Await(t, "the new topic", func() bool {
			_, err := b.kafka.Admin().CreateTopic(t.Context(), partitions, 1, nil, b.topic)
			return err == nil
		})
		for p := range int32(partitions) {
			b.kafka.WaitLeader(t, b.topic, p, kafkatest.AnyLeader)
			b.payPlain(p, 50) // the stored offsets are in range again
		}
		remedy := b.remedyOf(running, "recreated")
		require.Equal(t, remedy, b.remedyOf(b.start(driver), "recreated"))
		require.Equal(t, applied, b.db.Exec("SELECT count(*) FROM payments"))

		b.db.Exec(remedy)
		b.start(driver, fromEnd)
		b.requireExact()
		require.Empty(t, b.db.Exec(remedy+" RETURNING 1"), "a second run does nothing")
		require.Empty(t, b.db.Exec("BEGIN; UPDATE kafka_offsets SET topic_id = 'mirror'; "+remedy+" RETURNING 1; ROLLBACK"))
	})
}

func TestRealStoredOffsetBeyondTheEndStops(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	m := b.start()
	b.payPlain(2, 10)
	b.requireExact()
	m.Stop()

	b.db.Exec("UPDATE kafka_offsets SET next_offset = 20 WHERE partition = 2")
	b.db.Exec(b.remedyOf(b.start(), "/2 was truncated"))
	b.payPlain(2, 15)
	m = b.start()
	b.requireExact()
	m.Stop()

	b.db.Exec("UPDATE kafka_offsets SET next_offset = 26, leader_epoch = -1 WHERE partition = 2")
	require.Contains(t, b.remedyOf(b.start(), "/2 was truncated"), "next_offset = <", "the log start would repeat all records")
	require.Contains(t, b.remedyOf(b.start(noReset), "/2 was truncated"), "next_offset = <")
}

func TestRealUncleanElectionStopsUntilTheRemedy(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Control: true, Private: true})
	b := bankOn(t, c, c.Topic(t, kafkatest.TopicConfig{Replication: 2, Config: map[string]string{
		"min.insync.replicas": "1", "unclean.leader.election.enable": "true",
	}}))
	replicas := c.Partition(t, b.topic, 0).Replicas
	leader, stale := c.Local().Node(int(replicas[0])-1), c.Local().Node(int(replicas[1])-1)
	c.WaitISR(t, b.topic, 0, replicas...)
	running := b.start()
	b.payPlain(0, 10)
	b.requireExact()

	require.NoError(t, stale.Kill())
	c.WaitISR(t, b.topic, 0, leader.ID())
	b.payPlain(0, 10)
	b.awaitRows()
	require.NoError(t, leader.Kill())
	require.NoError(t, stale.Start(t.Context()))
	c.WaitLeader(t, b.topic, 0, stale.ID())
	b.payPlain(0, 15)
	require.NoError(t, leader.Start(t.Context()))

	remedy := b.remedyOf(running, "from 10 on")
	require.Equal(t, remedy, b.remedyOf(b.start(), "from 10 on"))
	require.Equal(t, "20", b.db.Exec("SELECT count(*) FROM payments"))
	b.db.Exec(remedy)
	b.start()
	b.requireExact()
	require.Empty(t, b.db.Exec("BEGIN; UPDATE kafka_offsets SET next_offset = 20; "+remedy+" RETURNING 1; ROLLBACK"), "the same offset in the new log")
}

func TestRealNoResetStopsOnlyAtALoss(t *testing.T) {
	eachDriver(t, func(t *testing.T, b *bank, driver string) {
		b.pay(10) // kgo would start after these
		m := b.start(driver, noReset)
		b.db.Await(fmt.Sprint("SELECT count(*) = ", partitions, " FROM kafka_offsets WHERE next_offset = 14"))
		b.abort()
		b.requireExact()
		m.Stop()
		require.NotContains(t, m.Output(), "starts at its end")
		for p, end := range b.kafka.WaitEndOffsets(t, b.topic, partitions) {
			b.kafka.DeleteRecords(t, b.topic, p, end)
		}
		m = b.start(driver, noReset)
		b.pay(10)
		b.requireExact()
		m.Stop()
		require.NotContains(t, m.Output(), "loss=")

		b.kafka.DeleteRecords(t, b.topic, 3, b.kafka.Produce(t, b.topic, 3, b.batch(500, false))+500)
		b.payPlain(3, 10)
		b.db.Exec(b.remedyOf(b.start(driver, noReset), "deleted before they were applied"))
		b.start(driver, noReset)
		b.requireExact()
	})
}

func TestRealOffsetIsRaisedPastALeaderChange(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Control: true, Private: true})
	b := bankOn(t, c, c.Topic(t, kafkatest.TopicConfig{}))
	m := b.start()
	b.payPlain(0, 10)
	b.requireExact()
	m.Stop()
	c.Restart(t, c.Local().Node(0))
	c.WaitLeader(t, b.topic, 0, kafkatest.AnyLeader)
	producer := c.Producer(t, kafkatest.ProducerConfig{Idempotent: true}) // the restart has closed the plain one's connection
	producer.Produce(t, b.topic, 0, b.batch(5, false))
	producer.Produce(t, b.topic, 0, b.batch(10, true))

	b.db.Exec("UPDATE kafka_offsets SET next_offset = 15")
	m = b.start()
	b.db.Exec(b.remedyOf(m, "has raised its next_offset"))
	require.Empty(t, b.db.Exec(b.remedyOf(m, "was truncated")+" RETURNING 1"), "the other choice must not undo the skip")
	m = b.start()
	b.requireExact()
	m.Stop()

	move := statementIn(t, "../docs/postgres.md", "next_offset")
	b.db.Exec("UPDATE kafka_offsets SET next_offset = 10, leader_epoch = 0; " + strings.NewReplacer("balances", b.topic, "orders", b.topic).Replace(move))
	b.start().AwaitPage("/stats", "Handled:10 ")
}
