package fetchtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// failFetches stubs partition 0 to fail n fetches and then return records. The
// first failure stores the Metadata request count in *metadata.
func failFetches(env *rctest.Env, code *kerr.Error, n int) (stub *rctest.StubPartition, metadata *int) {
	metadata = new(int)
	stub = env.Stub(0, batchtest.Data(0, 4))
	stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
		if pf.Nth == 0 {
			*metadata = env.MetadataRequests
		}
		if pf.Nth < n {
			return rctest.ErrorPartition(code)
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
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub, metadata := failFetches(env, test.code, 4)
				var hook rctest.ErrorHook
				c := env.Consumer(rctest.StartAt(0), rcconsumer.WithHooks(&hook))
				require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
				require.Len(t, env.FetchesOf(stub)[:5], 5)
				env.Locked(func() {
					require.Equal(t, test.refresh, env.MetadataRequests > *metadata)
					require.LessOrEqual(t, env.MetadataRequests-*metadata, 5)
				})
				require.True(t, hook.Saw(test.code))
			})
		})
	}
}

func TestRepeatedErrorIsReportedOncePerSecond(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.StubFunc(0, rctest.Always(rctest.ErrorPartition(kerr.KafkaStorageError)))
		var hook rctest.ErrorHook
		env.Consumer(rctest.StartAt(0), rcconsumer.WithHooks(&hook))
		time.Sleep(900 * time.Millisecond)
		require.Greater(t, len(env.FetchesOf(stub)), 3)
		require.Len(t, hook.Errors(), 1)
	})
}

func TestNonRetriableFetchErrorsAreReturnedAndRetried(t *testing.T) {
	for _, code := range []*kerr.Error{
		kerr.TopicAuthorizationFailed, kerr.CorruptMessage, kerr.UnsupportedVersion, kerr.UnsupportedCompressionType,
		kerr.UnknownServerError,
	} {
		t.Run(code.Message, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				failFetches(env, code, 3)
				c := env.Consumer(rctest.StartAt(0))
				var last time.Time
				for i := range 3 {
					e := rctest.PollError(t, c)
					require.ErrorIs(t, e.Err, code)
					require.Equal(t, rctest.Topic, e.Topic)
					require.Contains(t, e.Err.Error(), "offset 0")
					if i > 0 {
						require.GreaterOrEqual(t, time.Since(last), 200*time.Millisecond)
					}
					last = time.Now()
					require.Equal(t, int64(0), rctest.Position(c).Next)
				}
				require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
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
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				failFetches(env, code, 3)
				c := env.Consumer(rctest.StartAt(0), kgo.KeepRetryableFetchErrors())
				failures := 0
				var got []int64
				for len(got) < 5 {
					fs := rctest.Poll(c, rctest.Timeout)
					require.False(t, rctest.TimedOut(fs))
					got = append(got, rctest.Offsets(fs)...)
					fs.EachError(func(_ string, _ int32, err error) {
						require.ErrorIs(t, err, code)
						failures++
					})
				}
				require.Equal(t, rctest.OffsetRange(0, 4), got)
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
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub, _ := failFetches(env, kerr.UnknownTopicID, n)
				c := env.Consumer(rctest.StartAt(0))
				if fails {
					require.ErrorIs(t, rctest.PollError(t, c).Err, kerr.UnknownTopicID)
					require.Len(t, env.FetchesOf(stub), 6)
				}
				require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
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
				rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
					old := env.LeaderFor(rctest.Topic, 0)
					stub := env.Stub(0, batchtest.Data(0, 4))
					metadata, between := 0, 0
					stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
						switch pf.Nth {
						case 0:
							metadata = env.MetadataRequests
							sp := rctest.ErrorPartition(code)
							sp.CurrentLeader.LeaderID = 1 - old
							sp.CurrentLeader.LeaderEpoch = pf.Epoch
							if newer {
								sp.CurrentLeader.LeaderEpoch++
							}
							return sp
						case 1:
							between = env.MetadataRequests - metadata
						}
						return nil
					}
					c := env.Consumer(rctest.StartAt(0))
					require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
					want := old
					if newer {
						want = 1 - old
					}
					reqs := env.FetchesOf(stub)
					require.Equal(t, want, reqs[1].Node)
					if newer {
						require.Zero(t, between, "following a hint needs no Metadata request")
					}
					require.Equal(t, newer, reqs[1].Epoch > reqs[0].Epoch)
					time.Sleep(5 * time.Second) // stale metadata must not override the hint
					reqs = env.FetchesOf(stub)
					require.Equal(t, want, reqs[len(reqs)-1].Node)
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
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, batchtest.Data(0, 4))
				n, metadata := 3, 0
				env.EditFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
					if n == 3 {
						metadata = env.MetadataRequests
					}
					n--
					if n >= 0 {
						resp.ErrorCode = code.Code
						resp.Topics = nil
					}
				}
				var hook rctest.ErrorHook
				c := env.Consumer(rctest.StartAt(0), rcconsumer.WithHooks(&hook))
				require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
				require.True(t, hook.Saw(code))
				require.LessOrEqual(t, env.FetchCount(), 5)
				env.Locked(func() { require.Greater(t, env.MetadataRequests, metadata) })
			})
		})
	}
}

func TestConsumerFollowsLeaderChanges(t *testing.T) {
	rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		next := int64(0)
		for round := range 6 {
			env.Produce(rctest.Topic, 0, "a", "b")
			require.Equal(t, rctest.OffsetRange(next, next+1), rctest.ReadOffsets(t, c, 2))
			end := env.BeginTxn(rctest.Topic, 0, "dropped")
			require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, int32(round%3)))
			end(false)
			next += 4
		}
		rctest.WaitForPosition(t, c, next)
	})
}

// A dead leader never responds, so waiting for its in-flight Fetch would stall
// the partition.
func TestLeaderChangeDoesNotWaitForInFlightFetch(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		old := env.LeaderFor(rctest.Topic, 0)
		stub := env.Stub(0)
		stub.HW = 5
		c := env.Consumer(rctest.StartAt(0), kgo.FetchMaxWait(time.Hour), kgo.MetadataMaxAge(time.Second))
		rctest.Eventually(t, "a long poll in flight", func() bool { // a short poll may precede it
			return slices.ContainsFunc(env.FetchesSince(0), func(f *rctest.RecordedFetch) bool { return f.Req.MaxWaitMillis >= 5000 })
		})
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 1-old))
		rctest.Eventually(t, "a fetch from the new leader", func() bool { return len(env.FetchesAt(stub, 1-old)) > 0 })
		require.Less(t, env.Elapsed(), 5*time.Second)
		env.Update(func() {
			stub.Log = batchtest.Log{batchtest.Data(0, 4)}
			stub.LSO = 5
		}) // both brokers respond
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
	})
}

// A leader election takes time, so it usually completes while the consumer is
// backing off from the dead broker.
func TestNewLeaderIsFoundDuringBackoff(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		old := env.LeaderFor(rctest.Topic, 0)
		env.Stub(0, batchtest.Data(0, 4))
		env.Update(func() { env.DisconnectFetch[old] = true })
		c := env.Consumer(rctest.StartAt(0), kgo.RetryBackoffFn(func(int) time.Duration { return rctest.Timeout / 2 }))
		rctest.Eventually(t, "a failed fetch", func() bool { return env.FetchCount() == 1 })
		rctest.RequireEmptyPoll(t, c, 6*time.Second)
		require.NoError(t, env.MoveTopicPartition(rctest.Topic, 0, 1-old))
		movedAt := time.Now()
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		require.Less(t, time.Since(movedAt), 2*time.Second)
	})
}

func TestOversizedFetchRequestIsReturnedToPolls(t *testing.T) {
	rctest.WithEnv(t, 1, 90, func(t *testing.T, env *rctest.Env) {
		opts := []kgo.Opt{kgo.ConsumeTopics(rctest.Topic), kgo.ConsumeStartOffset(kgo.NewOffset().At(0)), kgo.BrokerMaxWriteBytes(2048), kgo.ProducerBatchMaxBytes(512)}
		opts = append(opts, kgo.DisableFetchSessions()) // kgo could add the partitions in several small requests
		if kgotest.IsTested() {
			require.ErrorContains(t, rctest.Poll(env.KgoClient(opts...), time.Minute).Err(), "BrokerMaxWriteBytes", "kgo")
		}
		c := env.Consumer(opts...)
		require.ErrorContains(t, rctest.Poll(c, time.Minute).Err(), "BrokerMaxWriteBytes")
		env.Sleep(time.Minute)
		require.Contains(t, fmt.Sprint(c.Health().Reasons), "request exceeds BrokerMaxWriteBytes")
	})
}
