package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
)

// writeTxnPairs writes n pairs of an aborted and a committed transaction to each
// partition.
func writeTxnPairs(t *testing.T, w *writer, n int, partitions ...int32) {
	t.Helper()
	for range n {
		for _, p := range partitions {
			w.writeTxn(t, p, abort, 3)
			w.writeTxn(t, p, commit, 4)
		}
	}
}

func TestRealPartitionsAreAddedAndRemoved(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{Partitions: 3})
	w := l.writer(t, "w", kafkatest.ProducerConfig{})
	writeTxnPairs(t, w, 5, 0, 1, 2)
	c := newConsumer(t, l.c, kgo.MetadataMaxAge(300*time.Millisecond))
	newCollector(c).requireNoRecords(t, time.Second)

	c.AddConsumePartitions(map[string]map[int32]kgo.Offset{l.topic: {0: exactly(10), 1: kgo.NewOffset().AtStart()}})
	col := newCollector(c)
	for p, start := range []int64{10, 0} {
		end := l.waitStable(t, int32(p))
		require.Equal(t, l.visible(int32(p), false, start, end), col.pollTo(t, l.topic, int32(p), end))
	}

	c.RemoveConsumePartitions(map[string][]int32{l.topic: {0}})
	writeTxnPairs(t, w, 2, 0, 1, 2)
	ends := []int64{l.waitStable(t, 0), l.waitStable(t, 1), l.waitStable(t, 2)}
	require.Equal(t, l.visible(1, false, 0, ends[1]), col.pollTo(t, l.topic, 1, ends[1]), "the remaining partition must still be consumed")
	col.requireNoRecords(t, time.Second)
	_, read := c.Position(l.topic, 0)
	require.False(t, read)

	c.AddConsumePartitions(map[string]map[int32]kgo.Offset{l.topic: {0: exactly(3), 2: exactly(ends[2] - 8)}})
	again := newCollector(c)
	require.Equal(t, l.visible(0, false, 3, ends[0]), again.pollTo(t, l.topic, 0, ends[0]))
	require.Equal(t, l.visible(2, false, ends[2]-8, ends[2]), again.pollTo(t, l.topic, 2, ends[2]))
	again.requireNoRecords(t, time.Second)
}

func TestRealAddAndPurgeTopics(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Real(t, kafkatest.Config{})
	first := newExpectedLog(t, cluster, kafkatest.TopicConfig{})
	writeTxnPairs(t, first.writer(t, "first", kafkatest.ProducerConfig{}), 5, 0)
	c := newConsumer(t, cluster, kgo.ConsumeTopics(first.topic), kgo.MetadataMaxAge(300*time.Millisecond))
	col := newCollector(c)
	end := first.waitStable(t, 0)
	require.Equal(t, first.visible(0, false, 0, end), col.pollTo(t, first.topic, 0, end))

	later := expectedLogOf(cluster, kafkatest.Name(t))
	c.AddConsumeTopics(later.topic)
	col.requireNoRecords(t, time.Second)
	createTopic(t, cluster, later.topic, 1)
	w := later.writer(t, "later", kafkatest.ProducerConfig{})
	writeTxnPairs(t, w, 3, 0)
	col.pollTo(t, later.topic, 0, later.waitStable(t, 0))
	_, err := cluster.Admin().UpdatePartitions(t.Context(), 2, later.topic)
	require.NoError(t, err)
	cluster.WaitLeader(t, later.topic, 1, kafkatest.AnyLeader)
	writeTxnPairs(t, w, 2, 0, 1)
	for p := range int32(2) {
		end := later.waitStable(t, p)
		require.Equal(t, later.visible(p, false, 0, end), col.pollTo(t, later.topic, p, end))
	}

	c.PurgeTopicsFromClient(later.topic, first.topic)
	require.Empty(t, c.GetConsumeTopics())
	writeTxnPairs(t, w, 1, 0, 1)
	col.requireNoRecords(t, time.Second)
	require.Empty(t, c.Positions())

	c.AddConsumeTopics(later.topic)
	fresh := newCollector(c)
	for p := range int32(2) {
		end := later.waitStable(t, p)
		require.Equal(t, later.visible(p, false, 0, end), fresh.pollTo(t, later.topic, p, end))
	}
	require.Len(t, fresh.records, 1)
}

// kgo users purge and re-add a topic to consume it after recreation. Sources:
// KAFKA-12257, twmb/franz-go#908.
func TestRealPurgeAndAddConsumesRecreatedTopic(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Real(t, kafkatest.Config{})
	topic := kafkatest.Name(t)
	createTopic(t, cluster, topic, 2)
	before := expectedLogOf(cluster, topic)
	writeTxnPairs(t, before.writer(t, "before", kafkatest.ProducerConfig{}), 5, 0, 1)
	c := newConsumer(t, cluster, kgo.ConsumeTopics(topic))
	col := newCollector(c)
	for p := range int32(2) {
		col.pollTo(t, topic, p, before.waitStable(t, p))
	}
	c.PurgeTopicsFromClient(topic)
	deleteTopic(t, cluster, topic)
	createTopic(t, cluster, topic, 1)
	after := expectedLogOf(cluster, topic)
	writeTxnPairs(t, after.writer(t, "after", kafkatest.ProducerConfig{}), 1, 0)
	end := after.waitStable(t, 0)
	c.AddConsumeTopics(topic)
	fresh := newCollector(c)
	require.Equal(t, after.visible(0, false, 0, end), fresh.pollTo(t, topic, 0, end))
	fresh.requireNoRecords(t, time.Second)
	_, second := c.Position(topic, 1)
	require.False(t, second)
}
