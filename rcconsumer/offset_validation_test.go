package rcconsumer_test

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

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// Source: Kafka's OffsetsForLeaderEpochUtils, handleResponse.
func TestRetriableValidationErrorsAreNotReturned(t *testing.T) {
	for _, code := range []*kerr.Error{
		kerr.NotLeaderForPartition, kerr.FencedLeaderEpoch, kerr.UnknownLeaderEpoch, kerr.OffsetNotAvailable,
		kerr.ReplicaNotAvailable, kerr.KafkaStorageError, kerr.LeaderNotAvailable, kerr.UnknownTopicOrPartition,
	} {
		t.Run(code.Message, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, batchtest.Data(0, 4))
				env.failEpochQueries(code, 4)
				var hook errorHook
				c := env.consumer(atEpoch(0, 0), rcconsumer.WithHooks(&hook))
				eventually(t, "the first error", func() bool { return hook.saw(code) })
				before := 0
				env.locked(func() { before = env.metadataRequests })
				require.Empty(t, env.fetchesOf(stub))
				require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
				require.Len(t, env.epochQueries(), 5)
				env.locked(func() { require.Greater(t, env.metadataRequests, before) })
			})
		})
	}
}

func TestNonRetriableValidationErrorIsReturned(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 4))
		env.failEpochQueries(kerr.TopicAuthorizationFailed, 3)
		c := env.consumer(atEpoch(0, 0))
		var last time.Time
		for i := range 3 {
			e := pollError(t, c)
			require.ErrorIs(t, e.Err, kerr.TopicAuthorizationFailed)
			require.Contains(t, e.Err.Error(), "epoch 0")
			if i > 0 {
				require.GreaterOrEqual(t, time.Since(last), 100*time.Millisecond)
			}
			last = time.Now()
		}
		require.Empty(t, env.fetchesOf(stub))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
	})
}

func TestValidationFailuresBackOff(t *testing.T) {
	for _, code := range []*kerr.Error{kerr.UnknownLeaderEpoch, kerr.TopicAuthorizationFailed} {
		t.Run(code.Message, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, batchtest.Data(0, 4))
				env.failEpochQueries(code, 1<<30)
				env.consumer(atEpoch(0, 0))
				time.Sleep(20 * time.Second)
				require.NotEmpty(t, env.epochQueries())
				require.LessOrEqual(t, len(env.epochQueries()), 14)
				require.Empty(t, env.fetchesOf(stub))
			})
		})
	}
}

func TestValidationRetriesOmittedPartition(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		env.update(func() { env.epochs.omit = 2 })
		var hook errorHook
		c := env.consumer(atEpoch(0, 0), rcconsumer.WithHooks(&hook))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		require.ErrorContains(t, errors.Join(hook.errors()...), "partition missing from the response")
		require.Len(t, env.epochQueries(), 3)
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
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.stub(0, batchtest.Data(0, 4))
				var hook errorHook
				c := env.consumer(atEpoch(0, 0), opt, rcconsumer.WithHooks(&hook))
				require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
				require.Empty(t, env.epochQueries())
				require.Empty(t, hook.all)
			})
		})
	}
	t.Run("broker limited to v2", func(t *testing.T) {
		withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
			env.stub(0, batchtest.Data(0, 4))
			advertiseMaxVersion(env, t, int16(kmsg.OffsetForLeaderEpoch), 2)
			env.failEpochQueries(kerr.ClusterAuthorizationFailed, 1<<30)
			c := env.consumer(atEpoch(0, 0))
			require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
			require.Len(t, env.epochQueries(), 1)
			require.Equal(t, int16(2), env.epochQueries()[0].version)
		})
	})
}

// advertiseMaxVersion makes the brokers advertise a lower maximum version of an API.
func advertiseMaxVersion(env *testEnv, t *testing.T, key, limit int16) {
	t.Helper()
	cl := env.kgoClient()
	kresp, err := cl.Request(t.Context(), kmsg.NewPtrApiVersionsRequest())
	require.NoError(t, err)
	cl.Close()
	keys := kresp.(*kmsg.ApiVersionsResponse).ApiKeys
	for i := range keys {
		if keys[i].ApiKey == key {
			keys[i].MinVersion, keys[i].MaxVersion = 0, limit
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
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		env.stubLeaders([2]int32{0, -1})
		c := env.consumer(append(fastMetadata, atEpoch(0, 4))...)
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		requireEmptyPoll(t, c, 10*time.Second)
		require.Empty(t, env.epochQueries())
	})
}

func TestBatchesWithoutALeaderEpochAreNotValidated(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 0, epochLog(3, 0, 4), epochLog(-1, 5, 9))
		setLeaders := env.stubLeaders([2]int32{0, 7})
		env.stubEpochEnds(epochEnds{3: epochEnd(3, 5)})
		c := env.consumer(append(fastMetadata, startAt(0))...)
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		require.Equal(t, int32(-1), position(c).NextEpoch)
		env.replaceLog(stub, 8, epochLog(3, 0, 4), epochLog(-1, 5, 14))
		setLeaders([2]int32{0, 8})
		require.Equal(t, offsetRange(10, 14), readOffsets(t, c, 5))
		require.Empty(t, env.epochQueries())
	})
}

func TestMetadataWithoutEpochKeepsKnownEpoch(t *testing.T) {
	withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 4))
		setLeaders := env.stubLeaders([2]int32{0, 7})
		c := env.consumer(append(fastMetadata, startAt(0))...)
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		setLeaders([2]int32{0, -1})
		requireEmptyPoll(t, c, 10*time.Second)
		setLeaders([2]int32{1, -1})
		eventually(t, "a fetch from the new leader", func() bool { reqs := env.fetchesOf(stub); return reqs[len(reqs)-1].node == 1 })
		for _, pf := range env.fetchesOf(stub) {
			require.Equal(t, int32(7), pf.epoch)
		}
		require.Empty(t, env.epochQueries())
	})
}

// As in KAFKA-7703, the late response refers to an obsolete position.
func TestSeekOverridesInFlightValidation(t *testing.T) {
	for name, epoch := range map[string]int32{"without an epoch": -1, "with an epoch": 3} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0)
				env.replaceLog(stub, 5, epochLog(3, 0, 39), epochLog(5, 40, 49))
				env.stubLeaders([2]int32{0, 5})
				env.stubEpochEnds(epochEnds{4: epochEnd(4, 10), 3: epochEnd(3, 40)})
				release := env.blockEpochResponses(0)
				var hook resetHook
				c := env.consumer(atEpoch(30, 4), rcconsumer.WithHooks(&hook))
				eventually(t, "the request", func() bool { return len(env.epochQueries()) == 1 })
				c.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: epoch, Offset: 35}}})
				if epoch < 0 {
					require.Equal(t, offsetRange(35, 49), readOffsets(t, c, 15))
				} else {
					requireEmptyPoll(t, c, 2*time.Second)
					require.Empty(t, env.fetchesOf(stub))
					require.Len(t, env.epochQueries(), 1, "only one validation may be in flight")
				}
				release()
				if epoch >= 0 {
					require.Equal(t, offsetRange(35, 49), readOffsets(t, c, 15))
					require.Len(t, env.epochQueries(), 2)
				}
				requireEmptyPoll(t, c, 10*time.Second)
				require.Empty(t, hook.all())
				require.Equal(t, int64(50), position(c).Next)
			})
		})
	}
}

func TestValidationDoesNotWaitForOldLeader(t *testing.T) {
	withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 0, epochLog(4, 0, 99))
		setLeaders := env.stubLeaders([2]int32{0, 4})
		env.update(func() {
			env.epochs.handler = func(q epochQuery) *kmsg.OffsetForLeaderEpochResponseTopicPartition {
				return epochEnd(4, 60+20*int64(q.node))
			}
		})
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 99), readOffsets(t, c, 100))
		release := env.blockEpochResponses(0)
		env.replaceLog(stub, 5, epochLog(4, 0, 59))
		setLeaders([2]int32{0, 5})
		eventually(t, "the request to the old leader", func() bool { return len(env.epochQueries()) == 1 })
		start := time.Now()
		env.replaceLog(stub, 6, epochLog(4, 0, 79), epochLog(6, 80, 89))
		setLeaders([2]int32{1, 6})
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &lost)
		require.Less(t, time.Since(start), 4*time.Second)
		require.Equal(t, int64(80), lost.ResetTo)
		require.Equal(t, int32(1), env.epochQueries()[1].node)
		release()
		require.Equal(t, offsetRange(80, 89), readOffsets(t, c, 10))
		requireEmptyPoll(t, c, 10*time.Second)
	})
}

func TestLateValidationResponseCausesNoExtraRequest(t *testing.T) {
	withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 0, epochLog(4, 0, 99))
		setLeaders := env.stubLeaders([2]int32{0, 4})
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 99), readOffsets(t, c, 100))
		releaseOld, releaseNew := env.blockEpochResponses(0), env.blockEpochResponses(1)
		env.replaceLog(stub, 6, epochLog(4, 0, 99), epochLog(6, 100, 109))
		setLeaders([2]int32{0, 5})
		eventually(t, "the request to the old leader", func() bool { return len(env.epochQueries()) == 1 })
		setLeaders([2]int32{1, 6})
		eventually(t, "the request to the new leader", func() bool { return len(env.epochQueries()) == 2 })
		releaseOld()
		requireEmptyPoll(t, c, 2*time.Second)
		require.Len(t, env.epochQueries(), 2)
		releaseNew()
		require.Equal(t, offsetRange(100, 109), readOffsets(t, c, 10))
		require.Len(t, env.epochQueries(), 2)
	})
}

func TestPausedPartitionIsValidatedBeforeResuming(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 0, epochLog(4, 0, 99))
		setLeaders := env.stubLeaders([2]int32{0, 4})
		env.stubEpochEnds(epochEnds{4: epochEnd(4, 60)})
		c := env.consumer(append(fastMetadata, startAt(0))...)
		require.Equal(t, offsetRange(0, 79), offsets(c.PollRecords(t.Context(), 80)))
		release := env.blockEpochResponses(0)
		env.replaceLog(stub, 5, epochLog(4, 0, 59), epochLog(5, 60, 119))
		setLeaders([2]int32{0, 5})
		eventually(t, "the request", func() bool { return len(env.epochQueries()) == 1 })
		c.PauseFetchTopics(topic)
		release()
		requireEmptyPoll(t, c, 5*time.Second)
		c.ResumeFetchTopics(topic)
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &lost)
		require.Equal(t, [2]int64{80, 60}, [2]int64{lost.ConsumedTo, lost.ResetTo})
		require.Equal(t, offsetRange(60, 119), readOffsets(t, c, 60))
	})
}

// When the fetch offset rewinds to the application's position, validation must
// use the epoch at that position, which may have a different end offset.
func TestRewoundFetchOffsetIsValidatedWithItsEpoch(t *testing.T) {
	run := func(name string, log batchtest.Log, goBack func(*testing.T, *rcconsumer.Consumer)) {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0)
				env.replaceLog(stub, 0, log)
				setLeaders := env.stubLeaders([2]int32{0, 7})
				c := env.consumer(append(fastMetadata, startAt(0))...)
				eventually(t, "the whole log to be fetched", func() bool { return position(c).HighWatermark == 30 })
				require.Equal(t, offsetRange(0, 9), offsets(c.PollRecords(t.Context(), 10)))
				env.replaceLog(stub, 8, epochLog(3, 0, 19), epochLog(8, 20, 39))
				goBack(t, c)
				setLeaders([2]int32{0, 8})
				require.Equal(t, offsetRange(10, 39), readIgnoringErrors(t, c, 30))
				reqs := env.epochQueries()
				require.Len(t, reqs, 1)
				require.Equal(t, int32(3), reqs[0].epoch)
			})
		})
	}
	run("eviction", slices.Concat(epochLog(3, 0, 19), epochLog(7, 20, 29)), func(_ *testing.T, c *rcconsumer.Consumer) {
		c.PauseFetchTopics(topic)
		rcconsumer.Evict(c, topic, 0)
		c.ResumeFetchTopics(topic)
	})
	bad := batchtest.Log{undecodableBatch().LeaderEpoch(3)}
	run("corrupt batch", slices.Concat(epochLog(3, 0, 9), bad, epochLog(7, 20, 29)), func(t *testing.T, c *rcconsumer.Consumer) {
		var corrupt *rcconsumer.BatchError
		require.ErrorAs(t, pollError(t, c).Err, &corrupt)
	})
}

func TestEvictionAfterTruncationRestoresEpoch(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 0, epochLog(4, 0, 99))
		setLeaders := env.stubLeaders([2]int32{0, 4})
		env.stubEpochEnds(epochEnds{4: epochEnd(4, 60), 5: epochEnd(5, 70)})
		var hook resetHook
		c := env.consumer(append(fastMetadata, startAt(0), rcconsumer.WithHooks(&hook))...)
		require.Equal(t, offsetRange(0, 99), readOffsets(t, c, 100))
		env.replaceLog(stub, 5, epochLog(4, 0, 59), epochLog(5, 60, 79))
		setLeaders([2]int32{0, 5})
		eventually(t, "the truncation and the following records", func() bool {
			return len(hook.all()) == 1 && position(c).HighWatermark == 80
		})
		env.replaceLog(stub, 6, epochLog(4, 0, 59), epochLog(5, 60, 69), epochLog(6, 70, 89))
		c.PauseFetchTopics(topic)
		rcconsumer.Evict(c, topic, 0)
		setLeaders([2]int32{0, 6})
		eventually(t, "the request", func() bool { return len(env.epochQueries()) == 2 })
		require.Equal(t, int32(4), env.epochQueries()[1].epoch)
		c.ResumeFetchTopics(topic)
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &lost)
		require.Equal(t, offsetRange(60, 89), readOffsets(t, c, 30))
	})
}

func TestPositionKeepsEpochAcrossOffsetGap(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 0, epochLog(3, 0, 4))
		env.stubLeaders([2]int32{0, 3})
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		env.replaceLog(stub, 0, epochLog(3, 0, 4), epochLog(3, 10, 14))
		eventually(t, "the position to pass the gap", func() bool { return position(c).Next == 10 })
		require.Equal(t, int32(3), position(c).NextEpoch)
	})
}

func TestSecondTruncationKeepsPendingDataLossError(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 0, epochLog(4, 0, 99))
		setLeaders := env.stubLeaders([2]int32{0, 4})
		env.stubEpochEnds(epochEnds{4: epochEnd(4, 60), 5: epochEnd(5, 70)})
		var hook resetHook
		c := env.consumer(append(fastMetadata, startAt(0), rcconsumer.WithHooks(&hook))...)
		require.Equal(t, offsetRange(0, 99), readOffsets(t, c, 100))
		env.replaceLog(stub, 5, epochLog(4, 0, 59), epochLog(5, 60, 79))
		setLeaders([2]int32{0, 5})
		eventually(t, "the first truncation and the following records", func() bool {
			return len(hook.all()) == 1 && position(c).HighWatermark == 80
		})
		env.replaceLog(stub, 6, epochLog(4, 0, 59), epochLog(5, 60, 69), epochLog(6, 70, 89))
		setLeaders([2]int32{0, 6})
		eventually(t, "the new end offset", func() bool { return position(c).HighWatermark == 90 })
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &lost)
		require.Equal(t, [2]int64{100, 60}, [2]int64{lost.ConsumedTo, lost.ResetTo})
		for i, r := range read(t, c, 30) {
			require.Equal(t, int64(60+i), r.Offset)
			require.Equal(t, r.Offset >= 70, r.LeaderEpoch == 6)
		}
		require.Len(t, hook.all(), 1, "the second truncation affected no returned record")
	})
}

func TestHangingValidationDoesNotDelayOtherBrokers(t *testing.T) {
	withEnv(t, 2, 4, func(t *testing.T, env *testEnv) {
		var hook errorHook
		from := make(map[int32]kgo.Offset)
		for p := range int32(4) {
			env.stub(p, batchtest.Data(0, 4))
			from[p] = kgo.NewOffset().At(0).WithEpoch(0)
		}
		release := env.blockEpochResponses(1)
		began := time.Now()
		c := env.consumer(rcconsumer.WithHooks(&hook), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: from}))
		for _, r := range read(t, c, 10) {
			require.Zero(t, r.Partition%2)
		}
		require.Less(t, time.Since(began), time.Second)
		before := 0
		env.locked(func() { before = env.metadataRequests })
		requireEmptyPoll(t, c, 40*time.Second)
		env.locked(func() {
			require.Greater(t, env.metadataRequests, before+10, "metadata must be refreshed in case the leader changed")
			require.LessOrEqual(t, env.epochs.requests, 6, "partitions must be batched into one request per leader")
			require.GreaterOrEqual(t, env.epochs.requests, 3)
		})
		hookErr := errors.Join(hook.errors()...)
		require.ErrorContains(t, hookErr, "offset for leader epoch 0")
		release()
		for _, r := range read(t, c, 10) {
			require.NotZero(t, r.Partition%2)
		}
	})
}

// A leader hint also carries a newer leader epoch (KIP-951).
func TestLeaderHintTriggersValidation(t *testing.T) {
	withEnv(t, 2, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 0, epochLog(4, 0, 99))
		setLeaders := env.stubLeaders([2]int32{0, 4})
		env.stubEpochEnds(epochEnds{4: epochEnd(4, 60)})
		c := env.consumer(startAt(0)) // no periodic metadata refresh during the test
		require.Equal(t, offsetRange(0, 99), readOffsets(t, c, 100))
		setLeaders([2]int32{1, 5})
		env.replaceLog(stub, 5, epochLog(4, 0, 59), epochLog(5, 60, 109))
		env.update(func() {
			stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
				if pf.node == 1 {
					return nil
				}
				sp := errorPartition(kerr.NotLeaderForPartition)
				sp.CurrentLeader.LeaderID, sp.CurrentLeader.LeaderEpoch = 1, 5
				return sp
			}
		})
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &lost)
		require.Equal(t, offsetRange(60, 109), readOffsets(t, c, 50))
		for _, pf := range env.fetchesOf(stub) {
			require.False(t, pf.node == 1 && pf.offset == 100)
		}
		require.Len(t, env.epochQueries(), 1)
		require.True(t, strings.HasPrefix(lost.Error(), "topic t partition 0"))
	})
}

func TestSeekWithoutAnEpochIsNotATruncation(t *testing.T) {
	forBothClients(t, func(t *testing.T, env *testEnv, start func(...kgo.Opt) directClient) {
		env.replaceLog(env.stub(0), 1, epochLog(0, 0, 9), epochLog(1, 10, 99))
		env.stubLeaders([2]int32{0, 1})
		env.stubEpochEnds(epochEnds{0: epochEnd(0, 10)})
		c := start(startAt(0))
		collectRecords(t, c, 100)
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Offset: 80}}})
		require.Equal(t, offsetRange(80, 99), offsets(poll(c, testTimeout)))
	})
}
