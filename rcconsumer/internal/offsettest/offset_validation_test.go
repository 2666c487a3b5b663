package offsettest

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
	"example.com/readcommitted/rcconsumer/internal/testhook"
)

// Source: Kafka's OffsetsForLeaderEpochUtils, handleResponse.
func TestRetriableValidationErrorsAreNotReturned(t *testing.T) {
	for _, code := range []*kerr.Error{
		kerr.NotLeaderForPartition, kerr.FencedLeaderEpoch, kerr.UnknownLeaderEpoch, kerr.OffsetNotAvailable,
		kerr.ReplicaNotAvailable, kerr.KafkaStorageError, kerr.LeaderNotAvailable, kerr.UnknownTopicOrPartition,
	} {
		t.Run(code.Message, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, batchtest.Data(0, 4))
				env.FailEpochQueries(code, 4)
				var hook rctest.ErrorHook
				c := env.Consumer(rctest.AtEpoch(0, 0), rcconsumer.WithHooks(&hook))
				rctest.Eventually(t, "the first error", func() bool { return hook.Saw(code) })
				before := 0
				env.Locked(func() { before = env.MetadataRequests })
				require.Empty(t, env.FetchesOf(stub))
				require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
				require.Len(t, env.EpochQueries(), 5)
				env.Locked(func() { require.Greater(t, env.MetadataRequests, before) })
			})
		})
	}
}

func TestNonRetriableValidationErrorIsReturned(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 4))
		env.FailEpochQueries(kerr.TopicAuthorizationFailed, 3)
		c := env.Consumer(rctest.AtEpoch(0, 0))
		var last time.Time
		for i := range 3 {
			e := rctest.PollError(t, c)
			require.ErrorIs(t, e.Err, kerr.TopicAuthorizationFailed)
			require.Contains(t, e.Err.Error(), "epoch 0")
			if i > 0 {
				require.GreaterOrEqual(t, time.Since(last), 100*time.Millisecond)
			}
			last = time.Now()
		}
		require.Empty(t, env.FetchesOf(stub))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
	})
}

func TestValidationFailuresBackOff(t *testing.T) {
	for _, code := range []*kerr.Error{kerr.UnknownLeaderEpoch, kerr.TopicAuthorizationFailed} {
		t.Run(code.Message, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, batchtest.Data(0, 4))
				env.FailEpochQueries(code, 1<<30)
				env.Consumer(rctest.AtEpoch(0, 0))
				time.Sleep(20 * time.Second)
				require.NotEmpty(t, env.EpochQueries())
				require.LessOrEqual(t, len(env.EpochQueries()), 14)
				require.Empty(t, env.FetchesOf(stub))
			})
		})
	}
}

func TestValidationRetriesOmittedPartition(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		env.Update(func() { env.Epochs.Omit = 2 })
		var hook rctest.ErrorHook
		c := env.Consumer(rctest.AtEpoch(0, 0), rcconsumer.WithHooks(&hook))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		require.ErrorContains(t, errors.Join(hook.Errors()...), "partition missing from the response")
		require.Len(t, env.EpochQueries(), 3)
	})
}

// Before v3, OffsetForLeaderEpoch requires a cluster ACL. The Java client also
// skips validation in that case.
func TestValidationIsSkippedForOldVersions(t *testing.T) {
	versions := func(epochs int16) kgo.Opt {
		v := kversion.Stable()
		v.SetMaxKeyVersion(int16(kmsg.OffsetForLeaderEpoch), epochs)
		return kgo.MaxVersions(v)
	}
	for name, opt := range map[string]kgo.Opt{"client limited to v2": versions(2), "API disabled": versions(-1)} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, batchtest.Data(0, 4))
				var hook rctest.ErrorHook
				c := env.Consumer(rctest.AtEpoch(0, 0), opt, rcconsumer.WithHooks(&hook))
				require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
				require.Empty(t, env.EpochQueries())
				require.Empty(t, hook.Errors())
			})
		})
	}
	t.Run("broker limited to v2", func(t *testing.T) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			env.Stub(0, batchtest.Data(0, 4))
			advertiseMaxVersion(env, t, int16(kmsg.OffsetForLeaderEpoch), 2)
			env.FailEpochQueries(kerr.ClusterAuthorizationFailed, 1<<30)
			c := env.Consumer(rctest.AtEpoch(0, 0))
			require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
			require.Len(t, env.EpochQueries(), 1)
			require.Equal(t, int16(2), env.EpochQueries()[0].Version)
		})
	})
}

// advertiseMaxVersion makes the brokers advertise a lower maximum version of an API.
func advertiseMaxVersion(env *rctest.Env, t *testing.T, key, limit int16) {
	t.Helper()
	cl := env.KgoClient()
	kresp, err := cl.Request(t.Context(), kmsg.NewPtrApiVersionsRequest())
	require.NoError(t, err)
	cl.Close()
	keys := kresp.(*kmsg.ApiVersionsResponse).ApiKeys
	for i := range keys {
		if keys[i].ApiKey == key {
			keys[i].MinVersion = 0
			keys[i].MaxVersion = limit
		}
	}
	env.ControlKey(int16(kmsg.ApiVersions), func(req kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		resp := req.ResponseKind().(*kmsg.ApiVersionsResponse)
		resp.ApiKeys = keys
		return resp, nil, true
	})
}

func TestValidationIsSkippedWithoutLeaderEpochs(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		env.StubLeaders([2]int32{0, -1})
		c := env.Consumer(append(rctest.FastMetadata, rctest.AtEpoch(0, 4))...)
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
		require.Empty(t, env.EpochQueries())
	})
}

func TestBatchesWithoutALeaderEpochAreNotValidated(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 0, rctest.EpochLog(3, 0, 4), rctest.EpochLog(-1, 5, 9))
		setLeaders := env.StubLeaders([2]int32{0, 7})
		env.StubEpochEnds(rctest.EpochEnds{3: rctest.EpochEnd(3, 5)})
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0))...)
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
		require.Equal(t, int32(-1), rctest.Position(c).NextEpoch)
		env.ReplaceLog(stub, 8, rctest.EpochLog(3, 0, 4), rctest.EpochLog(-1, 5, 14))
		setLeaders([2]int32{0, 8})
		require.Equal(t, rctest.OffsetRange(10, 14), rctest.ReadOffsets(t, c, 5))
		require.Empty(t, env.EpochQueries())
	})
}

func TestMetadataWithoutEpochKeepsKnownEpoch(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 4))
		setLeaders := env.StubLeaders([2]int32{0, 7})
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0))...)
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		setLeaders([2]int32{0, -1})
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
		setLeaders([2]int32{1, -1})
		rctest.Eventually(t, "a fetch from the new leader", func() bool { reqs := env.FetchesOf(stub); return reqs[len(reqs)-1].Node == 1 })
		for _, pf := range env.FetchesOf(stub) {
			require.Equal(t, int32(7), pf.Epoch)
		}
		require.Empty(t, env.EpochQueries())
	})
}

// As in KAFKA-7703, the late response refers to an obsolete position.
func TestSeekOverridesInFlightValidation(t *testing.T) {
	for name, epoch := range map[string]int32{"without an epoch": -1, "with an epoch": 3} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0)
				env.ReplaceLog(stub, 5, rctest.EpochLog(3, 0, 39), rctest.EpochLog(5, 40, 49))
				env.StubLeaders([2]int32{0, 5})
				env.StubEpochEnds(rctest.EpochEnds{4: rctest.EpochEnd(4, 10), 3: rctest.EpochEnd(3, 40)})
				release := env.BlockEpochResponses(0)
				var hook rctest.ResetHook
				c := env.Consumer(rctest.AtEpoch(30, 4), rcconsumer.WithHooks(&hook))
				rctest.Eventually(t, "the request", func() bool { return len(env.EpochQueries()) == 1 })
				c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Epoch: epoch, Offset: 35}}})
				if epoch < 0 {
					require.Equal(t, rctest.OffsetRange(35, 49), rctest.ReadOffsets(t, c, 15))
				} else {
					rctest.RequireEmptyPoll(t, c, 2*time.Second)
					require.Empty(t, env.FetchesOf(stub))
					require.Len(t, env.EpochQueries(), 1, "only one validation may be in flight")
				}
				release()
				if epoch >= 0 {
					require.Equal(t, rctest.OffsetRange(35, 49), rctest.ReadOffsets(t, c, 15))
					require.Len(t, env.EpochQueries(), 2)
				}
				rctest.RequireEmptyPoll(t, c, 10*time.Second)
				require.Empty(t, hook.All())
				require.Equal(t, int64(50), rctest.Position(c).Next)
			})
		})
	}
}

func TestValidationDoesNotWaitForOldLeader(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 0, rctest.EpochLog(4, 0, 99))
		setLeaders := env.StubLeaders([2]int32{0, 4})
		env.Update(func() {
			env.Epochs.Handler = func(q rctest.EpochQuery) *kmsg.OffsetForLeaderEpochResponseTopicPartition {
				return rctest.EpochEnd(4, 60+20*int64(q.Node))
			}
		})
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 99), rctest.ReadOffsets(t, c, 100))
		release := env.BlockEpochResponses(0)
		env.ReplaceLog(stub, 5, rctest.EpochLog(4, 0, 59))
		setLeaders([2]int32{0, 5})
		rctest.Eventually(t, "the request to the old leader", func() bool { return len(env.EpochQueries()) == 1 })
		start := time.Now()
		env.ReplaceLog(stub, 6, rctest.EpochLog(4, 0, 79), rctest.EpochLog(6, 80, 89))
		setLeaders([2]int32{1, 6})
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, rctest.PollError(t, c).Err, &lost)
		require.Less(t, time.Since(start), 4*time.Second)
		require.Equal(t, int64(80), lost.ResetTo)
		require.Equal(t, int32(1), env.EpochQueries()[1].Node)
		release()
		require.Equal(t, rctest.OffsetRange(80, 89), rctest.ReadOffsets(t, c, 10))
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
	})
}

func TestLateValidationResponseCausesNoExtraRequest(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 0, rctest.EpochLog(4, 0, 99))
		setLeaders := env.StubLeaders([2]int32{0, 4})
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 99), rctest.ReadOffsets(t, c, 100))
		releaseOld, releaseNew := env.BlockEpochResponses(0), env.BlockEpochResponses(1)
		env.ReplaceLog(stub, 6, rctest.EpochLog(4, 0, 99), rctest.EpochLog(6, 100, 109))
		setLeaders([2]int32{0, 5})
		rctest.Eventually(t, "the request to the old leader", func() bool { return len(env.EpochQueries()) == 1 })
		setLeaders([2]int32{1, 6})
		rctest.Eventually(t, "the request to the new leader", func() bool { return len(env.EpochQueries()) == 2 })
		releaseOld()
		rctest.RequireEmptyPoll(t, c, 2*time.Second)
		require.Len(t, env.EpochQueries(), 2)
		releaseNew()
		require.Equal(t, rctest.OffsetRange(100, 109), rctest.ReadOffsets(t, c, 10))
		require.Len(t, env.EpochQueries(), 2)
	})
}

func TestPausedPartitionIsValidatedBeforeResuming(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 0, rctest.EpochLog(4, 0, 99))
		setLeaders := env.StubLeaders([2]int32{0, 4})
		env.StubEpochEnds(rctest.EpochEnds{4: rctest.EpochEnd(4, 60)})
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0))...)
		require.Equal(t, rctest.OffsetRange(0, 79), rctest.Offsets(c.PollRecords(t.Context(), 80)))
		release := env.BlockEpochResponses(0)
		env.ReplaceLog(stub, 5, rctest.EpochLog(4, 0, 59), rctest.EpochLog(5, 60, 119))
		setLeaders([2]int32{0, 5})
		rctest.Eventually(t, "the request", func() bool { return len(env.EpochQueries()) == 1 })
		c.PauseFetchTopics(rctest.Topic)
		release()
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		c.ResumeFetchTopics(rctest.Topic)
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, rctest.PollError(t, c).Err, &lost)
		require.Equal(t, [2]int64{80, 60}, [2]int64{lost.ConsumedTo, lost.ResetTo})
		require.Equal(t, rctest.OffsetRange(60, 119), rctest.ReadOffsets(t, c, 60))
	})
}

// When the fetch offset rewinds to the application's position, validation must
// use the epoch at that position, which may have a different end offset.
func TestRewoundFetchOffsetIsValidatedWithItsEpoch(t *testing.T) {
	run := func(name string, log batchtest.Log, goBack func(*testing.T, *rcconsumer.Consumer)) {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0)
				env.ReplaceLog(stub, 0, log)
				setLeaders := env.StubLeaders([2]int32{0, 7})
				c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0))...)
				rctest.Eventually(t, "the whole log to be fetched", func() bool { return rctest.Position(c).HighWatermark == 30 })
				require.Equal(t, rctest.OffsetRange(0, 9), rctest.Offsets(c.PollRecords(t.Context(), 10)))
				env.ReplaceLog(stub, 8, rctest.EpochLog(3, 0, 19), rctest.EpochLog(8, 20, 39))
				goBack(t, c)
				setLeaders([2]int32{0, 8})
				require.Equal(t, rctest.OffsetRange(10, 39), rctest.ReadIgnoringErrors(t, c, 30))
				reqs := env.EpochQueries()
				require.Len(t, reqs, 1)
				require.Equal(t, int32(3), reqs[0].Epoch)
			})
		})
	}
	run("eviction", slices.Concat(rctest.EpochLog(3, 0, 19), rctest.EpochLog(7, 20, 29)), func(_ *testing.T, c *rcconsumer.Consumer) {
		c.PauseFetchTopics(rctest.Topic)
		testhook.Evict(c, rctest.Topic, 0)
		c.ResumeFetchTopics(rctest.Topic)
	})
	bad := batchtest.Log{rctest.UndecodableBatch().LeaderEpoch(3)}
	run("corrupt batch", slices.Concat(rctest.EpochLog(3, 0, 9), bad, rctest.EpochLog(7, 20, 29)), func(t *testing.T, c *rcconsumer.Consumer) {
		var corrupt *rcconsumer.BatchError
		require.ErrorAs(t, rctest.PollError(t, c).Err, &corrupt)
	})
}

func TestEvictionAfterTruncationRestoresEpoch(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 0, rctest.EpochLog(4, 0, 99))
		setLeaders := env.StubLeaders([2]int32{0, 4})
		env.StubEpochEnds(rctest.EpochEnds{4: rctest.EpochEnd(4, 60), 5: rctest.EpochEnd(5, 70)})
		var hook rctest.ResetHook
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0), rcconsumer.WithHooks(&hook))...)
		require.Equal(t, rctest.OffsetRange(0, 99), rctest.ReadOffsets(t, c, 100))
		env.ReplaceLog(stub, 5, rctest.EpochLog(4, 0, 59), rctest.EpochLog(5, 60, 79))
		setLeaders([2]int32{0, 5})
		rctest.Eventually(t, "the truncation and the following records", func() bool {
			return len(hook.All()) == 1 && rctest.Position(c).HighWatermark == 80
		})
		env.ReplaceLog(stub, 6, rctest.EpochLog(4, 0, 59), rctest.EpochLog(5, 60, 69), rctest.EpochLog(6, 70, 89))
		c.PauseFetchTopics(rctest.Topic)
		testhook.Evict(c, rctest.Topic, 0)
		setLeaders([2]int32{0, 6})
		rctest.Eventually(t, "the request", func() bool { return len(env.EpochQueries()) == 2 })
		require.Equal(t, int32(4), env.EpochQueries()[1].Epoch)
		c.ResumeFetchTopics(rctest.Topic)
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, rctest.PollError(t, c).Err, &lost)
		require.Equal(t, rctest.OffsetRange(60, 89), rctest.ReadOffsets(t, c, 30))
	})
}

func TestPositionKeepsEpochAcrossOffsetGap(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 0, rctest.EpochLog(3, 0, 4))
		env.StubLeaders([2]int32{0, 3})
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		env.ReplaceLog(stub, 0, rctest.EpochLog(3, 0, 4), rctest.EpochLog(3, 10, 14))
		rctest.Eventually(t, "the position to pass the gap", func() bool { return rctest.Position(c).Next == 10 })
		require.Equal(t, int32(3), rctest.Position(c).NextEpoch)
	})
}

func TestSecondTruncationKeepsPendingDataLossError(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 0, rctest.EpochLog(4, 0, 99))
		setLeaders := env.StubLeaders([2]int32{0, 4})
		env.StubEpochEnds(rctest.EpochEnds{4: rctest.EpochEnd(4, 60), 5: rctest.EpochEnd(5, 70)})
		var hook rctest.ResetHook
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0), rcconsumer.WithHooks(&hook))...)
		require.Equal(t, rctest.OffsetRange(0, 99), rctest.ReadOffsets(t, c, 100))
		env.ReplaceLog(stub, 5, rctest.EpochLog(4, 0, 59), rctest.EpochLog(5, 60, 79))
		setLeaders([2]int32{0, 5})
		rctest.Eventually(t, "the first truncation and the following records", func() bool {
			return len(hook.All()) == 1 && rctest.Position(c).HighWatermark == 80
		})
		env.ReplaceLog(stub, 6, rctest.EpochLog(4, 0, 59), rctest.EpochLog(5, 60, 69), rctest.EpochLog(6, 70, 89))
		setLeaders([2]int32{0, 6})
		rctest.Eventually(t, "the new end offset", func() bool { return rctest.Position(c).HighWatermark == 90 })
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, rctest.PollError(t, c).Err, &lost)
		require.Equal(t, [2]int64{100, 60}, [2]int64{lost.ConsumedTo, lost.ResetTo})
		for i, r := range rctest.Read(t, c, 30) {
			require.Equal(t, int64(60+i), r.Offset)
			require.Equal(t, r.Offset >= 70, r.LeaderEpoch == 6)
		}
		require.Len(t, hook.All(), 1, "the second truncation affected no returned record")
	})
}

func TestHangingValidationDoesNotDelayOtherBrokers(t *testing.T) {
	rctest.WithEnv(t, 2, 4, func(t *testing.T, env *rctest.Env) {
		var hook rctest.ErrorHook
		from := make(map[int32]kgo.Offset)
		for p := range int32(4) {
			env.Stub(p, batchtest.Data(0, 4))
			from[p] = kgo.NewOffset().At(0).WithEpoch(0)
		}
		release := env.BlockEpochResponses(1)
		began := time.Now()
		c := env.Consumer(rcconsumer.WithHooks(&hook), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: from}))
		for _, r := range rctest.Read(t, c, 10) {
			require.Zero(t, r.Partition%2)
		}
		require.Less(t, time.Since(began), time.Second)
		before := 0
		env.Locked(func() { before = env.MetadataRequests })
		rctest.RequireEmptyPoll(t, c, 40*time.Second)
		env.Locked(func() {
			require.Greater(t, env.MetadataRequests, before+10, "metadata must be refreshed in case the leader changed")
			require.LessOrEqual(t, env.Epochs.Requests, 6, "partitions must be batched into one request per leader")
			require.GreaterOrEqual(t, env.Epochs.Requests, 3)
		})
		hookErr := errors.Join(hook.Errors()...)
		require.ErrorContains(t, hookErr, "offset for leader epoch 0")
		release()
		for _, r := range rctest.Read(t, c, 10) {
			require.NotZero(t, r.Partition%2)
		}
	})
}

// A leader hint also carries a newer leader epoch (KIP-951).
func TestLeaderHintTriggersValidation(t *testing.T) {
	rctest.WithEnv(t, 2, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 0, rctest.EpochLog(4, 0, 99))
		setLeaders := env.StubLeaders([2]int32{0, 4})
		env.StubEpochEnds(rctest.EpochEnds{4: rctest.EpochEnd(4, 60)})
		c := env.Consumer(rctest.StartAt(0)) // no periodic metadata refresh during the test
		require.Equal(t, rctest.OffsetRange(0, 99), rctest.ReadOffsets(t, c, 100))
		setLeaders([2]int32{1, 5})
		env.ReplaceLog(stub, 5, rctest.EpochLog(4, 0, 59), rctest.EpochLog(5, 60, 109))
		env.Update(func() {
			stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
				if pf.Node == 1 {
					return nil
				}
				sp := rctest.ErrorPartition(kerr.NotLeaderForPartition)
				sp.CurrentLeader.LeaderID = 1
				sp.CurrentLeader.LeaderEpoch = 5
				return sp
			}
		})
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, rctest.PollError(t, c).Err, &lost)
		require.Equal(t, rctest.OffsetRange(60, 109), rctest.ReadOffsets(t, c, 50))
		for _, pf := range env.FetchesOf(stub) {
			require.False(t, pf.Node == 1 && pf.Offset == 100)
		}
		require.Len(t, env.EpochQueries(), 1)
		require.True(t, strings.HasPrefix(lost.Error(), "topic t partition 0"))
	})
}

func TestSeekWithoutAnEpochIsNotATruncation(t *testing.T) {
	rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
		env.ReplaceLog(env.Stub(0), 1, rctest.EpochLog(0, 0, 9), rctest.EpochLog(1, 10, 99))
		env.StubLeaders([2]int32{0, 1})
		env.StubEpochEnds(rctest.EpochEnds{0: rctest.EpochEnd(0, 10)})
		c := start(rctest.StartAt(0))
		rctest.CollectRecords(t, c, 100)
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Offset: 80}}})
		require.Equal(t, rctest.OffsetRange(80, 99), rctest.Offsets(rctest.Poll(c, rctest.Timeout)))
	})
}

func TestSeeksOfOneCallShareAValidation(t *testing.T) {
	kafkatest.Slow(t)
	const partitions, calls = 500, 10
	rctest.WithEnv(t, 1, partitions, func(t *testing.T, env *rctest.Env) {
		to := map[int32]kgo.EpochOffset{}
		for p := range int32(partitions) {
			to[p] = kgo.EpochOffset{Epoch: 3, Offset: 0}
		}
		env.StubLeaders(slices.Repeat([][2]int32{{0, 3}}, partitions)...)
		env.StubQuietPartitions(partitions)
		env.StubEpochEnds(map[int32]*kmsg.OffsetForLeaderEpochResponseTopicPartition{3: rctest.EpochEnd(3, 0)})
		link := env.NewLink()
		c := env.Consumer(rctest.FirstPartitions(partitions), link.Option())
		env.Sleep(5 * time.Second)
		for range calls {
			rctest.Drain(c)
			c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: to})
			env.Sleep(2 * time.Second)
		}
		require.Equal(t, calls, link.Traffic().Requests[kmsg.OffsetForLeaderEpoch])
	})
}
