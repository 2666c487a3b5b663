package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// failFetches stubs partition 0 to fail n fetches and then return records. The
// first failure stores the Metadata request count in *metadata.
func failFetches(env *testEnv, code *kerr.Error, n int) (stub *stubPartition, metadata *int) {
	metadata = new(int)
	stub = env.stub(0, batchtest.Data(0, 4))
	stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
		if pf.nth == 0 {
			*metadata = env.metadataRequests
		}
		if pf.nth < n {
			return errorPartition(code)
		}
		return nil
	}
	return stub, metadata
}

// Sources: Kafka's FetchCollector, handleInitializeErrors; FetcherTest
// testHandleFetchResponseError.
func TestRetriableFetchErrorsAreNotReturned(t *testing.T) {
	tests := []struct {
		code    *kerr.Error
		refresh bool // whether the error triggers a metadata refresh
	}{
		{kerr.NotLeaderForPartition, true},
		{kerr.ReplicaNotAvailable, true},
		{kerr.KafkaStorageError, true},
		{kerr.FencedLeaderEpoch, true},
		{kerr.OffsetNotAvailable, true},
		{kerr.UnknownTopicOrPartition, true},
		{kerr.UnknownTopicID, true},
		{kerr.InconsistentTopicID, true},
		{kerr.UnknownLeaderEpoch, false},
	}
	for _, test := range tests {
		t.Run(test.code.Message, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub, metadata := failFetches(env, test.code, 4)
				var hook errorHook
				c := env.consumer(startAt(0), rcconsumer.WithHooks(&hook))
				require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
				require.Len(t, env.fetchesOf(stub)[:5], 5)
				env.locked(func() {
					require.Equal(t, test.refresh, env.metadataRequests > *metadata)
					require.LessOrEqual(t, env.metadataRequests-*metadata, 5)
				})
				require.True(t, hook.saw(test.code))
			})
		})
	}
}

func TestRepeatedErrorIsReportedOncePerSecond(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stubFunc(0, always(errorPartition(kerr.KafkaStorageError)))
		var hook errorHook
		env.consumer(startAt(0), rcconsumer.WithHooks(&hook))
		time.Sleep(900 * time.Millisecond)
		require.Greater(t, len(env.fetchesOf(stub)), 3)
		require.Len(t, hook.errors(), 1)
	})
}

func TestNonRetriableFetchErrorsAreReturnedAndRetried(t *testing.T) {
	for _, code := range []*kerr.Error{
		kerr.TopicAuthorizationFailed, kerr.CorruptMessage, kerr.UnsupportedVersion, kerr.UnsupportedCompressionType,
		kerr.UnknownServerError,
	} {
		t.Run(code.Message, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				failFetches(env, code, 3)
				c := env.consumer(startAt(0))
				var last time.Time
				for i := range 3 {
					e := pollError(t, c)
					require.ErrorIs(t, e.Err, code)
					require.Equal(t, topic, e.Topic)
					require.Contains(t, e.Err.Error(), "offset 0")
					if i > 0 {
						require.GreaterOrEqual(t, time.Since(last), 200*time.Millisecond)
					}
					last = time.Now()
					require.Equal(t, int64(0), position(c).Next)
				}
				require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
			})
		})
	}
}

func TestKeepRetryableFetchErrors(t *testing.T) {
	for code, kept := range map[*kerr.Error]bool{
		kerr.NotLeaderForPartition: true, kerr.KafkaStorageError: true, kerr.UnknownLeaderEpoch: true,
		kerr.FencedLeaderEpoch: false, // as in kgo
	} {
		t.Run(code.Message, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				failFetches(env, code, 3)
				c := env.consumer(startAt(0), kgo.KeepRetryableFetchErrors())
				failures := 0
				var got []int64
				for len(got) < 5 {
					fs := poll(c, testTimeout)
					require.False(t, timedOut(fs))
					got = append(got, offsets(fs)...)
					fs.EachError(func(_ string, _ int32, err error) {
						require.ErrorIs(t, err, code)
						failures++
					})
				}
				require.Equal(t, offsetRange(0, 4), got)
				require.Equal(t, kept, failures > 0)
				require.LessOrEqual(t, failures, 3)
			})
		})
	}
}

// UNKNOWN_TOPIC_ID is transient for a new topic, but permanent for a deleted one.
func TestSixthConsecutiveUnknownTopicIDIsReturned(t *testing.T) {
	for n, fails := range map[int]bool{5: false, 6: true} {
		t.Run(map[bool]string{false: "five", true: "six"}[fails], func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub, _ := failFetches(env, kerr.UnknownTopicID, n)
				c := env.consumer(startAt(0))
				if fails {
					require.ErrorIs(t, pollError(t, c).Err, kerr.UnknownTopicID)
					require.Len(t, env.fetchesOf(stub), 6)
				}
				require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
			})
		})
	}
}

// Sources: KIP-951; Kafka's FetcherTest
// testWhenFetchResponseReturnsALeaderShipChangeError.
func TestLeaderHintRequiresNewerEpoch(t *testing.T) {
	for _, code := range []*kerr.Error{kerr.NotLeaderForPartition, kerr.FencedLeaderEpoch} {
		for _, newer := range []bool{true, false} {
			t.Run(code.Message+map[bool]string{true: " newer", false: " stale"}[newer], func(t *testing.T) {
				withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
					old := env.LeaderFor(topic, 0)
					stub := env.stub(0, batchtest.Data(0, 4))
					metadata, between := 0, 0
					stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
						switch pf.nth {
						case 0:
							metadata = env.metadataRequests
							sp := errorPartition(code)
							sp.CurrentLeader.LeaderID, sp.CurrentLeader.LeaderEpoch = 1-old, pf.epoch
							if newer {
								sp.CurrentLeader.LeaderEpoch++
							}
							return sp
						case 1:
							between = env.metadataRequests - metadata
						}
						return nil
					}
					c := env.consumer(startAt(0))
					require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
					want := old
					if newer {
						want = 1 - old
					}
					reqs := env.fetchesOf(stub)
					require.Equal(t, want, reqs[1].node)
					if newer {
						require.Zero(t, between, "following a hint needs no Metadata request")
					}
					require.Equal(t, newer, reqs[1].epoch > reqs[0].epoch)
					time.Sleep(5 * time.Second) // stale metadata must not override the hint
					reqs = env.fetchesOf(stub)
					require.Equal(t, want, reqs[len(reqs)-1].node)
				})
			})
		}
	}
}

// A top-level error also triggers a metadata refresh. Sources: KAFKA-8052
// (session errors), Kafka's FetcherTest testHandleFetchResponseError.
func TestTopLevelFetchErrorIsRetried(t *testing.T) {
	for _, code := range []*kerr.Error{
		kerr.FetchSessionIDNotFound, kerr.InvalidFetchSessionEpoch, kerr.FetchSessionTopicIDError, kerr.UnknownServerError,
	} {
		t.Run(code.Message, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.stub(0, batchtest.Data(0, 4))
				n, metadata := 3, 0
				env.editFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
					if n == 3 {
						metadata = env.metadataRequests
					}
					if n--; n >= 0 {
						resp.ErrorCode, resp.Topics = code.Code, nil
					}
				}
				var hook errorHook
				c := env.consumer(startAt(0), rcconsumer.WithHooks(&hook))
				require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
				require.True(t, hook.saw(code))
				require.LessOrEqual(t, env.fetchCount(), 5)
				env.locked(func() { require.Greater(t, env.metadataRequests, metadata) })
			})
		})
	}
}

func TestConsumerFollowsLeaderChanges(t *testing.T) {
	withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
		c := env.consumer(kgo.ConsumeTopics(topic))
		next := int64(0)
		for round := range 6 {
			env.produce(topic, 0, "a", "b")
			require.Equal(t, offsetRange(next, next+1), readOffsets(t, c, 2))
			end := env.beginTxn(topic, 0, "dropped")
			require.NoError(t, env.MoveTopicPartition(topic, 0, int32(round%3)))
			end(false)
			next += 4
		}
		waitForPosition(t, c, next)
	})
}

// A dead leader never responds, so waiting for its in-flight Fetch would stall
// the partition.
func TestLeaderChangeDoesNotWaitForInFlightFetch(t *testing.T) {
	withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
		old := env.LeaderFor(topic, 0)
		stub := env.stub(0)
		stub.hw = 5
		c := env.consumer(startAt(0), kgo.FetchMaxWait(time.Hour), kgo.MetadataMaxAge(time.Second))
		eventually(t, "a fetch in flight", func() bool { return env.fetchCount() == 1 })
		require.NoError(t, env.MoveTopicPartition(topic, 0, 1-old))
		eventually(t, "a fetch from the new leader", func() bool { return env.fetchCount() == 2 })
		require.Less(t, env.elapsed(), 5*time.Second)
		env.update(func() { stub.log, stub.lso = batchtest.Log{batchtest.Data(0, 4)}, 5 }) // both brokers respond
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		requireEmptyPoll(t, c, 10*time.Second)
		require.Equal(t, 1-old, env.fetchesOf(stub)[1].node)
	})
}

// A leader election takes time, so it usually completes while the consumer is
// backing off from the dead broker.
func TestNewLeaderIsFoundDuringBackoff(t *testing.T) {
	withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
		old := env.LeaderFor(topic, 0)
		env.stub(0, batchtest.Data(0, 4))
		env.update(func() { env.disconnectFetch[old] = true })
		c := env.consumer(startAt(0), kgo.RetryBackoffFn(func(int) time.Duration { return testTimeout / 2 }))
		eventually(t, "a failed fetch", func() bool { return env.fetchCount() == 1 })
		requireEmptyPoll(t, c, 6*time.Second)
		require.NoError(t, env.MoveTopicPartition(topic, 0, 1-old))
		movedAt := time.Now()
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		require.Less(t, time.Since(movedAt), 2*time.Second)
	})
}

func TestOversizedFetchRequestIsReturnedToPolls(t *testing.T) {
	withEnv(t, 1, 90, func(t *testing.T, env *testEnv) {
		opts := []kgo.Opt{kgo.ConsumeTopics(topic), kgo.ConsumeStartOffset(kgo.NewOffset().At(0)), kgo.BrokerMaxWriteBytes(2048), kgo.ProducerBatchMaxBytes(512)}
		require.ErrorContains(t, poll(env.kgoClient(opts...), time.Minute).Err(), "BrokerMaxWriteBytes", "kgo")
		require.ErrorContains(t, poll(env.consumer(opts...), time.Minute).Err(), "BrokerMaxWriteBytes")
	})
}
