package offsettest

import (
	"context"
	"errors"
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
func runTruncation(t *testing.T, useKgo bool, end *kmsg.OffsetForLeaderEpochResponseTopicPartition, opts ...kgo.Opt) (r truncationResult, resets [][2]int64, reqs []rctest.EpochQuery) {
	t.Helper()
	rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 7, rctest.EpochLog(7, 0, 99))
		setLeaders := env.StubLeaders([2]int32{0, 7})
		env.StubEpochEnds(rctest.EpochEnds{7: end})
		var hook rctest.ResetHook
		c := newPoller(env, useKgo, append(append(opts, rctest.FastMetadata...), rctest.StartAt(0), kgo.FetchMaxWait(500*time.Millisecond)), &hook)
		for next := int64(0); next < 100; {
			fs := c.PollFetches(t.Context())
			require.NoError(t, fs.Err())
			fs.EachRecord(func(r *kgo.Record) { next = r.Offset + 1 })
		}
		before := 0
		env.Locked(func() { before = env.MetadataRequests })
		setLeaders([2]int32{-1, -1})
		rctest.Eventually(t, "six Metadata responses without a leader", func() (done bool) {
			env.Locked(func() { done = env.MetadataRequests >= before+7 })
			return done
		})
		env.ReplaceLog(stub, 8, rctest.EpochLog(7, 0, 59), rctest.EpochLog(8, 60, 109))
		setLeaders([2]int32{0, 8})
		r.read(t, c, 20*time.Second)
		r.resumedAt = -1
		for _, pf := range env.FetchesOf(stub) {
			if pf.Epoch == 8 && r.resumedAt < 0 {
				r.resumedAt = pf.Offset
			}
		}
		resets = hook.All()
		reqs = env.EpochQueries()
	})
	return r, resets, reqs
}

// newPoller returns a Consumer, or a kgo.Client if useKgo is set.
func newPoller(env *rctest.Env, useKgo bool, opts []kgo.Opt, hook *rctest.ResetHook) rctest.Poller {
	if useKgo {
		return env.KgoClient(append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
	}
	return env.Consumer(append(opts, rcconsumer.WithHooks(hook))...)
}

// read polls for d and stores the offsets and errors.
func (r *truncationResult) read(t *testing.T, c rctest.Poller, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	for ctx.Err() == nil {
		fs := c.PollFetches(ctx)
		r.got = append(r.got, rctest.Offsets(fs)...)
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
			ours, resets, reqs := runTruncation(t, false, rctest.EpochEnd(7, 60), opts...)
			require.Equal(t, &kgo.ErrDataLoss{
				Topic: rctest.Topic, ConsumedTo: 100, ConsumedToEpoch: 7, ResetTo: 60, ResetToEpoch: 7,
			}, ours.lost)
			require.NoError(t, ours.err)
			require.Equal(t, rctest.OffsetRange(60, 109), ours.got)
			require.Equal(t, int64(60), ours.resumedAt, "no Fetch may precede the validation")
			require.Equal(t, [][2]int64{{100, 60}}, resets)
			require.Len(t, reqs, 1)
			require.Equal(t, rctest.EpochQuery{Current: 8, Epoch: 7, Replica: -1, Version: 4}, reqs[0])

			if kgotest.IsTested() {
				ref, _, _ := runTruncation(t, true, rctest.EpochEnd(7, 60), opts...)
				require.Equal(t, ref.lost, ours.lost)
				require.Equal(t, [2]any{ref.resumedAt, ref.got}, [2]any{ours.resumedAt, ours.got})
			}
		})
	}
}

// The position is valid if its epoch ends at or after it. Source: Kafka's
// OffsetFetcherTest testOffsetValidation.
func TestValidPositionIsKept(t *testing.T) {
	for name, end := range map[string]*kmsg.OffsetForLeaderEpochResponseTopicPartition{
		"at the end": rctest.EpochEnd(7, 100), "before the end": rctest.EpochEnd(7, 105), "an earlier epoch": rctest.EpochEnd(5, 103),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, useKgo := range slices.Compact([]bool{false, kgotest.IsTested()}) {
				r, resets, reqs := runTruncation(t, useKgo, end)
				require.Equal(t, truncationResult{resumedAt: 100, got: rctest.OffsetRange(100, 109)}, r)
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
			ours, resets, _ := runTruncation(t, false, rctest.EpochEnd(-1, -1), opts...)
			if kgotest.IsTested() {
				ref, _, _ := runTruncation(t, true, rctest.EpochEnd(-1, -1), opts...)
				require.Equal(t, ref, ours)
			}
			if name == "none" {
				require.Equal(t, truncationResult{resumedAt: 100, got: rctest.OffsetRange(100, 109)}, ours)
				require.Empty(t, resets)
				return
			}
			require.NotNil(t, ours.lost)
			require.Equal(t, [][2]int64{{100, ours.lost.ResetTo}}, resets)
		})
	}
}

// A leader whose epoch is lower than that of a returned record has another log.
func TestNoResetOffsetStopsInAReplacedLog(t *testing.T) {
	t.Parallel()
	run := func(useKgo bool) (r truncationResult) {
		rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			stub := env.Stub(0)
			env.ReplaceLog(stub, 7, rctest.EpochLog(7, 0, 99))
			setLeaders := env.StubLeaders([2]int32{0, 7})
			env.StubEpochEnds(rctest.EpochEnds{7: rctest.EpochEnd(-1, -1)})
			opts := append(resetPolicies()["none"], rctest.StartAt(0), kgo.FetchMaxWait(500*time.Millisecond))
			c := newPoller(env, useKgo, append(opts, rctest.FastMetadata...), new(rctest.ResetHook))
			rctest.CollectRecords(t, c, 100)
			env.Update(func() {
				stub.Log = rctest.EpochLog(2, 0, 109)
				stub.LSO = 110
				stub.HW = 110
				stub.Handler = func(q rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
					if q.Epoch > 2 {
						return rctest.ErrorPartition(kerr.UnknownLeaderEpoch)
					}
					return nil
				}
			})
			setLeaders([2]int32{0, 2})
			r.read(t, c, time.Minute)
		})
		return r
	}
	if kgotest.IsTested() {
		require.Equal(t, truncationResult{got: rctest.OffsetRange(100, 109)}, run(true), "kgo skips the first 100 records of the new log")
	}
	require.Equal(t, truncationResult{err: &rcconsumer.LogTruncationError{Topic: rctest.Topic, Offset: 100, Epoch: 7}}, run(false))
}

// startWithEpoch starts a client at offset 100 with leader epoch 4. The current
// leader epoch is 5.
func startWithEpoch(t *testing.T, useKgo bool, end *kmsg.OffsetForLeaderEpochResponseTopicPartition, opts ...kgo.Opt) (r truncationResult, resets [][2]int64, reqs []rctest.EpochQuery) {
	t.Helper()
	rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 5, rctest.EpochLog(4, 0, 79), rctest.EpochLog(5, 80, 119))
		env.StubLeaders([2]int32{0, 5})
		env.StubEpochEnds(rctest.EpochEnds{4: end})
		var hook rctest.ResetHook
		c := newPoller(env, useKgo, append(opts, rctest.StartFrom(kgo.NewOffset().At(100).WithEpoch(4)), kgo.FetchMaxWait(500*time.Millisecond)), &hook)
		r.read(t, c, 20*time.Second)
		r.resumedAt = env.FetchesOf(stub)[0].Offset
		resets = hook.All()
		reqs = env.EpochQueries()
	})
	return r, resets, reqs
}

// Sources: librdkafka#5158, KAFKA-20507, KAFKA-19902 and mirus#61, where a
// truncated start offset caused a full reset.
func TestStartWithAnEpochIsValidated(t *testing.T) {
	for name, opts := range resetPolicies() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ours, resets, reqs := startWithEpoch(t, false, rctest.EpochEnd(4, 80), opts...)
			require.Equal(t, &kgo.ErrDataLoss{Topic: rctest.Topic, ConsumedTo: 100, ConsumedToEpoch: 4, ResetTo: 80, ResetToEpoch: 4}, ours.lost)
			require.Equal(t, rctest.OffsetRange(80, 119), ours.got)
			require.Equal(t, [][2]int64{{100, 80}}, resets)
			require.Equal(t, []rctest.EpochQuery{{Current: 5, Epoch: 4, Replica: -1, Version: 4}}, reqs)
			if kgotest.IsTested() {
				ref, _, _ := startWithEpoch(t, true, rctest.EpochEnd(4, 80), opts...)
				require.Equal(t, ref, ours)
			}
		})
	}
}

func TestStartWithUnknownEpochIsKept(t *testing.T) {
	for name, opts := range resetPolicies() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ours, resets, reqs := startWithEpoch(t, false, rctest.EpochEnd(-1, -1), opts...)
			require.Equal(t, truncationResult{resumedAt: 100, got: rctest.OffsetRange(100, 119)}, ours)
			require.Empty(t, resets)
			require.Len(t, reqs, 1)
			if kgotest.IsTested() {
				ref, _, _ := startWithEpoch(t, true, rctest.EpochEnd(-1, -1), opts...)
				require.Equal(t, ref, ours)
			}
		})
	}
}

func TestSetOffsetsWithAnEpochIsValidated(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 5, rctest.EpochLog(4, 0, 79), rctest.EpochLog(5, 80, 119))
		env.StubLeaders([2]int32{0, 5})
		env.StubEpochEnds(rctest.EpochEnds{4: rctest.EpochEnd(4, 80)})
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 119), rctest.ReadOffsets(t, c, 120))
		rctest.Seek(c, 90) // a seek without an epoch is not validated
		require.Equal(t, rctest.OffsetRange(90, 119), rctest.ReadOffsets(t, c, 30))
		require.Empty(t, env.EpochQueries())
		before := len(env.FetchesOf(stub))
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Epoch: 4, Offset: 90}}})
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, rctest.PollError(t, c).Err, &lost)
		require.Equal(t, kgo.ErrDataLoss{Topic: rctest.Topic, ConsumedTo: 90, ConsumedToEpoch: 4, ResetTo: 80, ResetToEpoch: 4}, *lost)
		require.Equal(t, [2]int64{80, 4}, [2]int64{rctest.Position(c).Next, int64(rctest.Position(c).NextEpoch)})
		require.Equal(t, rctest.OffsetRange(80, 119), rctest.ReadOffsets(t, c, 40))
		for _, pf := range env.FetchesOf(stub)[before:] {
			require.NotEqual(t, int64(90), pf.Offset, "no Fetch may precede the validation")
		}
		require.Len(t, env.EpochQueries(), 1)
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Epoch: 4, Offset: 80}}})
		require.Equal(t, rctest.OffsetRange(80, 119), rctest.ReadOffsets(t, c, 40))
		require.Len(t, env.EpochQueries(), 2)
	})
}

// An offset from the current leader's ListOffsets response needs no validation.
func TestListedOffsetIsValidatedOnlyAfterLeaderChange(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 4, rctest.EpochLog(4, 0, 9))
		setLeaders := env.StubLeaders([2]int32{0, 4})
		env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
			resp.Topics[0].Partitions[0].LeaderEpoch = 4
		}
		env.StubEpochEnds(rctest.EpochEnds{4: rctest.EpochEnd(4, 6)})
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartFrom(kgo.NewOffset().AtEnd()))...)
		rctest.WaitForPosition(t, c, 10)
		require.Equal(t, int32(4), rctest.Position(c).NextEpoch)
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		require.Empty(t, env.EpochQueries())
		env.ReplaceLog(stub, 5, rctest.EpochLog(4, 0, 5), rctest.EpochLog(5, 6, 14)) // offset 10 is in range, but the log has diverged
		setLeaders([2]int32{0, 5})
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, rctest.PollError(t, c).Err, &lost)
		require.Equal(t, rctest.OffsetRange(6, 14), rctest.ReadOffsets(t, c, 9))
	})
}

// Truncation is data loss only if a poll has returned the truncated records.
func TestTruncatedBufferIsRefetchedWithoutError(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 7, rctest.EpochLog(7, 0, 99))
		setLeaders := env.StubLeaders([2]int32{0, 7})
		env.StubEpochEnds(rctest.EpochEnds{7: rctest.EpochEnd(7, 60)})
		var hook rctest.ResetHook
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0), rcconsumer.WithHooks(&hook))...)
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.Offsets(c.PollRecords(t.Context(), 10)))
		env.ReplaceLog(stub, 8, rctest.EpochLog(7, 0, 59), rctest.EpochLog(8, 60, 109))
		setLeaders([2]int32{0, 8})
		rctest.Eventually(t, "both OffsetForLeaderEpoch requests", func() bool { return len(env.EpochQueries()) == 2 })
		rctest.Eventually(t, "the new end offset", func() bool { return rctest.Position(c).HighWatermark == 110 })
		for i, r := range rctest.Read(t, c, 100) {
			require.Equal(t, int64(10+i), r.Offset)
			require.Equal(t, r.Offset >= 60, r.LeaderEpoch == 8, "offset %d", r.Offset)
		}
		require.Empty(t, hook.All())
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		require.Len(t, env.EpochQueries(), 2)
	})
}

// Returned records and buffered records may have different leader epochs.
func TestPositionIsValidatedWithItsEpoch(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 7, rctest.EpochLog(3, 0, 49), rctest.EpochLog(7, 50, 99))
		setLeaders := env.StubLeaders([2]int32{0, 7})
		env.StubEpochEnds(rctest.EpochEnds{7: rctest.EpochEnd(5, 40), 3: rctest.EpochEnd(3, 20)})
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0))...)
		require.Equal(t, rctest.OffsetRange(0, 29), rctest.Offsets(c.PollRecords(t.Context(), 30)))
		env.ReplaceLog(stub, 8, rctest.EpochLog(3, 0, 19), rctest.EpochLog(5, 20, 39), rctest.EpochLog(8, 40, 59))
		setLeaders([2]int32{0, 8})
		rctest.Eventually(t, "both OffsetForLeaderEpoch requests", func() bool { return len(env.EpochQueries()) == 2 })
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, rctest.PollError(t, c).Err, &lost)
		require.Equal(t, kgo.ErrDataLoss{Topic: rctest.Topic, ConsumedTo: 30, ConsumedToEpoch: 3, ResetTo: 20, ResetToEpoch: 3}, *lost)
		require.Equal(t, rctest.OffsetRange(20, 59), rctest.ReadOffsets(t, c, 40))
		require.Equal(t, int32(8), rctest.Position(c).NextEpoch)
	})
}

func TestBufferedRecordsWithUnknownEpochAreRefetched(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 7, rctest.EpochLog(3, 0, 49), rctest.EpochLog(7, 50, 99))
		setLeaders := env.StubLeaders([2]int32{0, 7})
		env.StubEpochEnds(rctest.EpochEnds{3: rctest.EpochEnd(3, 50)})
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0))...)
		require.Equal(t, rctest.OffsetRange(0, 29), rctest.Offsets(c.PollRecords(t.Context(), 30)))
		env.ReplaceLog(stub, 8, rctest.EpochLog(3, 0, 49), rctest.EpochLog(8, 50, 69))
		setLeaders([2]int32{0, 8})
		rctest.Eventually(t, "both OffsetForLeaderEpoch requests", func() bool { return len(env.EpochQueries()) == 2 })
		rctest.Eventually(t, "the new end offset", func() bool { return rctest.Position(c).HighWatermark == 70 })
		for i, r := range rctest.Read(t, c, 40) {
			require.Equal(t, int64(30+i), r.Offset)
			require.Equal(t, r.Offset >= 50, r.LeaderEpoch == 8)
		}
	})
}

func TestBufferedRecordsAreReturnedDuringValidation(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 7, rctest.EpochLog(7, 0, 99))
		setLeaders := env.StubLeaders([2]int32{0, 7})
		env.StubEpochEnds(rctest.EpochEnds{7: rctest.EpochEnd(7, 60)})
		release := env.BlockEpochResponses(0)
		var hook rctest.ResetHook
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0), rcconsumer.WithHooks(&hook))...)
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.Offsets(c.PollRecords(t.Context(), 10)))
		env.ReplaceLog(stub, 8, rctest.EpochLog(7, 0, 59), rctest.EpochLog(8, 60, 109))
		setLeaders([2]int32{0, 8})
		rctest.Eventually(t, "the request", func() bool { return len(env.EpochQueries()) == 1 })
		fetches := len(env.FetchesOf(stub))
		require.Equal(t, rctest.OffsetRange(10, 79), rctest.Offsets(c.PollRecords(t.Context(), 70)), "records from the previous leader stay available")
		release()
		rctest.Eventually(t, "the loss to be detected", func() bool { return len(hook.All()) == 1 })
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, rctest.PollError(t, c).Err, &lost)
		require.Equal(t, [2]int64{80, 60}, [2]int64{lost.ConsumedTo, lost.ResetTo})
		require.Equal(t, rctest.OffsetRange(60, 109), rctest.ReadOffsets(t, c, 50))
		require.Equal(t, int64(60), env.FetchesOf(stub)[fetches].Offset, "no Fetch may be sent during the validation")
	})
}

func TestEndOffsetsDecreaseAfterTruncation(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 4, rctest.EpochLog(4, 0, 99))
		env.StubLeaders([2]int32{0, 5})
		env.StubEpochEnds(rctest.EpochEnds{4: rctest.EpochEnd(4, 60)})
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0))...)
		require.Equal(t, rctest.OffsetRange(0, 99), rctest.ReadOffsets(t, c, 100))
		env.ReplaceLog(stub, 5, rctest.EpochLog(4, 0, 59))
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {0: {Epoch: 4, Offset: 100}}})
		rctest.PollError(t, c)
		rctest.Eventually(t, "the new end offsets", func() bool {
			p := rctest.Position(c)
			return p.HighWatermark == 60 && p.LastStableOffset == 60 && p.CaughtUp()
		})
	})
}

// A follower's log may briefly diverge from the leader's.
func TestFollowerDivergingEpochIsConfirmedByLeader(t *testing.T) {
	for name, end := range map[string]int64{"not confirmed": 10, "confirmed": 3} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 3, 1, func(t *testing.T, env *rctest.Env) {
				stub := rctest.StubPreferredReplica(env, rctest.Follower, rctest.EpochLog(0, 0, 4), func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
					if pf.Offset < 5 {
						return nil
					}
					sp := rctest.EmptyPartition(5, 5)
					sp.DivergingEpoch.Epoch = 0
					sp.DivergingEpoch.EndOffset = 2
					return sp
				})
				env.StubEpochEnds(rctest.EpochEnds{0: rctest.EpochEnd(0, end)})
				c := env.Consumer(rctest.StartAt(0), kgo.Rack(rctest.Rack))
				require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
				if end == 3 {
					var lost *kgo.ErrDataLoss
					require.ErrorAs(t, rctest.PollError(t, c).Err, &lost)
					require.EqualValues(t, 3, lost.ResetTo)
					return
				}
				env.AppendLog(stub, rctest.EpochLog(0, 5, 9)...)
				require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
				require.Len(t, env.EpochQueries(), 1)
			})
		})
	}
}

// Brokers normally send DivergingEpoch only to replicas. If a consumer receives
// one, the log has diverged.
func TestDivergingEpochIsTruncation(t *testing.T) {
	diverging := func(epoch int32, end int64) *kmsg.FetchResponseTopicPartition {
		sp := batchtest.Log{batchtest.Data(100, 104)}.Partition(nil)
		sp.DivergingEpoch.Epoch = epoch
		sp.DivergingEpoch.EndOffset = end
		return sp
	}
	run := func(name string, test func(*testing.T, *rctest.Env, *rcconsumer.Consumer, *rctest.StubPartition)) {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0)
				env.ReplaceLog(stub, 0, rctest.EpochLog(0, 0, 99))
				test(t, env, env.Consumer(rctest.StartAt(0)), stub)
			})
		})
	}
	// diverge replaces the log and returns sp for fetches at offset 100. Both
	// change atomically, because a fetch in between would be out of range.
	diverge := func(env *rctest.Env, stub *rctest.StubPartition, sp *kmsg.FetchResponseTopicPartition, first, last int64) {
		env.Update(func() {
			stub.Log = rctest.EpochLog(0, first, last)
			stub.LSO = stub.Log.End()
			stub.HW = stub.Log.End()
			stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
				if pf.Offset == 100 {
					return sp
				}
				return nil
			}
		})
	}
	run("already returned", func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer, stub *rctest.StubPartition) {
		require.Equal(t, rctest.OffsetRange(0, 99), rctest.ReadOffsets(t, c, 100))
		diverge(env, stub, diverging(0, 60), 0, 59)
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, rctest.PollError(t, c).Err, &lost)
		require.Equal(t, kgo.ErrDataLoss{Topic: rctest.Topic, ConsumedTo: 100, ResetTo: 60}, *lost)
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		require.Equal(t, int64(60), rctest.Position(c).Next)
	})
	run("only buffered", func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer, stub *rctest.StubPartition) {
		rctest.Eventually(t, "the whole log to be fetched", func() bool { return len(env.FetchesOf(stub)) == 2 })
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.Offsets(c.PollRecords(t.Context(), 10)))
		diverge(env, stub, diverging(0, 60), 0, 69)
		rctest.Eventually(t, "validation of the position", func() bool { return len(env.EpochQueries()) == 1 })
		require.Equal(t, rctest.OffsetRange(10, 69), rctest.ReadOffsets(t, c, 60))
	})
	run("end offset above the position", func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer, stub *rctest.StubPartition) {
		diverge(env, stub, diverging(0, 150), 0, 99)
		require.Equal(t, rctest.OffsetRange(0, 99), rctest.ReadOffsets(t, c, 100))
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
		require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 6)
		require.Equal(t, int64(100), rctest.Position(c).Next)
	})
	run("epoch without an end offset", func(t *testing.T, env *rctest.Env, c *rcconsumer.Consumer, stub *rctest.StubPartition) {
		diverge(env, stub, diverging(3, -1), 0, 99)
		require.Equal(t, rctest.OffsetRange(0, 99), rctest.ReadOffsets(t, c, 100))
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
		require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 6)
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
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0)
				stub.MaxBatches = 1
				env.ReplaceLog(stub, 7, big(7, 0, 19))
				setLeaders := env.StubLeaders([2]int32{0, 7})
				env.StubEpochEnds(rctest.EpochEnds{7: rctest.EpochEnd(7, 1)})
				c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0), opt)...)
				require.Equal(t, rctest.OffsetRange(0, 0), rctest.Offsets(c.PollRecords(t.Context(), 1)))
				furthest := func(epoch int32) (offset int64) {
					for _, pf := range env.FetchesOf(stub) {
						if pf.Epoch == epoch {
							offset = max(offset, pf.Offset)
						}
					}
					return offset
				}
				rctest.Eventually(t, "a full buffer", func() bool { return env.FetchesDuring(time.Second) == 0 })
				full := furthest(7)
				require.Less(t, full, int64(19))
				require.Greater(t, full, int64(4))
				env.ReplaceLog(stub, 8, big(7, 0, 0), big(8, 1, 19))
				setLeaders([2]int32{0, 8})
				c.PollRecords(rctest.OneSecondContext(t), 1) // frees space for one more fetch, which detects the leader change
				rctest.Eventually(t, "a full buffer again", func() bool { return furthest(8) >= full })
			})
		})
	}
}

func TestTruncationDiscardsBatchBeingDecoded(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0)
		env.ReplaceLog(stub, 7, rctest.EpochLog(7, 0, 9), batchtest.Log{batchtest.Data(10, 19).LeaderEpoch(7).Codec(batchtest.Gzip)})
		setLeaders := env.StubLeaders([2]int32{0, 7})
		env.StubEpochEnds(rctest.EpochEnds{7: rctest.EpochEnd(7, 10)})
		c := env.Consumer(append(rctest.FastMetadata, rctest.StartAt(0), kgo.WithDecompressor(rctest.SlowCodec{}))...)
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.Offsets(c.PollRecords(t.Context(), 10)))
		rctest.Eventually(t, "a full buffer", func() bool { return rctest.Position(c).HighWatermark == 20 })
		release := env.BlockEpochResponses(0)
		env.ReplaceLog(stub, 8, rctest.EpochLog(7, 0, 9), rctest.EpochLog(8, 10, 14))
		setLeaders([2]int32{0, 8})
		rctest.Eventually(t, "the request", func() bool { return len(env.EpochQueries()) == 1 })
		time.AfterFunc(time.Second, release) // halfway through decoding
		for _, r := range rctest.Read(t, c, 5) {
			require.Equal(t, int32(8), r.LeaderEpoch, "offset %d", r.Offset)
		}
	})
}
