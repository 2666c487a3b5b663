package rcconsumer_test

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

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// Source: Kafka's FetcherTest, testPreferredReadReplicaOffsetError,
// testFetchErrorShouldClearPreferredReadReplica; IBM/sarama commits cbcd734b and
// 2441dcb4; KAFKA-14372, KAFKA-14379.
func TestFollowerErrorFallsBackToLeader(t *testing.T) {
	t.Parallel()
	for _, code := range []*kerr.Error{
		kerr.OffsetOutOfRange, kerr.NotLeaderForPartition, kerr.ReplicaNotAvailable, kerr.KafkaStorageError,
		kerr.OffsetNotAvailable, kerr.UnknownTopicOrPartition, kerr.UnknownTopicID, kerr.InconsistentTopicID,
		kerr.FencedLeaderEpoch, kerr.UnknownLeaderEpoch, kerr.UnknownServerError, kerr.CorruptMessage, kerr.TopicAuthorizationFailed,
	} {
		t.Run(code.Message, func(t *testing.T) {
			withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
				stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 4), always(errorPartition(code)))
				var resets resetHook
				var errHook errorHook
				c := env.consumer(startAt(0), kgo.Rack(rack), rcconsumer.WithHooks(&resets, &errHook))
				began := time.Now()
				require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5), "polls must not return the follower's error")
				require.Less(t, time.Since(began), time.Second)
				require.ErrorIs(t, errHook.first(), code)
				before := env.fetchesAt(stub, follower)
				requireEmptyPoll(t, c, 10*time.Minute)
				require.Empty(t, resets.all())
				again := len(env.fetchesAt(stub, follower)) - len(before)
				require.Positive(t, again, "the follower must be retried")
				require.LessOrEqual(t, again, 5*16, "follower retries must back off")
				require.LessOrEqual(t, env.fetchesDuring(time.Minute), 130)
				env.Lock()
				defer env.Unlock()
				require.Empty(t, env.listOffsets)
			})
		})
	}
}

func TestKeepRetryableFetchErrorsFromFollower(t *testing.T) {
	for code, returned := range map[*kerr.Error]bool{kerr.KafkaStorageError: true, kerr.OffsetOutOfRange: false, kerr.FencedLeaderEpoch: false} {
		t.Run(code.Message, func(t *testing.T) {
			withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
				stubPreferredReplica(env, follower, singleRecordBatches(0, 4), always(errorPartition(code)))
				c := env.consumer(startAt(0), kgo.Rack(rack), kgo.KeepRetryableFetchErrors())
				if returned {
					require.ErrorIs(t, pollError(t, c).Err, code)
				}
				require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
			})
		})
	}
}

func TestFollowerIsRetriedOnUnknownLeaderEpoch(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		var late atomic.Int32
		late.Store(3)
		stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 4), func(partitionFetch) *kmsg.FetchResponseTopicPartition {
			if late.Add(-1) >= 0 {
				return errorPartition(kerr.UnknownLeaderEpoch)
			}
			return nil
		})
		var hook sourceHook
		c := env.consumer(startAt(0), kgo.Rack(rack), kgo.WithHooks(&hook))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		require.Equal(t, sentBy(follower, 5), hook.take())
		require.Len(t, env.fetchesAt(stub, leader), 1)
	})
}

// The consumer resets only if the leader also returns OFFSET_OUT_OF_RANGE, and
// sends ListOffsets only to the leader.
func TestFollowerOutOfRangeIsConfirmedByLeader(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		stub := stubPreferredReplica(env, follower, singleRecordBatches(10, 14), always(errorPartition(kerr.OffsetOutOfRange)))
		base := stub.handler
		env.update(func() {
			stub.start = 10
			stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
				if pf.node == leader && pf.offset < 10 && pf.rack == "" {
					return errorPartition(kerr.OffsetOutOfRange)
				}
				return base(pf)
			}
			env.editListOffsets = func(*kmsg.ListOffsetsRequest, *kmsg.ListOffsetsResponse) {
				if node := env.CurrentNode(); node != leader {
					t.Errorf("ListOffsets was sent to broker %d, want the leader", node)
				}
			}
		})
		var resets resetHook
		c := env.consumer(startAt(3), kgo.Rack(rack), rcconsumer.WithHooks(&resets))
		require.Equal(t, offsetRange(10, 14), readOffsets(t, c, 5))
		require.Equal(t, [][2]int64{{3, 10}}, resets.all())
	})
}

func TestFollowerDisconnectFallsBackToLeader(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 4), nil)
		c := env.consumer(startAt(0), kgo.Rack(rack))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		env.update(func() { env.disconnectFetch[follower] = true })
		env.appendLog(stub, singleRecordBatches(5, 9)...)
		began := time.Now()
		require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
		require.Less(t, time.Since(began), time.Second)
		time.Sleep(10 * time.Minute)
		require.LessOrEqual(t, env.fetchesDuring(time.Minute), 130)
		env.update(func() { env.disconnectFetch[follower] = false })
		eventuallyWithin(t, 3*time.Minute, "fetches to return to the follower", func() bool {
			all := env.fetchesOf(stub)
			return all[len(all)-1].node == follower
		})
		before := len(env.fetchesAt(stub, leader))
		time.Sleep(20 * time.Second)
		require.Len(t, env.fetchesAt(stub, leader), before)
	})
}

func TestFollowerTimeoutFallsBackToLeader(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 4), nil)
		c := env.consumer(startAt(0), kgo.Rack(rack))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		env.update(func() { env.hangFetch[follower] = true })
		env.appendLog(stub, singleRecordBatches(5, 9)...)
		began := time.Now()
		require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
		require.Less(t, time.Since(began), 16*time.Second, "kgo's read timeout is 10 s plus its default FetchMaxWait")
	})
}

func TestInvalidPreferredReplicaIsIgnored(t *testing.T) {
	for name, replica := range map[string]int32{"unknown broker": 77, "the leader itself": leader} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
				stub := stubPreferredReplica(env, replica, singleRecordBatches(0, 4), nil)
				var errHook errorHook
				c := env.consumer(startAt(0), kgo.Rack(rack), rcconsumer.WithHooks(&errHook))
				began := time.Now()
				require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
				require.Less(t, time.Since(began), time.Second)
				require.ErrorContains(t, errHook.first(), "preferred read replica")
				require.Empty(t, env.fetchesAt(stub, follower))
				time.Sleep(10 * time.Minute)
				require.LessOrEqual(t, env.fetchesDuring(time.Minute), 130)
				env.Lock()
				defer env.Unlock()
				require.LessOrEqual(t, env.metadataRequests, 40, "Metadata requests in 11 minutes")
			})
		})
	}
}

// Source: KAFKA-14379, where consumers hung after a follower left and rejoined
// the cluster.
func TestFollowerIsReusedAfterRejoiningCluster(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		var removed atomic.Bool
		env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
			resp := env.metadataResponse(req, env.topicID, [2]int32{leader, 3})
			if removed.Load() {
				resp.Brokers = slices.DeleteFunc(resp.Brokers, func(b kmsg.MetadataResponseBroker) bool { return b.NodeID == follower })
			}
			return resp
		})
		stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 4), nil)
		var hook sourceHook
		c := env.consumer(append(fastMetadata, startAt(0), kgo.Rack(rack), kgo.WithHooks(&hook))...)
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		require.Equal(t, sentBy(follower, 5), hook.take())
		removed.Store(true)
		eventually(t, "a fetch from the leader", func() bool { return len(env.fetchesAt(stub, leader)) > 1 })
		env.appendLog(stub, singleRecordBatches(5, 9)...)
		require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
		require.Equal(t, sentBy(leader, 5), hook.take())
		removed.Store(false)
		eventuallyWithin(t, 3*time.Minute, "fetches to return to the follower", func() bool {
			all := env.fetchesOf(stub)
			return all[len(all)-1].node == follower
		})
		env.appendLog(stub, singleRecordBatches(10, 14)...)
		require.Equal(t, offsetRange(10, 14), readOffsets(t, c, 5))
		require.Equal(t, sentBy(follower, 5), hook.take())
	}, kfake.Ports(9092, 9093, 9094))
}

func TestFollowerRemovedWhileThrottledFallsBackToLeader(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		topo := env.stubTopology()
		stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 4), nil)
		env.update(func() { env.throttle[follower] = 30_000 })
		c := env.consumer(append(fastMetadata, startAt(0), kgo.Rack(rack))...)
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		topo.removed.Store(follower)
		env.appendLog(stub, singleRecordBatches(5, 9)...)
		began := time.Now()
		require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
		require.Less(t, time.Since(began), 3*time.Second)
	})
}

// The leader always redirects to a follower that cannot serve the partition.
func TestReplicaRedirectsDoNotBusyLoop(t *testing.T) {
	for name, handler := range map[string]func(partitionFetch) *kmsg.FetchResponseTopicPartition{
		"error":                   always(errorPartition(kerr.NotLeaderForPartition)),
		"out of range":            always(errorPartition(kerr.OffsetOutOfRange)),
		"redirects to itself":     always(redirectTo(follower, 5)),
		"redirects to the leader": always(redirectTo(leader, 5)),
		"lags":                    always(emptyPartition(0, 0)),
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
				env.stubFunc(0, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
					if pf.node == follower {
						return handler(pf)
					}
					return redirectTo(follower, 5) // even without a rack
				})
				env.consumer(startAt(3), kgo.Rack(rack))
				for range 20 {
					require.LessOrEqual(t, env.fetchesDuring(10*time.Second), 50)
				}
				require.Positive(t, env.fetchesDuring(time.Minute), "the consumer must keep fetching")
			})
		})
	}
}

func TestConsumerWaitsForLaggingFollower(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		var lags atomic.Bool
		lags.Store(true)
		stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 9), func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if !lags.Load() {
				return nil
			}
			return emptyPartition(4, 6)
		})
		var resets resetHook
		var hook sourceHook
		c := env.consumer(startAt(6), kgo.Rack(rack), rcconsumer.WithHooks(&resets), kgo.WithHooks(&hook))
		eventually(t, "fetches from the follower", func() bool { return len(env.fetchesAt(stub, follower)) > 2 })
		for range 2 { // shorter than the timeout for an idle follower
			require.LessOrEqual(t, env.fetchesDuring(10*time.Second), 25)
		}
		pos := position(c)
		require.Equal(t, []int64{10, 10}, []int64{pos.LastStableOffset, pos.HighWatermark}, "end offsets must be the leader's")
		require.False(t, pos.CaughtUp())
		lags.Store(false)
		require.Equal(t, offsetRange(6, 9), readOffsets(t, c, 4))
		require.Equal(t, sentBy(follower, 4), hook.take())
		require.Len(t, env.fetchesAt(stub, leader), 1)
		require.Empty(t, resets.all())
	})
}

func TestCorruptFollowerBatchFallsBackToLeader(t *testing.T) {
	intact := batchtest.Log{batchtest.Data(0, 2), batchtest.Data(3, 5), batchtest.Data(6, 8)}
	for name, log := range map[string]batchtest.Log{
		"corrupt":   {batchtest.Data(0, 2), batchtest.Data(3, 5).Flip(30), batchtest.Data(6, 8)},
		"truncated": {batchtest.Data(0, 2).Cut(1)},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
				stubPreferredReplica(env, follower, intact, always(log.Partition(nil)))
				c := env.consumer(startAt(0), kgo.Rack(rack))
				began := time.Now()
				require.Equal(t, offsetRange(0, 8), readOffsets(t, c, 9), "polls must not return the follower's error")
				require.Less(t, time.Since(began), time.Second)
			})
		})
	}
}

// A late response from the former follower must not cause duplicates.
func TestLateFollowerResponseIsIgnored(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 4), nil)
		c := env.consumer(append(fastMetadata, startAt(0), kgo.Rack(rack))...)
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		env.update(func() { env.hangFetch[follower] = true })
		env.appendLog(stub, singleRecordBatches(5, 9)...)
		eventually(t, "a hanging fetch", env.fetchInFlight)
		require.NoError(t, env.MoveTopicPartition(topic, 0, 2))
		env.update(func() {
			stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
				if pf.node == follower {
					return errorPartition(kerr.OffsetOutOfRange)
				}
				return nil
			}
		})
		require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
		env.update(func() { env.hangFetch[follower] = false })
		requireEmptyPoll(t, c, 20*time.Second)
		env.locked(func() { require.Empty(t, env.listOffsets) })
		env.appendLog(stub, singleRecordBatches(10, 14)...)
		require.Equal(t, offsetRange(10, 14), readOffsets(t, c, 5))
	})
}

func TestSeekKeepsPreferredReplica(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		stub := stubPreferredReplica(env, follower, singleRecordBatches(0, 9), nil)
		c := env.consumer(startAt(5), kgo.Rack(rack))
		require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
		seek(c, 0)
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		require.Len(t, env.fetchesAt(stub, leader), 1)
	})
}

// The rack ID applies to a whole Fetch request. Partitions that omit it to avoid
// a failing follower must not keep other partitions on the leader.
func TestFailingFollowersDoNotDisableRackForOthers(t *testing.T) {
	kafkatest.LocalTier(t, "fetches for 20 minutes of virtual time")
	const partitions, fails = 30, 20 * time.Minute
	withEnv(t, 3, partitions, func(t *testing.T, env *testEnv) {
		from := map[int32]kgo.Offset{0: kgo.NewOffset().At(0)}
		var failed atomic.Bool
		good := env.stubFunc(0, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			switch {
			case pf.node == leader && pf.rack != "":
				return redirectTo(follower, 0)
			case pf.node == follower && pf.at > fails && failed.CompareAndSwap(false, true):
				return errorPartition(kerr.KafkaStorageError)
			}
			return nil
		})
		for p := int32(3); p < partitions; p += 3 { // led by the same broker
			from[p] = kgo.NewOffset().At(0)
			env.stubFunc(p, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
				switch {
				case pf.node == leader && pf.rack != "":
					return redirectTo(follower, 0)
				case pf.node == follower && pf.at > time.Duration(p)*20*time.Second: // staggered failures
					return errorPartition(kerr.KafkaStorageError)
				}
				return nil
			})
		}
		env.consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: from}), kgo.Rack(rack))
		eventuallyWithin(t, fails+time.Minute, "the failure", failed.Load)
		before := len(env.fetchesAt(good, follower))
		eventuallyWithin(t, 70*time.Second, "fetches to return to the follower", func() bool { return len(env.fetchesAt(good, follower)) > before })
	})
}
