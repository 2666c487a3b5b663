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
	ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
		c := start(kgo.MetadataMaxAge(time.Hour))
		require.Empty(t, c.GetConsumeTopics())
		require.NotNil(t, c.GetConsumeTopics())
		require.Empty(t, Drain(c))
		c.AddConsumePartitions(Partition0At(Exactly(1)))
		require.Equal(t, Labels(Topic, 0, 1), Drain(c))
		c.AddConsumeTopics("other")
		require.Equal(t, Sorted(Labels("other", 0, 0), Labels("other", 1, 0)), Drain(c))
		require.ElementsMatch(t, []string{Topic, "other"}, c.GetConsumeTopics())
	})
}

func TestEmptyAssignmentChangesAreNoOps(t *testing.T) {
	ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
		c := start(kgo.ConsumeTopics(Topic))
		require.Len(t, Drain(c), 12)
		c.AddConsumeTopics()
		c.AddConsumePartitions(nil)
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{Topic: {}, "other": nil})
		c.RemoveConsumePartitions(nil)
		c.RemoveConsumePartitions(map[string][]int32{Topic: {}, "other": nil})
		c.RemoveConsumePartitions(map[string][]int32{"unknown": {1}})
		c.PurgeTopicsFromConsuming()
		c.PurgeTopicsFromClient("unknown", "other")
		require.Equal(t, []string{Topic}, c.GetConsumeTopics())
		env.ProduceLabelled(Topic, 2, 4, 5)
		require.Equal(t, []string{"t/2/4"}, Drain(c))
	})
}

func TestAddingAssignedPartitionIsNoOp(t *testing.T) {
	ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
		c := start(kgo.ConsumePartitions(Partition0At(Exactly(2))))
		require.Equal(t, Labels(Topic, 0, 2), Drain(c))
		c.AddConsumePartitions(Partition0At(Exactly(0)))
		c.AddConsumeTopics(Topic) // does not add the topic's other partitions
		require.Empty(t, Drain(c))
		require.Equal(t, []string{Topic}, c.GetConsumeTopics())
	})
}

func TestReAddedPartitionStartsAtGivenOffset(t *testing.T) {
	ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
		c := start(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{Topic: {0: Exactly(0), 1: Exactly(3)}}))
		require.Equal(t, Sorted(Labels(Topic, 0, 0), Labels(Topic, 1, 3)), Drain(c))
		c.RemoveConsumePartitions(map[string][]int32{Topic: {0, 1, 7}})
		env.ProduceLabelled(Topic, 0, 4, 6)
		require.Empty(t, Drain(c))
		require.Equal(t, []string{Topic}, c.GetConsumeTopics(), "the topic must remain listed")
		c.AddConsumePartitions(Partition0At(Exactly(5)))
		require.Equal(t, []string{"t/0/5"}, Drain(c))
		c.RemoveConsumePartitions(map[string][]int32{Topic: {0}})
		c.AddConsumePartitions(Partition0At(Exactly(4)))
		require.Equal(t, []string{"t/0/4", "t/0/5"}, Drain(c))
		c.RemoveConsumePartitions(map[string][]int32{Topic: {0}})
		c.AddConsumeTopics(Topic) // subscribes to the whole topic
		require.Len(t, Drain(c), 14)
	})
}

// The topic's other partitions are still consumed, but new partitions are not
// added.
func TestRemovedPartitionIsNotRediscovered(t *testing.T) {
	ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
		c := start(kgo.ConsumeTopics(Topic))
		require.Len(t, Drain(c), 12)
		c.RemoveConsumePartitions(map[string][]int32{Topic: {1}})
		require.Empty(t, Drain(c))
		env.AddPartitions(Topic, 4)
		for p := range int32(4) {
			env.ProduceLabelled(Topic, p, 4, 5)
		}
		require.Equal(t, []string{"t/0/4", "t/2/4"}, Drain(c))
		c.AddConsumeTopics(Topic) // restores the whole-topic subscription
		require.Equal(t, Sorted(Labels(Topic, 1, 0), []string{"t/1/4", "t/3/4"}), Drain(c))
	})
}

// This holds even if the removed partition does not exist.
func TestRemovePartitionStopsPartitionDiscovery(t *testing.T) {
	ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
		c := start(kgo.ConsumeTopics(Topic))
		require.Len(t, Drain(c), 12)
		c.RemoveConsumePartitions(map[string][]int32{Topic: {9}})
		env.AddPartitions(Topic, 4)
		env.ProduceLabelled(Topic, 3, 0, 1)
		env.ProduceLabelled(Topic, 0, 4, 5)
		require.Equal(t, []string{"t/0/4"}, Drain(c))
	})
}

func TestAddPartitionStopsPartitionDiscovery(t *testing.T) {
	ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
		c := start(kgo.ConsumeTopics(Topic))
		require.Len(t, Drain(c), 12)
		c.AddConsumePartitions(Partition0At(Exactly(0)))
		env.AddPartitions(Topic, 4)
		env.ProduceLabelled(Topic, 3, 0, 1)
		env.ProduceLabelled(Topic, 2, 4, 5)
		require.Equal(t, []string{"t/2/4"}, Drain(c))
		c.PurgeTopicsFromConsuming(Topic)
		c.AddConsumeTopics(Topic)
		require.Len(t, Drain(c), 14)
	})
}

func TestReAddedTopicUsesConsumeStartOffset(t *testing.T) {
	for name, purge := range map[string]func(DirectClient, ...string){
		"consuming": DirectClient.PurgeTopicsFromConsuming, "client": DirectClient.PurgeTopicsFromClient,
	} {
		t.Run(name, func(t *testing.T) {
			ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
				c := start(kgo.ConsumeTopics(Topic, "other"), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart().Relative(2)))
				require.Len(t, Drain(c), 10)
				topics := []string{Topic, "gone"}
				purge(c, topics...)
				require.Equal(t, []string{"other"}, c.GetConsumeTopics())
				env.ProduceLabelled(Topic, 0, 4, 5)
				env.ProduceLabelled("other", 0, 4, 5)
				require.Equal(t, []string{"other/0/4"}, Drain(c))
				c.AddConsumeTopics(Topic)
				want := Sorted(Labels(Topic, 0, 2), []string{"t/0/4"}, Labels(Topic, 1, 2), Labels(Topic, 2, 2))
				require.Equal(t, want, Drain(c))
			})
		})
	}
}

func TestPurgedRegexTopicIsRediscovered(t *testing.T) {
	ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
		c := start(kgo.ConsumeRegex(), kgo.ConsumeTopics("^t$"))
		require.Len(t, Drain(c), 12)
		c.AddConsumeTopics("other")
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{"other": {0: Exactly(0)}})
		c.RemoveConsumePartitions(map[string][]int32{Topic: {0, 1, 2}})
		require.Empty(t, Drain(c))
		require.Equal(t, []string{Topic}, c.GetConsumeTopics())
		env.ProduceLabelled(Topic, 1, 4, 5)
		require.Equal(t, []string{"t/1/4"}, Drain(c))
		c.PurgeTopicsFromConsuming(Topic)
		require.Len(t, Drain(c), 13, "the topic still exists and matches the regex")
	})
}

func TestPauseSurvivesRemoval(t *testing.T) {
	ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
		c := start(kgo.ConsumePartitions(Partition0At(Exactly(0))))
		require.Len(t, Drain(c), 4)
		c.PauseFetchPartitions(map[string][]int32{Topic: {0}})
		c.RemoveConsumePartitions(map[string][]int32{Topic: {0}})
		c.AddConsumePartitions(Partition0At(Exactly(1)))
		require.Empty(t, Drain(c))
		c.ResumeFetchPartitions(map[string][]int32{Topic: {0}})
		require.Equal(t, Labels(Topic, 0, 1), Drain(c))
	})
}

func TestAddedTopicsAndPartitionsAreConsumedOnceCreated(t *testing.T) {
	ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
		c := start()
		c.AddConsumeTopics("later")
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{Topic: {3: Exactly(0)}, "pinned": {1: Exactly(1)}})
		require.Empty(t, Drain(c))
		require.ElementsMatch(t, []string{"later", "pinned", Topic}, c.GetConsumeTopics())
		for _, name := range []string{"later", "pinned"} {
			require.NoError(t, env.CreateTopic(name, 2, nil))
			env.ProduceLabelled(name, 0, 0, 2)
			env.ProduceLabelled(name, 1, 0, 2)
		}
		require.Equal(t, []string{"later/0/0", "later/0/1", "later/1/0", "later/1/1", "pinned/1/1"}, Drain(c))
		env.AddPartitions(Topic, 4)
		env.AddPartitions("later", 3)
		env.ProduceLabelled(Topic, 3, 0, 1)
		env.ProduceLabelled("later", 2, 0, 1)
		require.Equal(t, []string{"later/2/0", "t/3/0"}, Drain(c))
	})
}

func TestRemovalBeforeCreationIsHonoured(t *testing.T) {
	ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
		c := start(kgo.ConsumePartitions(Partition0At(Exactly(0))))
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{Topic: {3: Exactly(0)}})
		c.AddConsumeTopics("later")
		require.Len(t, Drain(c), 4)
		c.RemoveConsumePartitions(map[string][]int32{Topic: {3}})
		c.PurgeTopicsFromConsuming("later")
		env.AddPartitions(Topic, 4)
		env.ProduceLabelled(Topic, 3, 0, 1)
		require.NoError(t, env.CreateTopic("later", 1, nil))
		env.ProduceLabelled("later", 0, 0, 1)
		require.Empty(t, Drain(c))
	})
}

func TestCallsAfterCloseHaveNoEffect(t *testing.T) {
	ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
		c := start(kgo.ConsumeTopics(Topic))
		require.Len(t, Drain(c), 12)
		c.Close()
		before := env.FetchCount()
		c.AddConsumeTopics("other")
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{"other": {0: Exactly(0)}})
		c.RemoveConsumePartitions(map[string][]int32{Topic: {0}})
		c.PurgeTopicsFromConsuming(Topic)
		c.PurgeTopicsFromClient(Topic)
		c.UpdateFetchMaxBytes(1, 1)
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{Topic: {1: {Offset: 0, Epoch: -1}}})
		topics := c.GetConsumeTopics()
		if _, ours := c.(*rcconsumer.Consumer); ours { // kgo still updates its topic list after Close
			require.Equal(t, []string{Topic}, topics)
		}
		require.Zero(t, c.BufferedFetchBytes())
		require.Zero(t, c.BufferedFetchRecords())
		time.Sleep(time.Minute)
		require.Equal(t, before, env.FetchCount())
		require.True(t, c.PollFetches(t.Context()).IsClientClosed())
	})
}

func TestAtCommittedWithoutGroupFails(t *testing.T) {
	ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
		c := start()
		c.AddConsumePartitions(Partition0At(kgo.NewOffset().AtCommitted()))
		got := Drain(c)
		require.Len(t, got, 1)
		require.Contains(t, got[0], "no prior committed offset")
	})
}

// addAt returns a function that assigns partition 0 of [Topic] at offset.
func addAt(offset int64) func(DirectClient) {
	return func(c DirectClient) { c.AddConsumePartitions(Partition0At(Exactly(offset))) }
}

func TestRemovePartitionDiscardsInFlightResponse(t *testing.T) {
	tests := []struct {
		name string
		do   []func(DirectClient)
		want []int64
	}{
		{"removed", []func(DirectClient){Remove}, nil},
		{"purged", []func(DirectClient){Purge}, nil},
		{"removed and added", []func(DirectClient){Remove, addAt(5)}, OffsetRange(5, 9)},
		{"purged and added", []func(DirectClient){Purge, addAt(7)}, OffsetRange(7, 9)},
		{"added twice", []func(DirectClient){Remove, addAt(5), Remove, addAt(3)}, OffsetRange(3, 9)},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
				stub := env.Stub(0)
				stub.HW = 10
				c := env.Consumer(StartAt(0))
				Eventually(t, "a fetch in flight", func() bool { return env.FetchCount() == 1 })
				for _, do := range test.do {
					do(c)
				}
				env.Update(func() { stub.Log, stub.LSO = SingleRecordBatches(0, 9), 10 })
				if test.want == nil {
					time.Sleep(time.Second) // let the response arrive
					env.RequireUnassigned(t, c)
					return
				}
				require.Equal(t, test.want, ReadOffsets(t, c, len(test.want)))
				RequireEmptyPoll(t, c, 5*time.Second)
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
			WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
				stub := env.Stub(0, batchtest.Data(0, 4), last)
				c := env.Consumer(StartAt(0))
				Eventually(t, "the fetch", func() bool { return Position(c).LastStableOffset == 10 })
				require.Equal(t, OffsetRange(0, 1), Offsets(c.PollRecords(t.Context(), 2)), "the first batch is partly consumed")
				Remove(c)
				require.Empty(t, c.PollFetches(NoWait))
				env.RequireUnassigned(t, c)
				env.Update(func() { stub.Log = batchtest.Log{batchtest.Data(0, 9)} })
				c.AddConsumePartitions(Partition0At(Exactly(1)))
				require.Equal(t, OffsetRange(1, 9), ReadOffsets(t, c, 9))
				require.Equal(t, int64(9), c.Stats()[Topic][0].DeliveredRecords, "statistics must restart at zero")
			})
		})
	}
}

func TestRemovePartitionKeepsFetchingOthers(t *testing.T) {
	WithEnv(t, 2, 4, func(t *testing.T, env *Env) {
		for p := range int32(4) {
			env.Stub(p, batchtest.Data(0, 9))
		}
		c := env.Consumer(FirstPartitions(4), kgo.FetchMaxWait(time.Second))
		require.Len(t, Read(t, c, 40), 40)
		c.RemoveConsumePartitions(map[string][]int32{Topic: {0, 2}}) // all partitions of broker 0
		time.Sleep(5 * time.Second)
		before := env.FetchCount()
		time.Sleep(10 * time.Second)
		env.Locked(func() {
			require.Greater(t, len(env.Fetches), before)
			for _, f := range env.Fetches[before:] {
				require.Equal(t, int32(1), f.Node)
			}
		})
		_, ok := c.Position(Topic, 0)
		require.False(t, ok)
		require.Len(t, c.Positions()[Topic], 2)
	})
}

// The twmb/franz-go README recommends purging and re-adding a recreated topic.
func TestPurgeAndAddConsumesRecreatedTopic(t *testing.T) {
	ForBothClients(t, func(t *testing.T, env *Env, start func(...kgo.Opt) DirectClient) {
		c := start(kgo.ConsumeTopics("other"))
		require.Len(t, Drain(c), 8)
		require.NoError(t, env.DeleteTopic("other"))
		c.PurgeTopicsFromClient("other")
		require.NoError(t, env.CreateTopic("other", 1, nil))
		env.ProduceLabelled("other", 0, 0, 2)
		c.AddConsumeTopics("other")
		require.Equal(t, []string{"other/0/0", "other/0/1"}, Drain(c))
	})
}

// A hook that seeks or removes its partition must not cause a deadlock or the
// delivery of discarded records.
func TestHooksCanChangeAssignment(t *testing.T) {
	changes := map[string]func(*rcconsumer.Consumer){
		"seek":   func(c *rcconsumer.Consumer) { Seek(c, 2) },
		"pause":  func(c *rcconsumer.Consumer) { c.PauseFetchTopics(Topic); c.ResumeFetchTopics(Topic) },
		"remove": func(c *rcconsumer.Consumer) { Remove(c); addAt(2)(c) },
		"purge":  func(c *rcconsumer.Consumer) { Purge(c); addAt(2)(c) },
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
				env.Stub(0, batchtest.Data(0, 4).Txn(1), batchtest.Abort(5, 1), batchtest.Data(6, 9)).Aborted = batchtest.Aborted(1, 0)
				hook := &mutatingHook{change: change}
				c := env.Consumer(kgo.WithHooks(hook))
				hook.consumer.Store(c)
				c.AddConsumePartitions(Partition0At(Exactly(0)))
				require.Equal(t, OffsetRange(6, 9), ReadOffsets(t, c, 4))
				RequireEmptyPoll(t, c, 5*time.Second)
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
	WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
		c := env.Consumer()
		topics := []string{"z", "t", "a"}
		c.AddConsumeTopics(topics...)
		c.PurgeTopicsFromConsuming(topics...)
		c.PurgeTopicsFromClient(topics...)
		require.Equal(t, []string{"z", "t", "a"}, topics)
		starts := map[string]map[int32]kgo.Offset{Topic: {}}
		c.AddConsumePartitions(starts)
		require.Len(t, starts, 1)
		lists := map[string][]int32{Topic: {}}
		c.RemoveConsumePartitions(lists)
		require.Len(t, lists, 1)
	})
}

func TestRemovePartitionDiscardsPendingError(t *testing.T) {
	WithEnv(t, 1, 2, func(t *testing.T, env *Env) {
		env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			return env.MetadataResponse(req, env.TopicID, [2]int32{-1, 0}, [2]int32{-1, 0})
		})
		var errHook ErrorHook
		c := env.Consumer(FirstPartitions(2), kgo.KeepRetryableFetchErrors(), rcconsumer.WithHooks(&errHook))
		Eventually(t, "both errors", func() bool { return errHook.Count() == 2 })
		time.Sleep(time.Second)
		Remove(c)
		e := PollError(t, c)
		require.Equal(t, int32(1), e.Partition)
		require.ErrorIs(t, e.Err, kerr.LeaderNotAvailable)
		RequireEmptyPoll(t, c, time.Minute)
	})
}

func TestInvalidTopicNamesAreSkipped(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{"direct": nil, "group": {kgo.ConsumerGroup("g")}} {
		t.Run(name, func(t *testing.T) {
			WithEnv(t, 1, 1, func(t *testing.T, env *Env) {
				env.Produce(Topic, 0, "a")
				c := env.Consumer(opts...)
				for _, invalid := range []string{"", strings.Repeat("t", 250), strings.Repeat("t", 40_000)} {
					c.AddConsumeTopics(invalid)
					c.AddConsumePartitions(map[string]map[int32]kgo.Offset{invalid: {0: kgo.NewOffset()}})
				}
				c.AddConsumeTopics(Topic)
				require.Len(t, Poll(c, time.Minute).Records(), 1)
				require.Equal(t, []string{Topic}, c.GetConsumeTopics())
				require.Empty(t, c.Health().Reasons)
			})
		})
	}
}
