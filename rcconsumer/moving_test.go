package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

func TestAddToEmptyAssignment(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.MetadataMaxAge(time.Hour))
		require.Empty(t, c.GetConsumeTopics())
		require.NotNil(t, c.GetConsumeTopics())
		require.Empty(t, drain(c))
		c.AddConsumePartitions(partition0At(exactly(1)))
		require.Equal(t, labels(topic, 0, 1), drain(c))
		c.AddConsumeTopics("other")
		require.Equal(t, sorted(labels("other", 0, 0), labels("other", 1, 0)), drain(c))
		require.ElementsMatch(t, []string{topic, "other"}, c.GetConsumeTopics())
	})
}

func TestEmptyAssignmentChangesAreNoOps(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumeTopics(topic))
		require.Len(t, drain(c), 12)
		c.AddConsumeTopics()
		c.AddConsumePartitions(nil)
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: {}, "other": nil})
		c.RemoveConsumePartitions(nil)
		c.RemoveConsumePartitions(map[string][]int32{topic: {}, "other": nil})
		c.RemoveConsumePartitions(map[string][]int32{"unknown": {1}})
		c.PurgeTopicsFromConsuming()
		c.PurgeTopicsFromClient("unknown", "other")
		require.Equal(t, []string{topic}, c.GetConsumeTopics())
		env.produceLabelled(topic, 2, 4, 5)
		require.Equal(t, []string{"t/2/4"}, drain(c))
	})
}

func TestAddingAssignedPartitionIsNoOp(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumePartitions(partition0At(exactly(2))))
		require.Equal(t, labels(topic, 0, 2), drain(c))
		c.AddConsumePartitions(partition0At(exactly(0)))
		c.AddConsumeTopics(topic) // does not add the topic's other partitions
		require.Empty(t, drain(c))
		require.Equal(t, []string{topic}, c.GetConsumeTopics())
	})
}

func TestReAddedPartitionStartsAtGivenOffset(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: exactly(0), 1: exactly(3)}}))
		require.Equal(t, sorted(labels(topic, 0, 0), labels(topic, 1, 3)), drain(c))
		c.RemoveConsumePartitions(map[string][]int32{topic: {0, 1, 7}})
		env.produceLabelled(topic, 0, 4, 6)
		require.Empty(t, drain(c))
		require.Equal(t, []string{topic}, c.GetConsumeTopics(), "the topic must remain listed")
		c.AddConsumePartitions(partition0At(exactly(5)))
		require.Equal(t, []string{"t/0/5"}, drain(c))
		c.RemoveConsumePartitions(map[string][]int32{topic: {0}})
		c.AddConsumePartitions(partition0At(exactly(4)))
		require.Equal(t, []string{"t/0/4", "t/0/5"}, drain(c))
		c.RemoveConsumePartitions(map[string][]int32{topic: {0}})
		c.AddConsumeTopics(topic) // subscribes to the whole topic
		require.Len(t, drain(c), 14)
	})
}

// The topic's other partitions are still consumed, but new partitions are not
// added.
func TestRemovedPartitionIsNotRediscovered(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumeTopics(topic))
		require.Len(t, drain(c), 12)
		c.RemoveConsumePartitions(map[string][]int32{topic: {1}})
		require.Empty(t, drain(c))
		env.addPartitions(topic, 4)
		for p := range int32(4) {
			env.produceLabelled(topic, p, 4, 5)
		}
		require.Equal(t, []string{"t/0/4", "t/2/4"}, drain(c))
		c.AddConsumeTopics(topic) // restores the whole-topic subscription
		require.Equal(t, sorted(labels(topic, 1, 0), []string{"t/1/4", "t/3/4"}), drain(c))
	})
}

// This holds even if the removed partition does not exist.
func TestRemovePartitionStopsPartitionDiscovery(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumeTopics(topic))
		require.Len(t, drain(c), 12)
		c.RemoveConsumePartitions(map[string][]int32{topic: {9}})
		env.addPartitions(topic, 4)
		env.produceLabelled(topic, 3, 0, 1)
		env.produceLabelled(topic, 0, 4, 5)
		require.Equal(t, []string{"t/0/4"}, drain(c))
	})
}

func TestAddPartitionStopsPartitionDiscovery(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumeTopics(topic))
		require.Len(t, drain(c), 12)
		c.AddConsumePartitions(partition0At(exactly(0)))
		env.addPartitions(topic, 4)
		env.produceLabelled(topic, 3, 0, 1)
		env.produceLabelled(topic, 2, 4, 5)
		require.Equal(t, []string{"t/2/4"}, drain(c))
		c.PurgeTopicsFromConsuming(topic)
		c.AddConsumeTopics(topic)
		require.Len(t, drain(c), 14)
	})
}

func TestReAddedTopicUsesConsumeStartOffset(t *testing.T) {
	for name, purge := range map[string]func(directClient, ...string){
		"consuming": directClient.PurgeTopicsFromConsuming, "client": directClient.PurgeTopicsFromClient,
	} {
		t.Run(name, func(t *testing.T) {
			forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
				c := start(kgo.ConsumeTopics(topic, "other"), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart().Relative(2)))
				require.Len(t, drain(c), 10)
				topics := []string{topic, "gone"}
				purge(c, topics...)
				require.Equal(t, []string{"other"}, c.GetConsumeTopics())
				env.produceLabelled(topic, 0, 4, 5)
				env.produceLabelled("other", 0, 4, 5)
				require.Equal(t, []string{"other/0/4"}, drain(c))
				c.AddConsumeTopics(topic)
				want := sorted(labels(topic, 0, 2), []string{"t/0/4"}, labels(topic, 1, 2), labels(topic, 2, 2))
				require.Equal(t, want, drain(c))
			})
		})
	}
}

func TestPurgedRegexTopicIsRediscovered(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumeRegex(), kgo.ConsumeTopics("^t$"))
		require.Len(t, drain(c), 12)
		c.AddConsumeTopics("other")
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{"other": {0: exactly(0)}})
		c.RemoveConsumePartitions(map[string][]int32{topic: {0, 1, 2}})
		require.Empty(t, drain(c))
		require.Equal(t, []string{topic}, c.GetConsumeTopics())
		env.produceLabelled(topic, 1, 4, 5)
		require.Equal(t, []string{"t/1/4"}, drain(c))
		c.PurgeTopicsFromConsuming(topic)
		require.Len(t, drain(c), 13, "the topic still exists and matches the regex")
	})
}

func TestPauseSurvivesRemoval(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumePartitions(partition0At(exactly(0))))
		require.Len(t, drain(c), 4)
		c.PauseFetchPartitions(map[string][]int32{topic: {0}})
		c.RemoveConsumePartitions(map[string][]int32{topic: {0}})
		c.AddConsumePartitions(partition0At(exactly(1)))
		require.Empty(t, drain(c))
		c.ResumeFetchPartitions(map[string][]int32{topic: {0}})
		require.Equal(t, labels(topic, 0, 1), drain(c))
	})
}

func TestAddedTopicsAndPartitionsAreConsumedOnceCreated(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start()
		c.AddConsumeTopics("later")
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: {3: exactly(0)}, "pinned": {1: exactly(1)}})
		require.Empty(t, drain(c))
		require.ElementsMatch(t, []string{"later", "pinned", topic}, c.GetConsumeTopics())
		for _, name := range []string{"later", "pinned"} {
			require.NoError(t, env.CreateTopic(name, 2, nil))
			env.produceLabelled(name, 0, 0, 2)
			env.produceLabelled(name, 1, 0, 2)
		}
		require.Equal(t, []string{"later/0/0", "later/0/1", "later/1/0", "later/1/1", "pinned/1/1"}, drain(c))
		env.addPartitions(topic, 4)
		env.addPartitions("later", 3)
		env.produceLabelled(topic, 3, 0, 1)
		env.produceLabelled("later", 2, 0, 1)
		require.Equal(t, []string{"later/2/0", "t/3/0"}, drain(c))
	})
}

func TestRemovalBeforeCreationIsHonoured(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumePartitions(partition0At(exactly(0))))
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: {3: exactly(0)}})
		c.AddConsumeTopics("later")
		require.Len(t, drain(c), 4)
		c.RemoveConsumePartitions(map[string][]int32{topic: {3}})
		c.PurgeTopicsFromConsuming("later")
		env.addPartitions(topic, 4)
		env.produceLabelled(topic, 3, 0, 1)
		require.NoError(t, env.CreateTopic("later", 1, nil))
		env.produceLabelled("later", 0, 0, 1)
		require.Empty(t, drain(c))
	})
}

func TestCallsAfterCloseHaveNoEffect(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumeTopics(topic))
		require.Len(t, drain(c), 12)
		c.Close()
		before := env.fetchCount()
		c.AddConsumeTopics("other")
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{"other": {0: exactly(0)}})
		c.RemoveConsumePartitions(map[string][]int32{topic: {0}})
		c.PurgeTopicsFromConsuming(topic)
		c.PurgeTopicsFromClient(topic)
		c.UpdateFetchMaxBytes(1, 1)
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {1: {Offset: 0, Epoch: -1}}})
		topics := c.GetConsumeTopics()
		if _, ours := c.(*rcconsumer.Consumer); ours { // kgo still updates its topic list after Close
			require.Equal(t, []string{topic}, topics)
		}
		require.Zero(t, c.BufferedFetchBytes())
		require.Zero(t, c.BufferedFetchRecords())
		time.Sleep(time.Minute)
		require.Equal(t, before, env.fetchCount())
		require.True(t, c.PollFetches(t.Context()).IsClientClosed())
	})
}

func TestUpdateFetchMaxBytes(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumePartitions(partition0At(exactly(4))), kgo.FetchMaxBytes(5000), kgo.FetchMaxPartitionBytes(4000), kgo.DisableFetchSessions())
		sizes := func() [2]int32 {
			env.mu.Lock()
			defer env.mu.Unlock()
			if len(env.fetches) == 0 || len(env.fetches[len(env.fetches)-1].req.Topics) == 0 {
				return [2]int32{}
			}
			req := env.fetches[len(env.fetches)-1].req
			return [2]int32{req.MaxBytes, req.Topics[0].Partitions[0].PartitionMaxBytes}
		}
		eventually(t, "the configured sizes", func() bool { return sizes() == [2]int32{5000, 4000} })
		c.UpdateFetchMaxBytes(700, 600)
		env.produceLabelled(topic, 0, 4, 6)
		require.Equal(t, []string{"t/0/4", "t/0/5"}, drain(c))
		eventually(t, "the new sizes", func() bool { return sizes() == [2]int32{700, 600} })
	})
}

func TestBufferedFetchRecordsAndBytes(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumeTopics(topic))
		// kgo buffers one response and fetches no more until it is polled.
		eventually(t, "some records", func() bool { return c.BufferedFetchRecords() > 0 && c.BufferedFetchBytes() > 0 })
		c.RemoveConsumePartitions(map[string][]int32{topic: {1}})
		eventually(t, "the removed partition's records to be dropped", func() bool { n := c.BufferedFetchRecords(); return n == 0 || n == 4 || n == 8 })
		require.Len(t, drain(c), 8)
		require.Zero(t, c.BufferedFetchRecords())
		require.Zero(t, c.BufferedFetchBytes())
	})
}

func TestAtCommittedWithoutGroupFails(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start()
		c.AddConsumePartitions(partition0At(kgo.NewOffset().AtCommitted()))
		got := drain(c)
		require.Len(t, got, 1)
		require.Contains(t, got[0], "no prior committed offset")
	})
}
