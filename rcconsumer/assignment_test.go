package rcconsumer_test

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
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

func TestAtCommittedWithoutGroupFails(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start()
		c.AddConsumePartitions(partition0At(kgo.NewOffset().AtCommitted()))
		got := drain(c)
		require.Len(t, got, 1)
		require.Contains(t, got[0], "no prior committed offset")
	})
}

// addAt returns a function that assigns partition 0 of [topic] at offset.
func addAt(offset int64) func(directClient) {
	return func(c directClient) { c.AddConsumePartitions(partition0At(exactly(offset))) }
}

func TestRemovePartitionDiscardsInFlightResponse(t *testing.T) {
	tests := []struct {
		name string
		do   []func(directClient)
		want []int64
	}{
		{"removed", []func(directClient){remove}, nil},
		{"purged", []func(directClient){purge}, nil},
		{"removed and added", []func(directClient){remove, addAt(5)}, offsetRange(5, 9)},
		{"purged and added", []func(directClient){purge, addAt(7)}, offsetRange(7, 9)},
		{"added twice", []func(directClient){remove, addAt(5), remove, addAt(3)}, offsetRange(3, 9)},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0)
				stub.hw = 10
				c := env.consumer(startAt(0))
				eventually(t, "a fetch in flight", func() bool { return env.fetchCount() == 1 })
				for _, do := range test.do {
					do(c)
				}
				env.update(func() { stub.log, stub.lso = singleRecordBatches(0, 9), 10 })
				if test.want == nil {
					time.Sleep(time.Second) // let the response arrive
					env.requireUnassigned(t, c)
					return
				}
				require.Equal(t, test.want, readOffsets(t, c, len(test.want)))
				requireEmptyPoll(t, c, 5*time.Second)
			})
		})
	}
}

func TestRemovePartitionDiscardsBufferedData(t *testing.T) {
	tests := map[string]batchtest.Entry{
		"records": batchtest.Data(5, 9),
		"error":   batchtest.Data(5, 9).Flip(70),
	}
	for name, last := range tests {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, batchtest.Data(0, 4), last)
				c := env.consumer(startAt(0))
				eventually(t, "the fetch", func() bool { return position(c).LastStableOffset == 10 })
				require.Equal(t, offsetRange(0, 1), offsets(c.PollRecords(t.Context(), 2)), "the first batch is partly consumed")
				remove(c)
				require.Empty(t, c.PollFetches(noWait))
				env.requireUnassigned(t, c)
				env.update(func() { stub.log = batchtest.Log{batchtest.Data(0, 9)} })
				c.AddConsumePartitions(partition0At(exactly(1)))
				require.Equal(t, offsetRange(1, 9), readOffsets(t, c, 9))
				require.Equal(t, int64(9), c.Stats()[topic][0].DeliveredRecords, "statistics must restart at zero")
			})
		})
	}
}

func TestRemovePartitionKeepsFetchingOthers(t *testing.T) {
	withEnv(t, 2, 4, func(t *testing.T, env *testEnv) {
		for p := range int32(4) {
			env.stub(p, batchtest.Data(0, 9))
		}
		c := env.consumer(firstPartitions(4), kgo.FetchMaxWait(time.Second))
		require.Len(t, read(t, c, 40), 40)
		c.RemoveConsumePartitions(map[string][]int32{topic: {0, 2}}) // all partitions of broker 0
		time.Sleep(5 * time.Second)
		before := env.fetchCount()
		time.Sleep(10 * time.Second)
		env.locked(func() {
			require.Greater(t, len(env.fetches), before)
			for _, f := range env.fetches[before:] {
				require.Equal(t, int32(1), f.node)
			}
		})
		_, ok := c.Position(topic, 0)
		require.False(t, ok)
		require.Len(t, c.Positions()[topic], 2)
	})
}

// The twmb/franz-go README recommends purging and re-adding a recreated topic.
func TestPurgeAndAddConsumesRecreatedTopic(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		c := start(kgo.ConsumeTopics("other"))
		require.Len(t, drain(c), 8)
		require.NoError(t, env.DeleteTopic("other"))
		c.PurgeTopicsFromClient("other")
		require.NoError(t, env.CreateTopic("other", 1, nil))
		env.produceLabelled("other", 0, 0, 2)
		c.AddConsumeTopics("other")
		require.Equal(t, []string{"other/0/0", "other/0/1"}, drain(c))
	})
}

// A hook that seeks or removes its partition must not cause a deadlock or the
// delivery of discarded records.
func TestHooksCanChangeAssignment(t *testing.T) {
	changes := map[string]func(*rcconsumer.Consumer){
		"seek":   func(c *rcconsumer.Consumer) { seek(c, 2) },
		"pause":  func(c *rcconsumer.Consumer) { c.PauseFetchTopics(topic); c.ResumeFetchTopics(topic) },
		"remove": func(c *rcconsumer.Consumer) { remove(c); addAt(2)(c) },
		"purge":  func(c *rcconsumer.Consumer) { purge(c); addAt(2)(c) },
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.stub(0, batchtest.Data(0, 4).Txn(1), batchtest.Abort(5, 1), batchtest.Data(6, 9)).aborted = batchtest.Aborted(1, 0)
				hook := &mutatingHook{change: change}
				c := env.consumer(kgo.WithHooks(hook))
				hook.consumer.Store(c)
				c.AddConsumePartitions(partition0At(exactly(0)))
				require.Equal(t, offsetRange(6, 9), readOffsets(t, c, 4))
				requireEmptyPoll(t, c, 5*time.Second)
				require.Equal(t, int32(3), hook.changed.Load())
			})
		})
	}
}

// mutatingHook calls change on the first call of each hook method.
type mutatingHook struct {
	consumer atomic.Pointer[rcconsumer.Consumer]
	change   func(*rcconsumer.Consumer)
	changed  atomic.Int32
	once     [3]sync.Once
}

func (m *mutatingHook) mutate(i int) {
	m.once[i].Do(func() {
		m.changed.Add(1)
		m.change(m.consumer.Load())
	})
}

func (m *mutatingHook) OnAbortedBatch(string, int32, rcconsumer.BatchInfo) { m.mutate(0) }
func (m *mutatingHook) OnFetchRecordBuffered(*kgo.Record)                  { m.mutate(1) }
func (m *mutatingHook) OnFetchBatchRead(kgo.BrokerMetadata, string, int32, kgo.FetchBatchMetrics) {
	m.mutate(2)
}

// kgo sorts and filters its arguments in place, but callers may reuse them.
func TestArgumentsAreNotModified(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		c := env.consumer()
		topics := []string{"z", "t", "a"}
		c.AddConsumeTopics(topics...)
		c.PurgeTopicsFromConsuming(topics...)
		c.PurgeTopicsFromClient(topics...)
		require.Equal(t, []string{"z", "t", "a"}, topics)
		starts := map[string]map[int32]kgo.Offset{topic: {}}
		c.AddConsumePartitions(starts)
		require.Len(t, starts, 1)
		lists := map[string][]int32{topic: {}}
		c.RemoveConsumePartitions(lists)
		require.Len(t, lists, 1)
	})
}

func TestRemovePartitionDiscardsPendingError(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			return env.metadataResponse(req, env.topicID, [2]int32{-1, 0}, [2]int32{-1, 0})
		})
		var errHook errorHook
		c := env.consumer(firstPartitions(2), kgo.KeepRetryableFetchErrors(), rcconsumer.WithHooks(&errHook))
		eventually(t, "both errors", func() bool { return errHook.count() == 2 })
		time.Sleep(time.Second)
		remove(c)
		e := pollError(t, c)
		require.Equal(t, int32(1), e.Partition)
		require.ErrorIs(t, e.Err, kerr.LeaderNotAvailable)
		requireEmptyPoll(t, c, time.Minute)
	})
}

func TestInvalidTopicNamesAreSkipped(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{"direct": nil, "group": {kgo.ConsumerGroup("g")}} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, "a")
				c := env.consumer(opts...)
				for _, invalid := range []string{"", strings.Repeat("t", 250), strings.Repeat("t", 40_000)} {
					c.AddConsumeTopics(invalid)
					c.AddConsumePartitions(map[string]map[int32]kgo.Offset{invalid: {0: kgo.NewOffset()}})
				}
				c.AddConsumeTopics(topic)
				require.Len(t, poll(c, time.Minute).Records(), 1)
				require.Equal(t, []string{topic}, c.GetConsumeTopics())
				require.Empty(t, c.Health().Reasons)
			})
		})
	}
}
