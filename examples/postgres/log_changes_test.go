//go:build linux

package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/examples/internal/exampletest"
	"example.com/readcommitted/internal/kafkatest"
)

func TestRealRetentionPassesAQuietPartition(t *testing.T) {
	eachStyle(t, func(t *testing.T, b *bank, style string) {
		m := b.start(style)
		b.pay(10)
		b.requireExact()
		m.Stop()
		b.abort()
		for p, end := range b.kafka.WaitEndOffsets(t, b.topic, partitions) {
			b.kafka.DeleteRecords(t, b.topic, p, end)
		}

		m = b.start(style)
		b.requireExact()
		b.pay(10)
		b.requireExact()
		require.NotContains(t, m.Output(), "starting again")
	})
}

func TestRealRecreatedTopicStopsUntilTheRemedy(t *testing.T) {
	eachStyle(t, func(t *testing.T, b *bank, style string) {
		// Partition 0 has a row from an upgrade, and gets no write.
		b.kafka.Produce(t, b.topic, 0, b.batch(5, false))
		b.db.Exec(OffsetsTable + "INSERT INTO kafka_offsets (group_id, topic, partition, next_offset) VALUES ('" + b.topic + "', '" + b.topic + "', 0, 5)")
		running := b.start(style)
		b.payPlain(1, 10)
		b.requireExact()
		require.Equal(t, "1", b.db.Exec("SELECT count(DISTINCT topic_id) FROM kafka_offsets"))
		applied := b.db.Exec("SELECT count(*) FROM payments")

		_, err := b.kafka.Admin().DeleteTopic(t.Context(), b.topic)
		require.NoError(t, err)
		exampletest.Await(t, "the new topic", func() bool {
			_, err := b.kafka.Admin().CreateTopic(t.Context(), partitions, 1, nil, b.topic)
			return err == nil
		})
		for p := range int32(partitions) {
			b.kafka.WaitLeader(t, b.topic, p, kafkatest.AnyLeader)
			b.payPlain(p, 50) // the stored offsets are in range again
		}
		remedy := b.remedyOf(running, "recreated")
		require.Equal(t, remedy, b.remedyOf(b.start(style), "recreated"))
		require.Equal(t, applied, b.db.Exec("SELECT count(*) FROM payments"))

		b.db.Exec(remedy)
		b.start(style)
		b.requireExact()
	})
}

func TestRealStoredOffsetBeyondTheEndStops(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	m := b.start()
	b.payPlain(2, 10)
	b.requireExact()
	m.Stop()

	b.db.Exec("UPDATE kafka_offsets SET next_offset = 20")
	b.db.Exec(b.remedyOf(b.start(), "/2 was truncated"))
	b.payPlain(2, 15)
	m = b.start()
	b.requireExact()
	m.Stop()

	b.db.Exec("UPDATE kafka_offsets SET next_offset = 26, leader_epoch = -1")
	require.Contains(t, b.remedyOf(b.start(), "/2 was truncated"), "next_offset = <", "the log start would repeat all records")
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
}
