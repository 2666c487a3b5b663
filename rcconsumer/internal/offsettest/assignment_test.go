package offsettest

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

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestAddToEmptyAssignment(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start(kgo.MetadataMaxAge(time.Hour))
		require.Empty(t, c.GetConsumeTopics())
		require.NotNil(t, c.GetConsumeTopics())
		require.Empty(t, rctest.Drain(c))
		c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(1)))
		require.Equal(t, rctest.Labels(rctest.Topic, 0, 1), rctest.Drain(c))
		c.AddConsumeTopics("other")
		require.Equal(t, rctest.Sorted(rctest.Labels("other", 0, 0), rctest.Labels("other", 1, 0)), rctest.Drain(c))
		require.ElementsMatch(t, []string{rctest.Topic, "other"}, c.GetConsumeTopics())
	})
}

func TestEmptyAssignmentChangesAreNoOps(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start(kgo.ConsumeTopics(rctest.Topic))
		require.Len(t, rctest.Drain(c), 12)
		c.AddConsumeTopics()
		c.AddConsumePartitions(nil)
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {}, "other": nil})
		c.RemoveConsumePartitions(nil)
		c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {}, "other": nil})
		c.RemoveConsumePartitions(map[string][]int32{"unknown": {1}})
		c.PurgeTopicsFromConsuming()
		c.PurgeTopicsFromClient("unknown", "other")
		require.Equal(t, []string{rctest.Topic}, c.GetConsumeTopics())
		env.ProduceLabelled(rctest.Topic, 2, 4, 5)
		require.Equal(t, []string{"t/2/4"}, rctest.Drain(c))
	})
}

func TestAddingAssignedPartitionIsNoOp(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start(kgo.ConsumePartitions(rctest.Partition0At(rctest.Exactly(2))))
		require.Equal(t, rctest.Labels(rctest.Topic, 0, 2), rctest.Drain(c))
		c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(0)))
		c.AddConsumeTopics(rctest.Topic) // does not add the topic's other partitions
		require.Empty(t, rctest.Drain(c))
		require.Equal(t, []string{rctest.Topic}, c.GetConsumeTopics())
	})
}

func TestReAddedPartitionStartsAtGivenOffset(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {0: rctest.Exactly(0), 1: rctest.Exactly(3)}}))
		require.Equal(t, rctest.Sorted(rctest.Labels(rctest.Topic, 0, 0), rctest.Labels(rctest.Topic, 1, 3)), rctest.Drain(c))
		c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {0, 1, 7}})
		env.ProduceLabelled(rctest.Topic, 0, 4, 6)
		require.Empty(t, rctest.Drain(c))
		require.Equal(t, []string{rctest.Topic}, c.GetConsumeTopics(), "the topic must remain listed")
		c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(5)))
		require.Equal(t, []string{"t/0/5"}, rctest.Drain(c))
		c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {0}})
		c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(4)))
		require.Equal(t, []string{"t/0/4", "t/0/5"}, rctest.Drain(c))
		c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {0}})
		c.AddConsumeTopics(rctest.Topic) // subscribes to the whole topic
		require.Len(t, rctest.Drain(c), 14)
	})
}

// The topic's other partitions are still consumed, but new partitions are not
// added.
func TestRemovedPartitionIsNotRediscovered(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start(kgo.ConsumeTopics(rctest.Topic))
		require.Len(t, rctest.Drain(c), 12)
		c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {1}})
		require.Empty(t, rctest.Drain(c))
		env.AddPartitions(rctest.Topic, 4)
		for p := range int32(4) {
			env.ProduceLabelled(rctest.Topic, p, 4, 5)
		}
		require.Equal(t, []string{"t/0/4", "t/2/4"}, rctest.Drain(c))
		c.AddConsumeTopics(rctest.Topic) // restores the whole-topic subscription
		require.Equal(t, rctest.Sorted(rctest.Labels(rctest.Topic, 1, 0), []string{"t/1/4", "t/3/4"}), rctest.Drain(c))
	})
}

// This holds even if the removed partition does not exist.
func TestRemovePartitionStopsPartitionDiscovery(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start(kgo.ConsumeTopics(rctest.Topic))
		require.Len(t, rctest.Drain(c), 12)
		c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {9}})
		env.AddPartitions(rctest.Topic, 4)
		env.ProduceLabelled(rctest.Topic, 3, 0, 1)
		env.ProduceLabelled(rctest.Topic, 0, 4, 5)
		require.Equal(t, []string{"t/0/4"}, rctest.Drain(c))
	})
}

func TestAddPartitionStopsPartitionDiscovery(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start(kgo.ConsumeTopics(rctest.Topic))
		require.Len(t, rctest.Drain(c), 12)
		c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(0)))
		env.AddPartitions(rctest.Topic, 4)
		env.ProduceLabelled(rctest.Topic, 3, 0, 1)
		env.ProduceLabelled(rctest.Topic, 2, 4, 5)
		require.Equal(t, []string{"t/2/4"}, rctest.Drain(c))
		c.PurgeTopicsFromConsuming(rctest.Topic)
		c.AddConsumeTopics(rctest.Topic)
		require.Len(t, rctest.Drain(c), 14)
	})
}

func TestReAddedTopicUsesConsumeStartOffset(t *testing.T) {
	for name, purge := range map[string]func(rctest.DirectClient, ...string){
		"consuming": rctest.DirectClient.PurgeTopicsFromConsuming, "client": rctest.DirectClient.PurgeTopicsFromClient,
	} {
		t.Run(name, func(t *testing.T) {
			rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
				c := start(kgo.ConsumeTopics(rctest.Topic, "other"), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart().Relative(2)))
				require.Len(t, rctest.Drain(c), 10)
				topics := []string{rctest.Topic, "gone"}
				purge(c, topics...)
				require.Equal(t, []string{"other"}, c.GetConsumeTopics())
				env.ProduceLabelled(rctest.Topic, 0, 4, 5)
				env.ProduceLabelled("other", 0, 4, 5)
				require.Equal(t, []string{"other/0/4"}, rctest.Drain(c))
				c.AddConsumeTopics(rctest.Topic)
				want := rctest.Sorted(rctest.Labels(rctest.Topic, 0, 2), []string{"t/0/4"}, rctest.Labels(rctest.Topic, 1, 2), rctest.Labels(rctest.Topic, 2, 2))
				require.Equal(t, want, rctest.Drain(c))
			})
		})
	}
}

func TestPurgedRegexTopicIsRediscovered(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start(kgo.ConsumeRegex(), kgo.ConsumeTopics("^t$"))
		require.Len(t, rctest.Drain(c), 12)
		c.AddConsumeTopics("other")
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{"other": {0: rctest.Exactly(0)}})
		c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {0, 1, 2}})
		require.Empty(t, rctest.Drain(c))
		require.Equal(t, []string{rctest.Topic}, c.GetConsumeTopics())
		env.ProduceLabelled(rctest.Topic, 1, 4, 5)
		require.Equal(t, []string{"t/1/4"}, rctest.Drain(c))
		c.PurgeTopicsFromConsuming(rctest.Topic)
		require.Len(t, rctest.Drain(c), 13, "the topic still exists and matches the regex")
	})
}

func TestPauseSurvivesRemoval(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start(kgo.ConsumePartitions(rctest.Partition0At(rctest.Exactly(0))))
		require.Len(t, rctest.Drain(c), 4)
		c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {0}})
		c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {0}})
		c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(1)))
		require.Empty(t, rctest.Drain(c))
		c.ResumeFetchPartitions(map[string][]int32{rctest.Topic: {0}})
		require.Equal(t, rctest.Labels(rctest.Topic, 0, 1), rctest.Drain(c))
	})
}

func TestAddedTopicsAndPartitionsAreConsumedOnceCreated(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start()
		c.AddConsumeTopics("later")
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {3: rctest.Exactly(0)}, "pinned": {1: rctest.Exactly(1)}})
		require.Empty(t, rctest.Drain(c))
		require.ElementsMatch(t, []string{"later", "pinned", rctest.Topic}, c.GetConsumeTopics())
		for _, name := range []string{"later", "pinned"} {
			require.NoError(t, env.CreateTopic(name, 2, nil))
			env.ProduceLabelled(name, 0, 0, 2)
			env.ProduceLabelled(name, 1, 0, 2)
		}
		require.Equal(t, []string{"later/0/0", "later/0/1", "later/1/0", "later/1/1", "pinned/1/1"}, rctest.Drain(c))
		env.AddPartitions(rctest.Topic, 4)
		env.AddPartitions("later", 3)
		env.ProduceLabelled(rctest.Topic, 3, 0, 1)
		env.ProduceLabelled("later", 2, 0, 1)
		require.Equal(t, []string{"later/2/0", "t/3/0"}, rctest.Drain(c))
	})
}

func TestRemovalBeforeCreationIsHonoured(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start(kgo.ConsumePartitions(rctest.Partition0At(rctest.Exactly(0))))
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {3: rctest.Exactly(0)}})
		c.AddConsumeTopics("later")
		require.Len(t, rctest.Drain(c), 4)
		c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {3}})
		c.PurgeTopicsFromConsuming("later")
		env.AddPartitions(rctest.Topic, 4)
		env.ProduceLabelled(rctest.Topic, 3, 0, 1)
		require.NoError(t, env.CreateTopic("later", 1, nil))
		env.ProduceLabelled("later", 0, 0, 1)
		require.Empty(t, rctest.Drain(c))
	})
}

func TestCallsAfterCloseHaveNoEffect(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start(kgo.ConsumeTopics(rctest.Topic))
		require.Len(t, rctest.Drain(c), 12)
		c.Close()
		before := env.FetchCount()
		c.AddConsumeTopics("other")
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{"other": {0: rctest.Exactly(0)}})
		c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {0}})
		c.PurgeTopicsFromConsuming(rctest.Topic)
		c.PurgeTopicsFromClient(rctest.Topic)
		c.UpdateFetchMaxBytes(1, 1)
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {1: {Offset: 0, Epoch: -1}}})
		topics := c.GetConsumeTopics()
		if _, ours := c.(*rcconsumer.Consumer); ours { // kgo still updates its topic list after Close
			require.Equal(t, []string{rctest.Topic}, topics)
		}
		require.Zero(t, c.BufferedFetchBytes())
		require.Zero(t, c.BufferedFetchRecords())
		time.Sleep(time.Minute)
		require.Equal(t, before, env.FetchCount())
		require.True(t, c.PollFetches(t.Context()).IsClientClosed())
	})
}

func TestAtCommittedWithoutGroupFails(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start()
		c.AddConsumePartitions(rctest.Partition0At(kgo.NewOffset().AtCommitted()))
		got := rctest.Drain(c)
		require.Len(t, got, 1)
		require.Contains(t, got[0], "no prior committed offset")
	})
}

// addAt returns a function that assigns partition 0 of [rctest.Topic] at offset.
func addAt(offset int64) func(rctest.DirectClient) {
	return func(c rctest.DirectClient) { c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(offset))) }
}

func TestRemovePartitionDiscardsInFlightResponse(t *testing.T) {
	tests := []struct {
		name string
		do   []func(rctest.DirectClient)
		want []int64
	}{
		{"removed", []func(rctest.DirectClient){rctest.Remove}, nil},
		{"purged", []func(rctest.DirectClient){rctest.Purge}, nil},
		{"removed and added", []func(rctest.DirectClient){rctest.Remove, addAt(5)}, rctest.OffsetRange(5, 9)},
		{"purged and added", []func(rctest.DirectClient){rctest.Purge, addAt(7)}, rctest.OffsetRange(7, 9)},
		{"added twice", []func(rctest.DirectClient){rctest.Remove, addAt(5), rctest.Remove, addAt(3)}, rctest.OffsetRange(3, 9)},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0)
				stub.HW = 10
				c := env.Consumer(rctest.StartAt(0))
				rctest.Eventually(t, "a fetch in flight", func() bool { return env.FetchCount() == 1 })
				for _, do := range test.do {
					do(c)
				}
				env.Update(func() {
					stub.Log = rctest.SingleRecordBatches(0, 9)
					stub.LSO = 10
				})
				if test.want == nil {
					time.Sleep(time.Second) // let the response arrive
					env.RequireUnassigned(t, c)
					return
				}
				require.Equal(t, test.want, rctest.ReadOffsets(t, c, len(test.want)))
				rctest.RequireEmptyPoll(t, c, 5*time.Second)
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
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, batchtest.Data(0, 4), last)
				c := env.Consumer(rctest.StartAt(0))
				rctest.Eventually(t, "the fetch", func() bool { return rctest.Position(c).LastStableOffset == 10 })
				require.Equal(t, rctest.OffsetRange(0, 1), rctest.Offsets(c.PollRecords(t.Context(), 2)), "the first batch is partly consumed")
				rctest.Remove(c)
				require.Empty(t, c.PollFetches(rctest.NoWait))
				env.RequireUnassigned(t, c)
				env.Update(func() { stub.Log = batchtest.Log{batchtest.Data(0, 9)} })
				c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(1)))
				require.Equal(t, rctest.OffsetRange(1, 9), rctest.ReadOffsets(t, c, 9))
				require.Equal(t, int64(9), c.Stats()[rctest.Topic][0].DeliveredRecords, "statistics must restart at zero")
			})
		})
	}
}

func TestRemovePartitionKeepsFetchingOthers(t *testing.T) {
	rctest.WithEnv(t, 2, 4, func(t *testing.T, env *rctest.Env) {
		for p := range int32(4) {
			env.Stub(p, batchtest.Data(0, 9))
		}
		c := env.Consumer(rctest.FirstPartitions(4), kgo.FetchMaxWait(time.Second))
		require.Len(t, rctest.Read(t, c, 40), 40)
		c.RemoveConsumePartitions(map[string][]int32{rctest.Topic: {0, 2}}) // all partitions of broker 0
		time.Sleep(5 * time.Second)
		before := env.FetchCount()
		time.Sleep(10 * time.Second)
		env.Locked(func() {
			require.Greater(t, len(env.Fetches), before)
			for _, f := range env.Fetches[before:] {
				require.Equal(t, int32(1), f.Node)
			}
		})
		_, ok := c.Position(rctest.Topic, 0)
		require.False(t, ok)
		require.Len(t, c.Positions()[rctest.Topic], 2)
	})
}

// The twmb/franz-go README recommends purging and re-adding a recreated topic.
func TestPurgeAndAddConsumesRecreatedTopic(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		c := start(kgo.ConsumeTopics("other"))
		require.Len(t, rctest.Drain(c), 8)
		require.NoError(t, env.DeleteTopic("other"))
		c.PurgeTopicsFromClient("other")
		require.NoError(t, env.CreateTopic("other", 1, nil))
		env.ProduceLabelled("other", 0, 0, 2)
		c.AddConsumeTopics("other")
		require.Equal(t, []string{"other/0/0", "other/0/1"}, rctest.Drain(c))
	})
}

// A hook that seeks or removes its partition must not cause a deadlock or the
// delivery of discarded records. A record's hook runs once the poll has taken the
// record, so a seek there acts like one after that poll.
func TestHooksCanChangeAssignment(t *testing.T) {
	changes := map[string]func(*rcconsumer.Consumer){
		"seek":   func(c *rcconsumer.Consumer) { rctest.Seek(c, 2) },
		"pause":  func(c *rcconsumer.Consumer) { c.PauseFetchTopics(rctest.Topic); c.ResumeFetchTopics(rctest.Topic) },
		"remove": func(c *rcconsumer.Consumer) { rctest.Remove(c); addAt(2)(c) },
		"purge":  func(c *rcconsumer.Consumer) { rctest.Purge(c); addAt(2)(c) },
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, batchtest.Data(0, 4).Txn(1), batchtest.Abort(5, 1), batchtest.Data(6, 9)).Aborted = batchtest.Aborted(1, 0)
				hook := &mutatingHook{change: change}
				c := env.Consumer(kgo.WithHooks(hook))
				hook.consumer.Store(c)
				c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(0)))
				require.Equal(t, rctest.OffsetRange(6, 9), rctest.ReadOffsets(t, c, 4))
				require.Equal(t, int32(3), hook.changed.Load())
				if name != "pause" { // the record's hook has gone back to offset 2
					require.Equal(t, rctest.OffsetRange(6, 9), rctest.ReadOffsets(t, c, 4))
				}
				rctest.RequireEmptyPoll(t, c, 5*time.Second)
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
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer()
		topics := []string{"z", "t", "a"}
		c.AddConsumeTopics(topics...)
		c.PurgeTopicsFromConsuming(topics...)
		c.PurgeTopicsFromClient(topics...)
		require.Equal(t, []string{"z", "t", "a"}, topics)
		starts := map[string]map[int32]kgo.Offset{rctest.Topic: {}}
		c.AddConsumePartitions(starts)
		require.Len(t, starts, 1)
		lists := map[string][]int32{rctest.Topic: {}}
		c.RemoveConsumePartitions(lists)
		require.Len(t, lists, 1)
	})
}

func TestRemovePartitionDiscardsPendingError(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			return env.MetadataResponse(req, env.TopicID, [2]int32{-1, 0}, [2]int32{-1, 0})
		})
		var errHook rctest.ErrorHook
		c := env.Consumer(rctest.FirstPartitions(2), kgo.KeepRetryableFetchErrors(), rcconsumer.WithHooks(&errHook))
		rctest.Eventually(t, "both errors", func() bool { return errHook.Count() == 2 })
		time.Sleep(time.Second)
		rctest.Remove(c)
		e := rctest.PollError(t, c)
		require.Equal(t, int32(1), e.Partition)
		require.ErrorIs(t, e.Err, kerr.LeaderNotAvailable)
		rctest.RequireEmptyPoll(t, c, time.Minute)
	})
}

func TestNegativePartitionIsSkipped(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a")
		c := env.Consumer()
		c.AddConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {-1: rctest.Exactly(0), 0: rctest.Exactly(0)}})
		require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1))
		rctest.RequireEmptyPoll(t, c, time.Minute)
		require.Empty(t, c.Health().Reasons)
		require.Len(t, c.Positions(), 1)
	})
}

func TestInvalidTopicNamesAreSkipped(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{"direct": nil, "group": {kgo.ConsumerGroup("g")}} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Produce(rctest.Topic, 0, "a")
				c := env.Consumer(opts...)
				for _, invalid := range []string{"", strings.Repeat("t", 250), strings.Repeat("t", 40_000)} {
					c.AddConsumeTopics(invalid)
					c.AddConsumePartitions(map[string]map[int32]kgo.Offset{invalid: {0: kgo.NewOffset()}})
				}
				c.AddConsumeTopics(rctest.Topic)
				require.Len(t, rctest.Poll(c, time.Minute).Records(), 1)
				require.Equal(t, []string{rctest.Topic}, c.GetConsumeTopics())
				require.Empty(t, c.Health().Reasons)
			})
		})
	}
}
