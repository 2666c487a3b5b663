package rcconsumer_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/rcconsumer"
)

// An out-of-sync replica becomes leader. Records that were already consumed are
// lost, and new records reuse their offsets.
func TestRealUncleanElectionReportsDataLoss(t *testing.T) {
	checkGoroutineLeaks(t)
	cluster := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Control: true, Private: true})
	topic := cluster.Topic(t, kafkatest.TopicConfig{Replication: 2, Config: map[string]string{
		"min.insync.replicas": "1", "unclean.leader.election.enable": "true",
	}})
	write := func(name string, n int) int64 {
		return cluster.Produce(t, topic, 0, kafkatest.Values(namedValues(name, n)...))
	}
	leader := cluster.WaitLeader(t, topic, 0, kafkatest.AnyLeader)
	stale := otherReplica(cluster.Partition(t, topic, 0).Replicas, leader)
	cluster.WaitISR(t, topic, 0, leader, stale)
	require.Zero(t, write("kept", 10))

	var hook resetHook
	c := newConsumer(t, cluster, consumeFrom(topic, 0, exactly(0)), rcconsumer.WithHooks(&hook), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
	kgoClient := cluster.Client(t, consumeFrom(topic, 0, exactly(0)), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.MetadataMinAge(50*time.Millisecond))
	readNamed(t, c, "kept", 0, 10)
	readNamed(t, kgoClient, "kept", 0, 10)

	node := func(id int32) *localkafka.Node { return cluster.Local().Node(int(id) - 1) }
	require.NoError(t, node(stale).Kill())
	cluster.WaitISR(t, topic, 0, leader)
	require.EqualValues(t, 10, write("gone", 10))
	last := readNamed(t, c, "gone", 10, 10)
	readNamed(t, kgoClient, "gone", 10, 10)

	require.NoError(t, node(leader).Kill())
	require.NoError(t, node(stale).Start(t.Context()))
	cluster.WaitLeader(t, topic, 0, stale)
	require.EqualValues(t, 10, write("new", 15), "the new leader must lack offsets 10-19")

	lost := readAfterDataLoss(t, c, "new", 10, 15)
	require.Equal(t, &kgo.ErrDataLoss{
		Topic: topic, ConsumedTo: 20, ConsumedToEpoch: last.LeaderEpoch, ResetTo: 10, ResetToEpoch: lost.ResetToEpoch,
	}, lost)
	require.LessOrEqual(t, lost.ResetToEpoch, last.LeaderEpoch)
	require.Equal(t, lost, readAfterDataLoss(t, kgoClient, "new", 10, 15))
	require.Equal(t, [][2]int64{{20, 10}}, hook.all())

	// A consumer that starts at a lost offset with its leader epoch also detects
	// the loss.
	late := newConsumer(t, cluster, consumeFrom(topic, 0, exactly(20).WithEpoch(last.LeaderEpoch)))
	require.Equal(t, lost, readAfterDataLoss(t, late, "new", 10, 15))

	// The old leader rejoins and truncates its divergent records.
	require.NoError(t, node(leader).Start(t.Context()))
	cluster.WaitISR(t, topic, 0, leader, stale)
	require.EqualValues(t, 25, write("more", 5))
	readNamed(t, c, "more", 25, 5)
}

func otherReplica(replicas []int32, leader int32) int32 {
	for _, id := range replicas {
		if id != leader {
			return id
		}
	}
	return leader
}

// namedValues returns n values, each consisting of name and an index.
func namedValues(name string, n int) []string {
	values := make([]string, n)
	for i := range values {
		values[i] = fmt.Sprint(name, i)
	}
	return values
}

// readNamed requires namedValues(name, n) starting at offset first, and returns
// the last record.
func readNamed(t *testing.T, c poller, name string, first int64, n int) *kgo.Record {
	t.Helper()
	last, lost := readAll(t, c, name, first, n)
	require.Nil(t, lost)
	return last
}

// readAfterDataLoss is like readNamed, but requires and returns an ErrDataLoss
// that arrives no later than the first record.
func readAfterDataLoss(t *testing.T, c poller, name string, first int64, n int) *kgo.ErrDataLoss {
	t.Helper()
	_, lost := readAll(t, c, name, first, n)
	require.NotNil(t, lost)
	return lost
}

func readAll(t *testing.T, c poller, name string, first int64, n int) (last *kgo.Record, lost *kgo.ErrDataLoss) {
	t.Helper()
	var got []string
	for deadline := time.Now().Add(kafkatest.Limit); len(got) < n; {
		require.True(t, time.Now().Before(deadline), "%d of %d %s", len(got), n, name)
		fetches := c.PollFetches(oneSecondContext(t))
		for _, e := range fetches.Errors() {
			if e.Partition >= 0 { // -1 is the poll timeout
				require.Empty(t, got)
				require.Nil(t, lost, "data loss was reported twice")
				require.ErrorAs(t, e.Err, &lost)
			}
		}
		for _, last = range fetches.Records() {
			require.Equal(t, first+int64(len(got)), last.Offset)
			got = append(got, string(last.Value))
		}
	}
	require.Equal(t, namedValues(name, n), got)
	return last, lost
}
