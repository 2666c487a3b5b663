package rcconsumer_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// truncationResult describes how a client handled a log truncation.
type truncationResult struct {
	lost      *kgo.ErrDataLoss
	err       error // any other poll error
	resumedAt int64 // first fetch offset in the new leader epoch
	got       []int64
}

// runTruncation consumes offsets 0-99 of leader epoch 7 and then truncates the
// log to 60. Epoch 8 writes 60-109, so offset 100 is in range again. In between,
// several Metadata responses have no leader or epoch.
func runTruncation(t *testing.T, useKgo bool, end *kmsg.OffsetForLeaderEpochResponseTopicPartition, opts ...kgo.Opt) (r truncationResult, resets [][2]int64, reqs []epochQuery) {
	t.Helper()
	withSerialEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 7, epochLog(7, 0, 99))
		setLeaders := env.stubLeaders([2]int32{0, 7})
		env.stubEpochEnds(epochEnds{7: end})
		var hook resetHook
		c := newPoller(env, useKgo, append(append(opts, fastMetadata...), startAt(0), kgo.FetchMaxWait(500*time.Millisecond)), &hook)
		for next := int64(0); next < 100; {
			fs := c.PollFetches(t.Context())
			require.NoError(t, fs.Err())
			fs.EachRecord(func(r *kgo.Record) { next = r.Offset + 1 })
		}
		before := 0
		env.locked(func() { before = env.metadataRequests })
		setLeaders([2]int32{-1, -1})
		eventually(t, "six Metadata responses without a leader", func() (done bool) {
			env.locked(func() { done = env.metadataRequests >= before+7 })
			return done
		})
		env.replaceLog(stub, 8, epochLog(7, 0, 59), epochLog(8, 60, 109))
		setLeaders([2]int32{0, 8})
		r.read(t, c, 20*time.Second)
		r.resumedAt = -1
		for _, pf := range env.fetchesOf(stub) {
			if pf.epoch == 8 && r.resumedAt < 0 {
				r.resumedAt = pf.offset
			}
		}
		resets, reqs = hook.all(), env.epochQueries()
	})
	return r, resets, reqs
}

// newPoller returns a Consumer, or a kgo.Client if useKgo is set.
func newPoller(env *testEnv, useKgo bool, opts []kgo.Opt, hook *resetHook) poller {
	if useKgo {
		return env.kgoClient(append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
	}
	return env.consumer(append(opts, rcconsumer.WithHooks(hook))...)
}

// read polls for d and stores the offsets and errors.
func (r *truncationResult) read(t *testing.T, c poller, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	for ctx.Err() == nil {
		fs := c.PollFetches(ctx)
		r.got = append(r.got, offsets(fs)...)
		for _, e := range fs.Errors() {
			if !errors.As(e.Err, &r.lost) && !errors.Is(e.Err, context.DeadlineExceeded) {
				r.err = e.Err
			}
		}
	}
}

func resetPolicies() map[string][]kgo.Opt {
	return map[string][]kgo.Opt{
		"default":      nil,
		"start":        {kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())},
		"end":          {kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())},
		"exact":        {kgo.ConsumeResetOffset(kgo.NewOffset().At(15))},
		"short rewind": {kgo.ConsumeResetOffset(kgo.RewindOffset(20 * time.Millisecond))},
		"none":         {kgo.ConsumeResetOffset(kgo.NoResetOffset())},
	}
}

// Sources: twmb/franz-go#1331 (truncation missed after metadata without epochs),
// Kafka's FetcherTest testTruncationDetected.
func TestTruncationBelowPositionIsDataLoss(t *testing.T) {
	for name, opts := range resetPolicies() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ours, resets, reqs := runTruncation(t, false, epochEnd(7, 60), opts...)
			require.Equal(t, &kgo.ErrDataLoss{
				Topic: topic, ConsumedTo: 100, ConsumedToEpoch: 7, ResetTo: 60, ResetToEpoch: 7,
			}, ours.lost)
			require.NoError(t, ours.err)
			require.Equal(t, offsetRange(60, 109), ours.got)
			require.Equal(t, int64(60), ours.resumedAt, "no Fetch may precede the validation")
			require.Equal(t, [][2]int64{{100, 60}}, resets)
			require.Len(t, reqs, 1)
			require.Equal(t, epochQuery{current: 8, epoch: 7, replica: -1, version: 4}, reqs[0])

			ref, _, _ := runTruncation(t, true, epochEnd(7, 60), opts...)
			require.Equal(t, ref.lost, ours.lost)
			require.Equal(t, [2]any{ref.resumedAt, ref.got}, [2]any{ours.resumedAt, ours.got})
		})
	}
}

// The position is valid if its epoch ends at or after it. Source: Kafka's
// OffsetFetcherTest testOffsetValidation.
func TestValidPositionIsKept(t *testing.T) {
	for name, end := range map[string]*kmsg.OffsetForLeaderEpochResponseTopicPartition{
		"at the end": epochEnd(7, 100), "before the end": epochEnd(7, 105), "an earlier epoch": epochEnd(5, 103),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, useKgo := range []bool{false, true} {
				r, resets, reqs := runTruncation(t, useKgo, end)
				require.Equal(t, truncationResult{resumedAt: 100, got: offsetRange(100, 109)}, r)
				require.Empty(t, resets)
				require.Len(t, reqs, 1)
			}
		})
	}
}

func TestUnknownEpochFollowsResetPolicy(t *testing.T) {
	for name, opts := range resetPolicies() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ours, resets, _ := runTruncation(t, false, epochEnd(-1, -1), opts...)
			ref, _, _ := runTruncation(t, true, epochEnd(-1, -1), opts...)
			if name == "none" {
				require.Equal(t, truncationResult{resumedAt: 100, got: offsetRange(100, 109)}, ref, "kgo")
				require.Equal(t, ref, ours)
				require.Empty(t, resets)
				return
			}
			require.NotNil(t, ref.lost)
			require.Equal(t, ref.lost, ours.lost)
			require.Equal(t, [2]any{ref.resumedAt, ref.got}, [2]any{ours.resumedAt, ours.got})
			require.Equal(t, [][2]int64{{100, ours.lost.ResetTo}}, resets)
		})
	}
}

// A leader whose epoch is lower than that of a returned record has another log.
func TestNoResetOffsetStopsInAReplacedLog(t *testing.T) {
	t.Parallel()
	run := func(useKgo bool) (r truncationResult) {
		withSerialEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
			stub := env.stub(0)
			env.replaceLog(stub, 7, epochLog(7, 0, 99))
			setLeaders := env.stubLeaders([2]int32{0, 7})
			env.stubEpochEnds(epochEnds{7: epochEnd(-1, -1)})
			opts := append(resetPolicies()["none"], startAt(0), kgo.FetchMaxWait(500*time.Millisecond))
			c := newPoller(env, useKgo, append(opts, fastMetadata...), new(resetHook))
			collectRecords(t, c, 100)
			env.update(func() {
				stub.log = epochLog(2, 0, 109)
				stub.lso, stub.hw = 110, 110
				stub.handler = func(q partitionFetch) *kmsg.FetchResponseTopicPartition {
					if q.epoch > 2 {
						return errorPartition(kerr.UnknownLeaderEpoch)
					}
					return nil
				}
			})
			setLeaders([2]int32{0, 2})
			r.read(t, c, time.Minute)
		})
		return r
	}
	require.Equal(t, truncationResult{got: offsetRange(100, 109)}, run(true), "kgo skips the first 100 records of the new log")
	require.Equal(t, truncationResult{err: &rcconsumer.LogTruncationError{Topic: topic, Offset: 100, Epoch: 7}}, run(false))
}

// startWithEpoch starts a client at offset 100 with leader epoch 4. The current
// leader epoch is 5.
func startWithEpoch(t *testing.T, useKgo bool, end *kmsg.OffsetForLeaderEpochResponseTopicPartition, opts ...kgo.Opt) (r truncationResult, resets [][2]int64, reqs []epochQuery) {
	t.Helper()
	withSerialEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 5, epochLog(4, 0, 79), epochLog(5, 80, 119))
		env.stubLeaders([2]int32{0, 5})
		env.stubEpochEnds(epochEnds{4: end})
		var hook resetHook
		c := newPoller(env, useKgo, append(opts, startFrom(kgo.NewOffset().At(100).WithEpoch(4)), kgo.FetchMaxWait(500*time.Millisecond)), &hook)
		r.read(t, c, 20*time.Second)
		r.resumedAt = env.fetchesOf(stub)[0].offset
		resets, reqs = hook.all(), env.epochQueries()
	})
	return r, resets, reqs
}

// Sources: librdkafka#5158, KAFKA-20507, KAFKA-19902 and mirus#61, where a
// truncated start offset caused a full reset.
func TestStartWithAnEpochIsValidated(t *testing.T) {
	for name, opts := range resetPolicies() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ours, resets, reqs := startWithEpoch(t, false, epochEnd(4, 80), opts...)
			require.Equal(t, &kgo.ErrDataLoss{Topic: topic, ConsumedTo: 100, ConsumedToEpoch: 4, ResetTo: 80, ResetToEpoch: 4}, ours.lost)
			require.Equal(t, offsetRange(80, 119), ours.got)
			require.Equal(t, [][2]int64{{100, 80}}, resets)
			require.Equal(t, []epochQuery{{current: 5, epoch: 4, replica: -1, version: 4}}, reqs)
			ref, _, _ := startWithEpoch(t, true, epochEnd(4, 80), opts...)
			require.Equal(t, ref, ours)
		})
	}
}

func TestStartWithUnknownEpochIsKept(t *testing.T) {
	for name, opts := range resetPolicies() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ours, resets, reqs := startWithEpoch(t, false, epochEnd(-1, -1), opts...)
			require.Equal(t, truncationResult{resumedAt: 100, got: offsetRange(100, 119)}, ours)
			require.Empty(t, resets)
			require.Len(t, reqs, 1)
			ref, _, _ := startWithEpoch(t, true, epochEnd(-1, -1), opts...)
			require.Equal(t, ref, ours)
		})
	}
}

func TestSetOffsetsWithAnEpochIsValidated(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 5, epochLog(4, 0, 79), epochLog(5, 80, 119))
		env.stubLeaders([2]int32{0, 5})
		env.stubEpochEnds(epochEnds{4: epochEnd(4, 80)})
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 119), readOffsets(t, c, 120))
		seek(c, 90) // a seek without an epoch is not validated
		require.Equal(t, offsetRange(90, 119), readOffsets(t, c, 30))
		require.Empty(t, env.epochQueries())
		before := len(env.fetchesOf(stub))
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: 4, Offset: 90}}})
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &lost)
		require.Equal(t, kgo.ErrDataLoss{Topic: topic, ConsumedTo: 90, ConsumedToEpoch: 4, ResetTo: 80, ResetToEpoch: 4}, *lost)
		require.Equal(t, [2]int64{80, 4}, [2]int64{position(c).Next, int64(position(c).NextEpoch)})
		require.Equal(t, offsetRange(80, 119), readOffsets(t, c, 40))
		for _, pf := range env.fetchesOf(stub)[before:] {
			require.NotEqual(t, int64(90), pf.offset, "no Fetch may precede the validation")
		}
		require.Len(t, env.epochQueries(), 1)
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: 4, Offset: 80}}})
		require.Equal(t, offsetRange(80, 119), readOffsets(t, c, 40))
		require.Len(t, env.epochQueries(), 2)
	})
}

// An offset from the current leader's ListOffsets response needs no validation.
func TestListedOffsetIsValidatedOnlyAfterLeaderChange(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 4, epochLog(4, 0, 9))
		setLeaders := env.stubLeaders([2]int32{0, 4})
		env.editListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
			resp.Topics[0].Partitions[0].LeaderEpoch = 4
		}
		env.stubEpochEnds(epochEnds{4: epochEnd(4, 6)})
		c := env.consumer(append(fastMetadata, startFrom(kgo.NewOffset().AtEnd()))...)
		waitForPosition(t, c, 10)
		require.Equal(t, int32(4), position(c).NextEpoch)
		requireEmptyPoll(t, c, 5*time.Second)
		require.Empty(t, env.epochQueries())
		env.replaceLog(stub, 5, epochLog(4, 0, 5), epochLog(5, 6, 14)) // offset 10 is in range, but the log has diverged
		setLeaders([2]int32{0, 5})
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &lost)
		require.Equal(t, offsetRange(6, 14), readOffsets(t, c, 9))
	})
}

// Truncation is data loss only if a poll has returned the truncated records.
func TestTruncatedBufferIsRefetchedWithoutError(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 7, epochLog(7, 0, 99))
		setLeaders := env.stubLeaders([2]int32{0, 7})
		env.stubEpochEnds(epochEnds{7: epochEnd(7, 60)})
		var hook resetHook
		c := env.consumer(append(fastMetadata, startAt(0), rcconsumer.WithHooks(&hook))...)
		require.Equal(t, offsetRange(0, 9), offsets(c.PollRecords(t.Context(), 10)))
		env.replaceLog(stub, 8, epochLog(7, 0, 59), epochLog(8, 60, 109))
		setLeaders([2]int32{0, 8})
		eventually(t, "both OffsetForLeaderEpoch requests", func() bool { return len(env.epochQueries()) == 2 })
		eventually(t, "the new end offset", func() bool { return position(c).HighWatermark == 110 })
		for i, r := range read(t, c, 100) {
			require.Equal(t, int64(10+i), r.Offset)
			require.Equal(t, r.Offset >= 60, r.LeaderEpoch == 8, "offset %d", r.Offset)
		}
		require.Empty(t, hook.all())
		requireEmptyPoll(t, c, 5*time.Second)
		require.Len(t, env.epochQueries(), 2)
	})
}

// Returned records and buffered records may have different leader epochs.
func TestPositionIsValidatedWithItsEpoch(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 7, epochLog(3, 0, 49), epochLog(7, 50, 99))
		setLeaders := env.stubLeaders([2]int32{0, 7})
		env.stubEpochEnds(epochEnds{7: epochEnd(5, 40), 3: epochEnd(3, 20)})
		c := env.consumer(append(fastMetadata, startAt(0))...)
		require.Equal(t, offsetRange(0, 29), offsets(c.PollRecords(t.Context(), 30)))
		env.replaceLog(stub, 8, epochLog(3, 0, 19), epochLog(5, 20, 39), epochLog(8, 40, 59))
		setLeaders([2]int32{0, 8})
		eventually(t, "both OffsetForLeaderEpoch requests", func() bool { return len(env.epochQueries()) == 2 })
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &lost)
		require.Equal(t, kgo.ErrDataLoss{Topic: topic, ConsumedTo: 30, ConsumedToEpoch: 3, ResetTo: 20, ResetToEpoch: 3}, *lost)
		require.Equal(t, offsetRange(20, 59), readOffsets(t, c, 40))
		require.Equal(t, int32(8), position(c).NextEpoch)
	})
}

func TestBufferedRecordsWithUnknownEpochAreRefetched(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 7, epochLog(3, 0, 49), epochLog(7, 50, 99))
		setLeaders := env.stubLeaders([2]int32{0, 7})
		env.stubEpochEnds(epochEnds{3: epochEnd(3, 50)})
		c := env.consumer(append(fastMetadata, startAt(0))...)
		require.Equal(t, offsetRange(0, 29), offsets(c.PollRecords(t.Context(), 30)))
		env.replaceLog(stub, 8, epochLog(3, 0, 49), epochLog(8, 50, 69))
		setLeaders([2]int32{0, 8})
		eventually(t, "both OffsetForLeaderEpoch requests", func() bool { return len(env.epochQueries()) == 2 })
		eventually(t, "the new end offset", func() bool { return position(c).HighWatermark == 70 })
		for i, r := range read(t, c, 40) {
			require.Equal(t, int64(30+i), r.Offset)
			require.Equal(t, r.Offset >= 50, r.LeaderEpoch == 8)
		}
	})
}

func TestBufferedRecordsAreReturnedDuringValidation(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 7, epochLog(7, 0, 99))
		setLeaders := env.stubLeaders([2]int32{0, 7})
		env.stubEpochEnds(epochEnds{7: epochEnd(7, 60)})
		release := env.blockEpochResponses(0)
		var hook resetHook
		c := env.consumer(append(fastMetadata, startAt(0), rcconsumer.WithHooks(&hook))...)
		require.Equal(t, offsetRange(0, 9), offsets(c.PollRecords(t.Context(), 10)))
		env.replaceLog(stub, 8, epochLog(7, 0, 59), epochLog(8, 60, 109))
		setLeaders([2]int32{0, 8})
		eventually(t, "the request", func() bool { return len(env.epochQueries()) == 1 })
		fetches := len(env.fetchesOf(stub))
		require.Equal(t, offsetRange(10, 79), offsets(c.PollRecords(t.Context(), 70)), "records from the previous leader stay available")
		release()
		eventually(t, "the loss to be detected", func() bool { return len(hook.all()) == 1 })
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &lost)
		require.Equal(t, [2]int64{80, 60}, [2]int64{lost.ConsumedTo, lost.ResetTo})
		require.Equal(t, offsetRange(60, 109), readOffsets(t, c, 50))
		require.Equal(t, int64(60), env.fetchesOf(stub)[fetches].offset, "no Fetch may be sent during the validation")
	})
}

func TestEndOffsetsDecreaseAfterTruncation(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 4, epochLog(4, 0, 99))
		env.stubLeaders([2]int32{0, 5})
		env.stubEpochEnds(epochEnds{4: epochEnd(4, 60)})
		c := env.consumer(append(fastMetadata, startAt(0))...)
		require.Equal(t, offsetRange(0, 99), readOffsets(t, c, 100))
		env.replaceLog(stub, 5, epochLog(4, 0, 59))
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: 4, Offset: 100}}})
		pollError(t, c)
		eventually(t, "the new end offsets", func() bool {
			p := position(c)
			return p.HighWatermark == 60 && p.LastStableOffset == 60 && p.CaughtUp()
		})
	})
}

// A follower's log may briefly diverge from the leader's.
func TestFollowerDivergingEpochIsConfirmedByLeader(t *testing.T) {
	for name, end := range map[string]int64{"not confirmed": 10, "confirmed": 3} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 3, 1, func(t *testing.T, env *testEnv) {
				stub := stubPreferredReplica(env, follower, epochLog(0, 0, 4), func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
					if pf.offset < 5 {
						return nil
					}
					sp := emptyPartition(5, 5)
					sp.DivergingEpoch.Epoch, sp.DivergingEpoch.EndOffset = 0, 2
					return sp
				})
				env.stubEpochEnds(epochEnds{0: epochEnd(0, end)})
				c := env.consumer(startAt(0), kgo.Rack(rack))
				require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
				if end == 3 {
					var lost *kgo.ErrDataLoss
					require.ErrorAs(t, pollError(t, c).Err, &lost)
					require.EqualValues(t, 3, lost.ResetTo)
					return
				}
				env.appendLog(stub, epochLog(0, 5, 9)...)
				require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
				require.Len(t, env.epochQueries(), 1)
			})
		})
	}
}

// Brokers normally send DivergingEpoch only to replicas. If a consumer receives
// one, the log has diverged.
func TestDivergingEpochIsTruncation(t *testing.T) {
	diverging := func(epoch int32, end int64) *kmsg.FetchResponseTopicPartition {
		sp := batchtest.Log{batchtest.Data(100, 104)}.Partition(nil)
		sp.DivergingEpoch.Epoch, sp.DivergingEpoch.EndOffset = epoch, end
		return sp
	}
	run := func(name string, test func(*testing.T, *testEnv, *rcconsumer.Consumer, *stubPartition)) {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0)
				env.replaceLog(stub, 0, epochLog(0, 0, 99))
				test(t, env, env.consumer(startAt(0)), stub)
			})
		})
	}
	// diverge replaces the log and returns sp for fetches at offset 100. Both
	// change atomically, because a fetch in between would be out of range.
	diverge := func(env *testEnv, stub *stubPartition, sp *kmsg.FetchResponseTopicPartition, first, last int64) {
		env.update(func() {
			stub.log = epochLog(0, first, last)
			stub.lso, stub.hw = stub.log.End(), stub.log.End()
			stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
				if pf.offset == 100 {
					return sp
				}
				return nil
			}
		})
	}
	run("already returned", func(t *testing.T, env *testEnv, c *rcconsumer.Consumer, stub *stubPartition) {
		require.Equal(t, offsetRange(0, 99), readOffsets(t, c, 100))
		diverge(env, stub, diverging(0, 60), 0, 59)
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, pollError(t, c).Err, &lost)
		require.Equal(t, kgo.ErrDataLoss{Topic: topic, ConsumedTo: 100, ResetTo: 60}, *lost)
		requireEmptyPoll(t, c, 5*time.Second)
		require.Equal(t, int64(60), position(c).Next)
	})
	run("only buffered", func(t *testing.T, env *testEnv, c *rcconsumer.Consumer, stub *stubPartition) {
		eventually(t, "the whole log to be fetched", func() bool { return len(env.fetchesOf(stub)) == 2 })
		require.Equal(t, offsetRange(0, 9), offsets(c.PollRecords(t.Context(), 10)))
		diverge(env, stub, diverging(0, 60), 0, 69)
		eventually(t, "validation of the position", func() bool { return len(env.epochQueries()) == 1 })
		require.Equal(t, offsetRange(10, 69), readOffsets(t, c, 60))
	})
	run("end offset above the position", func(t *testing.T, env *testEnv, c *rcconsumer.Consumer, stub *stubPartition) {
		diverge(env, stub, diverging(0, 150), 0, 99)
		require.Equal(t, offsetRange(0, 99), readOffsets(t, c, 100))
		requireEmptyPoll(t, c, 10*time.Second)
		require.LessOrEqual(t, env.fetchesDuring(10*time.Second), 6)
		require.Equal(t, int64(100), position(c).Next)
	})
	run("epoch without an end offset", func(t *testing.T, env *testEnv, c *rcconsumer.Consumer, stub *stubPartition) {
		diverge(env, stub, diverging(3, -1), 0, 99)
		require.Equal(t, offsetRange(0, 99), readOffsets(t, c, 100))
		requireEmptyPoll(t, c, 10*time.Second)
		require.LessOrEqual(t, env.fetchesDuring(10*time.Second), 6)
	})
}

func TestTruncationReleasesBuffer(t *testing.T) {
	big := func(epoch int32, first, last int64) (log batchtest.Log) {
		for o := first; o <= last; o++ {
			log = append(log, batchtest.Data(o, o).Size(2000).LeaderEpoch(epoch))
		}
		return log
	}
	for name, opt := range map[string]kgo.Opt{"consumer limit": rcconsumer.BufferBytes(15000), "partition limit": kgo.FetchMaxPartitionBytes(12000)} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0)
				stub.maxBatches = 1
				env.replaceLog(stub, 7, big(7, 0, 19))
				setLeaders := env.stubLeaders([2]int32{0, 7})
				env.stubEpochEnds(epochEnds{7: epochEnd(7, 1)})
				c := env.consumer(append(fastMetadata, startAt(0), opt)...)
				require.Equal(t, offsetRange(0, 0), offsets(c.PollRecords(t.Context(), 1)))
				furthest := func(epoch int32) (offset int64) {
					for _, pf := range env.fetchesOf(stub) {
						if pf.epoch == epoch {
							offset = max(offset, pf.offset)
						}
					}
					return offset
				}
				eventually(t, "a full buffer", func() bool { return env.fetchesDuring(time.Second) == 0 })
				full := furthest(7)
				require.Less(t, full, int64(19))
				require.Greater(t, full, int64(4))
				env.replaceLog(stub, 8, big(7, 0, 0), big(8, 1, 19))
				setLeaders([2]int32{0, 8})
				c.PollRecords(oneSecondContext(t), 1) // frees space for one more fetch, which detects the leader change
				eventually(t, "a full buffer again", func() bool { return furthest(8) >= full })
			})
		})
	}
}

func TestTruncationDiscardsBatchBeingDecoded(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		env.replaceLog(stub, 7, epochLog(7, 0, 9), batchtest.Log{batchtest.Data(10, 19).LeaderEpoch(7).Codec(batchtest.Gzip)})
		setLeaders := env.stubLeaders([2]int32{0, 7})
		env.stubEpochEnds(epochEnds{7: epochEnd(7, 10)})
		c := env.consumer(append(fastMetadata, startAt(0), kgo.WithDecompressor(slowCodec{}))...)
		require.Equal(t, offsetRange(0, 9), offsets(c.PollRecords(t.Context(), 10)))
		eventually(t, "a full buffer", func() bool { return position(c).HighWatermark == 20 })
		release := env.blockEpochResponses(0)
		env.replaceLog(stub, 8, epochLog(7, 0, 9), epochLog(8, 10, 14))
		setLeaders([2]int32{0, 8})
		eventually(t, "the request", func() bool { return len(env.epochQueries()) == 1 })
		time.AfterFunc(time.Second, release) // halfway through decoding
		for _, r := range read(t, c, 5) {
			require.Equal(t, int32(8), r.LeaderEpoch, "offset %d", r.Offset)
		}
	})
}
