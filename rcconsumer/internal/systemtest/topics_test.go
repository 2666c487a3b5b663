package systemtest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// createTopic creates a topic, retrying until the cluster accepts it, and waits
// for its leaders.
func createTopic(t *testing.T, c *kafkatest.Cluster, topic string, partitions int32) {
	t.Helper()
	config := map[string]*string{"retention.ms": kadm.StringPtr("-1")}
	kafkatest.Wait(t, "creation of "+topic, func(ctx context.Context) (string, bool) {
		_, err := c.Admin().CreateTopic(ctx, partitions, 1, config, topic)
		return fmt.Sprint(err), err == nil
	})
	t.Cleanup(func() { _, _ = c.Admin().DeleteTopic(context.Background(), topic) })
	for p := range partitions {
		c.WaitLeader(t, topic, p, kafkatest.AnyLeader)
	}
}

// deleteTopic deletes a topic and waits until the broker has applied the
// deletion. A broker that learns of a deletion and a recreation together may
// keep the old log (seen on 4.4.0).
func deleteTopic(t *testing.T, c *kafkatest.Cluster, topic string) {
	t.Helper()
	_, err := c.Admin().DeleteTopic(t.Context(), topic)
	require.NoError(t, err)
	c.WaitDeleted(t, topic)
}

func TestRealRecreatedTopicIsReadFromItsStart(t *testing.T) {
	t.Parallel() // KAFKA-12257, twmb/franz-go#908: old offsets are invalid in the new topic
	cluster := kafkatest.Real(t, kafkatest.Config{})
	topic := kafkatest.Name(t)
	createTopic(t, cluster, topic, 1)
	before := expectedLogOf(cluster, topic)
	before.writer(t, "before", kafkatest.ProducerConfig{}).writeTxn(t, 0, commit, 20)
	var hook rctest.ResetHook
	c := rctest.NewConsumer(t, cluster, kgo.ConsumeTopics(topic), kgo.MetadataMaxAge(500*time.Millisecond), rcconsumer.WithHooks(&hook))
	col := rctest.NewCollector(c)
	require.Equal(t, before.visible(0, false, 0, 20), col.PollTo(t, topic, 0, before.waitStable(t, 0)))

	deleteTopic(t, cluster, topic)
	createTopic(t, cluster, topic, 1)
	after := expectedLogOf(cluster, topic)
	w := after.writer(t, "after", kafkatest.ProducerConfig{})
	w.writeTxn(t, 0, abort, 2)
	w.writeTxn(t, 0, commit, 3) // the new log is shorter than the position in the old one
	end := after.waitStable(t, 0)

	fresh := rctest.NewCollector(c) // offsets restart at 0
	fresh.PollUntil(t, "the new topic's records", func() bool {
		for _, err := range fresh.Errors { // between deletion and creation
			require.True(t, errors.Is(err, kerr.UnknownTopicID) || errors.Is(err, kerr.UnknownTopicOrPartition), "%v", err)
		}
		pos, ok := c.Position(topic, 0)
		return ok && pos.Next == end && fresh.Total() > 0
	})
	require.Equal(t, after.visible(0, false, 0, end), fresh.Records[topic][0])
	require.Equal(t, [][2]int64{{21, 0}}, hook.All())
	after.verify(t, 0, 0, end)
}

// By name, only Metadata shows a recreation, and a fetch session cannot tell the
// partitions of the two topics apart.
func TestRealRecreatedTopicIsReadByName(t *testing.T) {
	t.Parallel()
	cluster, topic := kafkatest.Real(t, kafkatest.Config{}), kafkatest.Name(t)
	c := rctest.NewConsumer(t, cluster, kgo.ConsumeTopics(topic), fetchVersion(12))
	for _, value := range []string{"old", "new"} {
		createTopic(t, cluster, topic, rctest.SessionPartitions)
		for p := range int32(rctest.SessionPartitions) {
			cluster.Produce(t, topic, p, kafkatest.Values(value))
		}
		seen := make(map[int32]bool)
		rctest.Eventually(t, "a record of each partition", func() bool {
			rctest.Poll(c, time.Second).EachRecord(func(r *kgo.Record) {
				require.Equal(t, value, string(r.Value))
				seen[r.Partition] = true
			})
			return len(seen) == rctest.SessionPartitions
		})
		if value == "old" {
			deleteTopic(t, cluster, topic)
		}
	}
}

func TestRealNewPartitionsAreConsumed(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	w := l.writer(t, "w", kafkatest.ProducerConfig{})
	w.writeTxn(t, 0, commit, 3)
	c := rctest.NewConsumer(t, l.c, kgo.ConsumeTopics(l.topic), kgo.MetadataMaxAge(300*time.Millisecond))
	col := rctest.NewCollector(c)
	col.PollTo(t, l.topic, 0, l.waitStable(t, 0))

	_, err := l.c.Admin().UpdatePartitions(t.Context(), 4, l.topic)
	require.NoError(t, err)
	for p := range int32(4) {
		l.c.WaitLeader(t, l.topic, p, kafkatest.AnyLeader)
		w.writeTxn(t, p, abort, 2)
		w.writeTxn(t, p, commit, 2)
	}
	for p := range int32(4) {
		end := l.waitStable(t, p)
		require.Equal(t, l.visible(p, false, 0, end), col.PollTo(t, l.topic, p, end))
	}
}

func TestRealRegexMatchesExistingAndNewTopics(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Real(t, kafkatest.Config{})
	prefix := kafkatest.Name(t)
	logs := map[string]*expectedLog{}
	add := func(suffix string) {
		topic := prefix + suffix
		createTopic(t, cluster, topic, 1)
		logs[suffix] = expectedLogOf(cluster, topic)
		w := logs[suffix].writer(t, "w"+suffix, kafkatest.ProducerConfig{})
		w.writeTxn(t, 0, abort, 2)
		w.writeTxn(t, 0, commit, 2)
		logs[suffix].waitStable(t, 0)
	}
	add(".a")
	add(".not")
	c := rctest.NewConsumer(t, cluster, kgo.ConsumeRegex(), kgo.ConsumeTopics("^"+prefix+`\.`), kgo.ConsumeExcludeTopics(`\.not$`),
		kgo.MetadataMaxAge(300*time.Millisecond))
	col := rctest.NewCollector(c)
	col.PollTo(t, prefix+".a", 0, logs[".a"].end(0))
	add(".b")
	col.PollTo(t, prefix+".b", 0, logs[".b"].end(0))
	for _, suffix := range []string{".a", ".b"} {
		l := logs[suffix]
		require.Equal(t, l.visible(0, false, 0, l.end(0)), col.Records[l.topic][0])
	}
	require.Len(t, col.Records, 2)
	_, read := c.Position(prefix+".not", 0)
	require.False(t, read)
}

func TestRealPartitionsAreFetchedFairly(t *testing.T) {
	t.Parallel()
	const partitions = 50
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{Partitions: partitions})
	w, c := l.writer(t, "w", kafkatest.ProducerConfig{}), l.nonTxnWriter(t, "plain")
	w.paddingKey = make([]byte, 100)
	c.paddingKey = make([]byte, 100)
	w.begin(abort)
	for p := range int32(partitions) {
		c.batch(t, p, 10)
		w.batch(t, p, 10)
	}
	w.end(t)
	for p := range int32(partitions) {
		for range 6 {
			c.batch(t, p, 10)
		}
	}
	consumer := rctest.NewConsumer(t, l.c, kgo.ConsumeTopics(l.topic), kgo.FetchMaxBytes(4000), kgo.FetchMaxPartitionBytes(2000),
		rcconsumer.BufferBytes(8000))
	col := rctest.NewCollector(consumer)
	started := false
	col.PollUntil(t, "the end of all partitions", func() bool {
		require.Empty(t, col.Errors)
		done := 0
		for p := range int32(partitions) {
			if pos, ok := consumer.Position(l.topic, p); ok && pos.Next == l.end(p) {
				done++
			}
		}
		if done > 0 && !started {
			started = true
			require.Len(t, col.Records[l.topic], partitions, "every partition must start before any finishes")
		}
		return done == partitions
	})
	for p := range int32(partitions) {
		require.Equal(t, l.visible(p, false, 0, l.waitStable(t, p)), col.Records[l.topic][p])
	}
}

func TestRealFetchVersionsGiveTheSameRecords(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	end := writeMixedLog(t, l)
	want := l.visible(0, false, 0, end)
	for _, version := range []int16{4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18} {
		t.Run(fmt.Sprint(version), func(t *testing.T) {
			var w fetchSniffer
			require.Equal(t, want, l.read(t, 0, 0, end, w.dialer(), fetchVersion(version)))
			require.NotEmpty(t, w.seen(t))
			for _, req := range w.seen(t) {
				require.LessOrEqual(t, req.Version, version)
				if version <= 17 { // the highest version in Kafka 3.9
					require.Equal(t, version, req.Version)
				}
				require.EqualValues(t, 1, req.IsolationLevel)
				require.EqualValues(t, 0, req.SessionID, "no fetch session (KIP-227)")
				require.EqualValues(t, -1, req.SessionEpoch)
			}
		})
	}
}

func TestRealPartitionsAreAddedAndRemoved(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{Partitions: 3})
	w := l.writer(t, "w", kafkatest.ProducerConfig{})
	writeTxnPairs(t, w, 5, 0, 1, 2)
	c := rctest.NewConsumer(t, l.c, kgo.MetadataMaxAge(300*time.Millisecond))
	rctest.NewCollector(c).RequireNoRecords(t, time.Second)

	c.AddConsumePartitions(map[string]map[int32]kgo.Offset{l.topic: {0: rctest.Exactly(10), 1: kgo.NewOffset().AtStart()}})
	col := rctest.NewCollector(c)
	for p, start := range []int64{10, 0} {
		end := l.waitStable(t, int32(p))
		require.Equal(t, l.visible(int32(p), false, start, end), col.PollTo(t, l.topic, int32(p), end))
	}

	c.RemoveConsumePartitions(map[string][]int32{l.topic: {0}})
	writeTxnPairs(t, w, 2, 0, 1, 2)
	ends := []int64{l.waitStable(t, 0), l.waitStable(t, 1), l.waitStable(t, 2)}
	require.Equal(t, l.visible(1, false, 0, ends[1]), col.PollTo(t, l.topic, 1, ends[1]), "the remaining partition must still be consumed")
	col.RequireNoRecords(t, time.Second)
	_, read := c.Position(l.topic, 0)
	require.False(t, read)

	c.AddConsumePartitions(map[string]map[int32]kgo.Offset{l.topic: {0: rctest.Exactly(3), 2: rctest.Exactly(ends[2] - 8)}})
	again := rctest.NewCollector(c)
	require.Equal(t, l.visible(0, false, 3, ends[0]), again.PollTo(t, l.topic, 0, ends[0]))
	require.Equal(t, l.visible(2, false, ends[2]-8, ends[2]), again.PollTo(t, l.topic, 2, ends[2]))
	again.RequireNoRecords(t, time.Second)
}

func TestRealAddAndPurgeTopics(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Real(t, kafkatest.Config{})
	first := newExpectedLog(t, cluster, kafkatest.TopicConfig{})
	writeTxnPairs(t, first.writer(t, "first", kafkatest.ProducerConfig{}), 5, 0)
	c := rctest.NewConsumer(t, cluster, kgo.ConsumeTopics(first.topic), kgo.MetadataMaxAge(300*time.Millisecond))
	col := rctest.NewCollector(c)
	end := first.waitStable(t, 0)
	require.Equal(t, first.visible(0, false, 0, end), col.PollTo(t, first.topic, 0, end))

	later := expectedLogOf(cluster, kafkatest.Name(t))
	c.AddConsumeTopics(later.topic)
	col.RequireNoRecords(t, time.Second)
	createTopic(t, cluster, later.topic, 1)
	w := later.writer(t, "later", kafkatest.ProducerConfig{})
	writeTxnPairs(t, w, 3, 0)
	col.PollTo(t, later.topic, 0, later.waitStable(t, 0))
	_, err := cluster.Admin().UpdatePartitions(t.Context(), 2, later.topic)
	require.NoError(t, err)
	cluster.WaitLeader(t, later.topic, 1, kafkatest.AnyLeader)
	writeTxnPairs(t, w, 2, 0, 1)
	for p := range int32(2) {
		end := later.waitStable(t, p)
		require.Equal(t, later.visible(p, false, 0, end), col.PollTo(t, later.topic, p, end))
	}

	c.PurgeTopicsFromClient(later.topic, first.topic)
	require.Empty(t, c.GetConsumeTopics())
	writeTxnPairs(t, w, 1, 0, 1)
	col.RequireNoRecords(t, time.Second)
	require.Empty(t, c.Positions())

	c.AddConsumeTopics(later.topic)
	fresh := rctest.NewCollector(c)
	for p := range int32(2) {
		end := later.waitStable(t, p)
		require.Equal(t, later.visible(p, false, 0, end), fresh.PollTo(t, later.topic, p, end))
	}
	require.Len(t, fresh.Records, 1)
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
	c := rctest.NewConsumer(t, cluster, kgo.ConsumeTopics(topic))
	col := rctest.NewCollector(c)
	for p := range int32(2) {
		col.PollTo(t, topic, p, before.waitStable(t, p))
	}
	c.PurgeTopicsFromClient(topic)
	deleteTopic(t, cluster, topic)
	createTopic(t, cluster, topic, 1)
	after := expectedLogOf(cluster, topic)
	writeTxnPairs(t, after.writer(t, "after", kafkatest.ProducerConfig{}), 1, 0)
	end := after.waitStable(t, 0)
	c.AddConsumeTopics(topic)
	fresh := rctest.NewCollector(c)
	require.Equal(t, after.visible(0, false, 0, end), fresh.PollTo(t, topic, 0, end))
	fresh.RequireNoRecords(t, time.Second)
	_, second := c.Position(topic, 1)
	require.False(t, second)
}
