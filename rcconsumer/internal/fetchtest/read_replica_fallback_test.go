package fetchtest

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// Source: Kafka's FetcherTest, testPreferredReadReplicaOffsetError,
// testFetchErrorShouldClearPreferredReadReplica; IBM/sarama commits cbcd734b and
// 2441dcb4; KAFKA-14372, KAFKA-14379.
func TestFollowerErrorFallsBackToLeader(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for _, code := range []*kerr.Error{
		kerr.OffsetOutOfRange, kerr.NotLeaderForPartition, kerr.ReplicaNotAvailable, kerr.KafkaStorageError,
		kerr.OffsetNotAvailable, kerr.UnknownTopicOrPartition, kerr.UnknownTopicID, kerr.InconsistentTopicID,
		kerr.FencedLeaderEpoch, kerr.UnknownLeaderEpoch, kerr.UnknownServerError, kerr.CorruptMessage, kerr.TopicAuthorizationFailed,
	} {
		t.Run(code.Message, func(t *testing.T) {
			rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
				stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 4), rctest.Always(rctest.ErrorPartition(code)))
				var resets rctest.ResetHook
				var errHook rctest.ErrorHook
				c := env.Consumer(rctest.StartAt(0), kgo.Rack(rctest.Rack), rcconsumer.WithHooks(&resets, &errHook))
				began := time.Now()
				require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5), "polls must not return the follower's error")
				require.Less(t, time.Since(began), time.Second)
				require.ErrorIs(t, errHook.First(), code)
				before := env.FetchesAt(stub, rctest.Follower)
				rctest.RequireEmptyPoll(t, c, kafkatest.ByTier(time.Minute, 10*time.Minute, 10*time.Minute))
				require.Empty(t, resets.All())
				again := len(env.FetchesAt(stub, rctest.Follower)) - len(before)
				require.Positive(t, again, "the follower must be retried")
				require.LessOrEqual(t, again, 5*16, "follower retries must back off")
				require.LessOrEqual(t, env.FetchesDuring(time.Minute), 130)
				env.Lock()
				defer env.Unlock()
				require.Empty(t, env.ListOffsets)
			})
		})
	}
}

func TestKeepRetryableFetchErrorsFromFollower(t *testing.T) {
	for code, returned := range map[*kerr.Error]bool{kerr.KafkaStorageError: true, kerr.OffsetOutOfRange: false, kerr.FencedLeaderEpoch: false} {
		t.Run(code.Message, func(t *testing.T) {
			rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
				rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 4), rctest.Always(rctest.ErrorPartition(code)))
				c := env.Consumer(rctest.StartAt(0), kgo.Rack(rctest.Rack), kgo.KeepRetryableFetchErrors())
				if returned {
					require.ErrorIs(t, rctest.PollError(t, c).Err, code)
				}
				require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
			})
		})
	}
}

func TestFollowerIsRetriedOnUnknownLeaderEpoch(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		var late atomic.Int32
		late.Store(3)
		stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 4), func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if late.Add(-1) >= 0 {
				return rctest.ErrorPartition(kerr.UnknownLeaderEpoch)
			}
			return nil
		})
		var hook rctest.SourceHook
		c := env.Consumer(rctest.StartAt(0), kgo.Rack(rctest.Rack), kgo.WithHooks(&hook))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		require.Equal(t, rctest.SentBy(rctest.Follower, 5), hook.Take())
		require.Len(t, env.FetchesAt(stub, rctest.Leader), 1)
	})
}

// The consumer resets only if the leader also returns OFFSET_OUT_OF_RANGE, and
// sends ListOffsets only to the leader.
func TestFollowerOutOfRangeIsConfirmedByLeader(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(10, 14), rctest.Always(rctest.ErrorPartition(kerr.OffsetOutOfRange)))
		base := stub.Handler
		env.Update(func() {
			stub.Start = 10
			stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
				if pf.Node == rctest.Leader && pf.Offset < 10 && pf.Rack == "" {
					return rctest.ErrorPartition(kerr.OffsetOutOfRange)
				}
				return base(pf)
			}
			env.EditListOffsets = func(*kmsg.ListOffsetsRequest, *kmsg.ListOffsetsResponse) {
				if node := env.CurrentNode(); node != rctest.Leader {
					t.Errorf("ListOffsets was sent to broker %d, want the leader", node)
				}
			}
		})
		var resets rctest.ResetHook
		c := env.Consumer(rctest.StartAt(3), kgo.Rack(rctest.Rack), rcconsumer.WithHooks(&resets))
		require.Equal(t, rctest.OffsetRange(10, 14), rctest.ReadOffsets(t, c, 5))
		require.Equal(t, [][2]int64{{3, 10}}, resets.All())
	})
}

func TestFollowerDisconnectFallsBackToLeader(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 4), nil)
		c := env.Consumer(rctest.StartAt(0), kgo.Rack(rctest.Rack))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		env.Update(func() { env.DisconnectFetch[rctest.Follower] = true })
		env.AppendLog(stub, rctest.SingleRecordBatches(5, 9)...)
		began := time.Now()
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
		require.Less(t, time.Since(began), time.Second)
		time.Sleep(10 * time.Minute)
		require.LessOrEqual(t, env.FetchesDuring(time.Minute), 130)
		env.Update(func() { env.DisconnectFetch[rctest.Follower] = false })
		rctest.EventuallyWithin(t, 3*time.Minute, "fetches to return to the follower", func() bool {
			all := env.FetchesOf(stub)
			return all[len(all)-1].Node == rctest.Follower
		})
		before := len(env.FetchesAt(stub, rctest.Leader))
		time.Sleep(20 * time.Second)
		require.Len(t, env.FetchesAt(stub, rctest.Leader), before)
	})
}

func TestFollowerTimeoutFallsBackToLeader(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 4), nil)
		c := env.Consumer(rctest.StartAt(0), kgo.Rack(rctest.Rack))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		env.Update(func() { env.HangFetch[rctest.Follower] = true })
		env.AppendLog(stub, rctest.SingleRecordBatches(5, 9)...)
		began := time.Now()
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
		require.Less(t, time.Since(began), 16*time.Second, "kgo's read timeout is 10 s plus its default FetchMaxWait")
	})
}

func TestInvalidPreferredReplicaIsIgnored(t *testing.T) {
	kafkatest.Slow(t)
	for name, replica := range map[string]int32{"unknown broker": 77, "the leader itself": rctest.Leader} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
				stub := rctest.StubPreferredReplica(env, replica, rctest.SingleRecordBatches(0, 4), nil)
				var errHook rctest.ErrorHook
				c := env.Consumer(rctest.StartAt(0), kgo.Rack(rctest.Rack), rcconsumer.WithHooks(&errHook))
				began := time.Now()
				require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
				require.Less(t, time.Since(began), time.Second)
				require.ErrorContains(t, errHook.First(), "preferred read replica")
				require.Empty(t, env.FetchesAt(stub, rctest.Follower))
				time.Sleep(10 * time.Minute)
				require.LessOrEqual(t, env.FetchesDuring(time.Minute), 130)
				env.Lock()
				defer env.Unlock()
				require.LessOrEqual(t, env.MetadataRequests, 40, "Metadata requests in 11 minutes")
			})
		})
	}
}

// Source: KAFKA-14379, where consumers hung after a follower left and rejoined
// the cluster.
func TestFollowerIsReusedAfterRejoiningCluster(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		var removed atomic.Bool
		env.StubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			resp := env.MetadataResponse(req, env.TopicID, [2]int32{rctest.Leader, 3})
			if removed.Load() {
				resp.Brokers = slices.DeleteFunc(resp.Brokers, func(b kmsg.MetadataResponseBroker) bool { return b.NodeID == rctest.Follower })
			}
			return resp
		})
		stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 4), nil)
		var hook rctest.SourceHook
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0), kgo.Rack(rctest.Rack), kgo.WithHooks(&hook))...)
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		require.Equal(t, rctest.SentBy(rctest.Follower, 5), hook.Take())
		removed.Store(true)
		rctest.Eventually(t, "a fetch from the leader", func() bool { return len(env.FetchesAt(stub, rctest.Leader)) > 1 })
		env.AppendLog(stub, rctest.SingleRecordBatches(5, 9)...)
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
		require.Equal(t, rctest.SentBy(rctest.Leader, 5), hook.Take())
		removed.Store(false)
		rctest.EventuallyWithin(t, 3*time.Minute, "fetches to return to the follower", func() bool {
			all := env.FetchesOf(stub)
			return all[len(all)-1].Node == rctest.Follower
		})
		env.AppendLog(stub, rctest.SingleRecordBatches(10, 14)...)
		require.Equal(t, rctest.OffsetRange(10, 14), rctest.ReadOffsets(t, c, 5))
		require.Equal(t, rctest.SentBy(rctest.Follower, 5), hook.Take())
	}, kfake.Ports(9092, 9093, 9094))
}

func TestFollowerRemovedWhileThrottledFallsBackToLeader(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		topo := env.StubTopology()
		stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 4), nil)
		env.Update(func() { env.ThrottleMillis[rctest.Follower] = 30_000 })
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0), kgo.Rack(rctest.Rack))...)
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		topo.Removed.Store(rctest.Follower)
		env.AppendLog(stub, rctest.SingleRecordBatches(5, 9)...)
		began := time.Now()
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
		require.Less(t, time.Since(began), 3*time.Second)
	})
}

// The leader always redirects to a follower that cannot serve the partition.
func TestReplicaRedirectsDoNotBusyLoop(t *testing.T) {
	kafkatest.Slow(t)
	for name, handler := range map[string]func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition{
		"error":                   rctest.Always(rctest.ErrorPartition(kerr.NotLeaderForPartition)),
		"out of range":            rctest.Always(rctest.ErrorPartition(kerr.OffsetOutOfRange)),
		"redirects to itself":     rctest.Always(rctest.RedirectTo(rctest.Follower, 5)),
		"redirects to the leader": rctest.Always(rctest.RedirectTo(rctest.Leader, 5)),
		"lags":                    rctest.Always(rctest.EmptyPartition(0, 0)),
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
				env.StubFunc(0, func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
					if pf.Node == rctest.Follower {
						return handler(pf)
					}
					return rctest.RedirectTo(rctest.Follower, 5) // even without a rack
				})
				env.Consumer(rctest.StartAt(3), kgo.Rack(rctest.Rack))
				for range 20 {
					require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 50)
				}
				require.Positive(t, env.FetchesDuring(time.Minute), "the consumer must keep fetching")
			})
		})
	}
}

func TestConsumerWaitsForLaggingFollower(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		var lags atomic.Bool
		lags.Store(true)
		stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 9), func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if !lags.Load() {
				return nil
			}
			return rctest.EmptyPartition(4, 6)
		})
		var resets rctest.ResetHook
		var hook rctest.SourceHook
		c := env.Consumer(rctest.StartAt(6), kgo.Rack(rctest.Rack), rcconsumer.WithHooks(&resets), kgo.WithHooks(&hook))
		rctest.Eventually(t, "fetches from the follower", func() bool { return len(env.FetchesAt(stub, rctest.Follower)) > 2 })
		for range 2 { // shorter than the timeout for an idle follower
			require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 25)
		}
		pos := rctest.Position(c)
		require.Equal(t, []int64{10, 10}, []int64{pos.LastStableOffset, pos.HighWatermark}, "end offsets must be the leader's")
		require.False(t, pos.CaughtUp())
		lags.Store(false)
		require.Equal(t, rctest.OffsetRange(6, 9), rctest.ReadOffsets(t, c, 4))
		require.Equal(t, rctest.SentBy(rctest.Follower, 4), hook.Take())
		require.Len(t, env.FetchesAt(stub, rctest.Leader), 1)
		require.Empty(t, resets.All())
	})
}

func TestCorruptFollowerBatchFallsBackToLeader(t *testing.T) {
	intact := batchtest.Log{batchtest.Data(0, 2), batchtest.Data(3, 5), batchtest.Data(6, 8)}
	for name, log := range map[string]batchtest.Log{
		"corrupt":   {batchtest.Data(0, 2), batchtest.Data(3, 5).Flip(30), batchtest.Data(6, 8)},
		"truncated": {batchtest.Data(0, 2).Cut(1)},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
				rctest.StubPreferredReplica(env, rctest.Follower, intact, rctest.Always(log.Partition(nil)))
				c := env.Consumer(rctest.StartAt(0), kgo.Rack(rctest.Rack))
				began := time.Now()
				require.Equal(t, rctest.OffsetRange(0, 8), rctest.ReadOffsets(t, c, 9), "polls must not return the follower's error")
				require.Less(t, time.Since(began), time.Second)
			})
		})
	}
}

// A late response from the former follower must not cause duplicates.
func TestLateFollowerResponseIsIgnored(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 4), nil)
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0), kgo.Rack(rctest.Rack))...)
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		env.Update(func() { env.HangFetch[rctest.Follower] = true })
		env.AppendLog(stub, rctest.SingleRecordBatches(5, 9)...)
		rctest.Eventually(t, "a hanging fetch", env.FetchInFlight)
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 2))
		env.Update(func() {
			stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
				if pf.Node == rctest.Follower {
					return rctest.ErrorPartition(kerr.OffsetOutOfRange)
				}
				return nil
			}
		})
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
		env.Update(func() { env.HangFetch[rctest.Follower] = false })
		rctest.RequireEmptyPoll(t, c, 20*time.Second)
		env.Locked(func() { require.Empty(t, env.ListOffsets) })
		env.AppendLog(stub, rctest.SingleRecordBatches(10, 14)...)
		require.Equal(t, rctest.OffsetRange(10, 14), rctest.ReadOffsets(t, c, 5))
	})
}

func TestSeekKeepsPreferredReplica(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.SingleRecordBatches(0, 9), nil)
		c := env.Consumer(rctest.StartAt(5), kgo.Rack(rctest.Rack))
		require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
		rctest.Seek(c, 0)
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
		require.Len(t, env.FetchesAt(stub, rctest.Leader), 1)
	})
}

// The rack ID applies to a whole Fetch request. Partitions that omit it to avoid
// a failing follower must not keep other partitions on the leader.
func TestFailingFollowersDoNotDisableRackForOthers(t *testing.T) {
	kafkatest.SkipIfShort(t, "fetches for 20 minutes of virtual time")
	const partitions, fails = 30, 20 * time.Minute
	rctest.WithEnv(t, 3, partitions, func(t *testing.T, env *rctest.Env) {
		from := map[int32]kgo.Offset{0: kgo.NewOffset().At(0)}
		var failed atomic.Bool
		good := env.StubFunc(0, func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			switch {
			case pf.Node == rctest.Leader && pf.Rack != "":
				return rctest.RedirectTo(rctest.Follower, 0)
			case pf.Node == rctest.Follower && pf.At > fails && failed.CompareAndSwap(false, true):
				return rctest.ErrorPartition(kerr.KafkaStorageError)
			}
			return nil
		})
		for p := int32(3); p < partitions; p += 3 { // led by the same broker
			from[p] = kgo.NewOffset().At(0)
			env.StubFunc(p, func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
				switch {
				case pf.Node == rctest.Leader && pf.Rack != "":
					return rctest.RedirectTo(rctest.Follower, 0)
				case pf.Node == rctest.Follower && pf.At > time.Duration(p)*20*time.Second: // staggered failures
					return rctest.ErrorPartition(kerr.KafkaStorageError)
				}
				return nil
			})
		}
		env.Consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: from}), kgo.Rack(rctest.Rack))
		rctest.EventuallyWithin(t, fails+time.Minute, "the failure", failed.Load)
		before := len(env.FetchesAt(good, rctest.Follower))
		rctest.EventuallyWithin(t, 70*time.Second, "fetches to return to the follower", func() bool { return len(env.FetchesAt(good, rctest.Follower)) > before })
	})
}
