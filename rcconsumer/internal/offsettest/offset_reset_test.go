package offsettest

import (
	"context"
	"errors"
	"math"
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

// firstFetchOffset returns the first in-range fetch offset of a Consumer, or of
// a kgo.Client if useKgo is set.
func firstFetchOffset(t *testing.T, useKgo bool, opts ...kgo.Opt) (offset int64) {
	t.Helper()
	rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubDefaultLog(env)
		if useKgo {
			env.KgoClient(append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
		} else {
			env.Consumer(opts...)
		}
		offset = -1
		rctest.Eventually(t, "a fetch within the log", func() bool {
			for _, pf := range env.FetchesOf(stub) {
				if offset < 0 && pf.Offset >= stub.Start && pf.Offset <= stub.HW {
					offset = pf.Offset
				}
			}
			return offset >= 0
		})
	})
	return offset
}

func TestStartOffsets(t *testing.T) {
	o := kgo.NewOffset
	tests := []struct {
		name   string
		offset kgo.Offset
		want   int64
	}{
		{"start", o().AtStart(), 10},
		{"end is the last stable offset", o().AtEnd(), 40}, // confluentinc/librdkafka#3423
		{"exact", o().At(20), 20},
		{"exact between last stable offset and high watermark", o().At(45), 45},
		{"exact and relative", o().At(20).Relative(5), 25},
		{"exact below the start", o().At(5), 10},
		{"exact and relative below zero", o().At(5).Relative(-20), 10},
		{"start and relative", o().AtStart().Relative(3), 13},
		{"start and relative beyond the end", o().AtStart().Relative(100), 40},
		{"end and relative", o().AtEnd().Relative(-5), 35},
		{"end and relative below the start", o().AtEnd().Relative(-100), 10},
		{"end and relative beyond the end", o().AtEnd().Relative(5), 40},
		{"after a time", o().AfterMilli(batchtest.Timestamp(25)), 25},
		{"after a time before the log", o().AfterMilli(batchtest.Timestamp(0)), 10},
		{"after a time beyond the log", o().AfterMilli(batchtest.Timestamp(1000)), 40},
		{"look back", kgo.LookbackOffset(10 * time.Millisecond), 29},
		{"look back beyond the start", kgo.LookbackOffset(time.Hour), 10},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			require.Equal(t, test.want, firstFetchOffset(t, false, rctest.StartFrom(test.offset)))
			if kgotest.IsTested() {
				require.Equal(t, test.want, firstFetchOffset(t, true, rctest.StartFrom(test.offset)), "kgo")
			}
		})
	}
}

func TestConsumeStartOffsetBeyondTheEndMovesToTheEnd(t *testing.T) {
	t.Parallel()
	opts := []kgo.Opt{kgo.ConsumeTopics(rctest.Topic), kgo.ConsumeStartOffset(rctest.Exactly(60))}
	require.EqualValues(t, 40, firstFetchOffset(t, false, opts...))
	if kgotest.IsTested() {
		require.EqualValues(t, 40, firstFetchOffset(t, true, opts...), "kgo")
	}
}

// A program stores its own offsets, and the log was lost. kgo starts at the end, and skips the new log.
func TestAssignedOffsetBeyondTheEndFollowsTheResetPolicy(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, rctest.Values(10)...)
		added := env.Consumer()
		added.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(500)))
		for name, c := range map[string]rctest.Poller{
			"ConsumePartitions":    env.Consumer(rctest.StartAt(500)),
			"AddConsumePartitions": added,
		} {
			require.Equal(t, rctest.OffsetRange(0, 9), rctest.Offsets(rctest.Poll(c, rctest.Timeout)), name)
		}
	})
}

func TestStartOptionPrecedenceMatchesKgo(t *testing.T) {
	tests := []struct {
		name string
		opts []kgo.Opt
		want int64
	}{
		{"nothing", nil, 10},
		{"start offset", []kgo.Opt{kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd())}, 40},
		{"reset offset alone", []kgo.Opt{kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())}, 40},
		{"a rewind alone", []kgo.Opt{kgo.ConsumeResetOffset(kgo.RewindOffset(time.Minute))}, 10},
		{"both", []kgo.Opt{
			kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.ConsumeStartOffset(kgo.NewOffset().At(20)),
		}, 20},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			opts := append([]kgo.Opt{kgo.ConsumeTopics(rctest.Topic)}, test.opts...)
			t.Parallel()
			require.Equal(t, test.want, firstFetchOffset(t, false, opts...))
			if kgotest.IsTested() {
				require.Equal(t, test.want, firstFetchOffset(t, true, opts...), "kgo")
			}
		})
	}
}

// resetResult describes how a client handled OFFSET_OUT_OF_RANGE.
type resetResult struct {
	resumedAt  int64 // first in-range fetch offset
	lost       *kgo.ErrDataLoss
	outOfRange bool // whether a poll returned OFFSET_OUT_OF_RANGE
}

// runOutOfRange consumes up to offset 40, changes the log's range to [start,
// end), and returns the client's reaction.
func runOutOfRange(t *testing.T, useKgo bool, start, end int64, opts ...kgo.Opt) (l resetResult, resets [][2]int64) {
	t.Helper()
	rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, rctest.SingleRecordBatches(10, 39)...)
		stub.Start = 10
		opts = append(opts, rctest.StartAt(10))
		var c rctest.Poller
		var hook rctest.ResetHook
		if useKgo {
			c = env.KgoClient(append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(500*time.Millisecond))...)
		} else {
			c = env.Consumer(append(opts, rcconsumer.WithHooks(&hook))...)
		}
		for next := int64(10); next < 40; {
			c.PollFetches(t.Context()).EachRecord(func(r *kgo.Record) { next = r.Offset + 1 })
		}
		before := len(env.FetchesOf(stub))
		env.Update(func() {
			stub.Start = start
			stub.LSO = end
			stub.HW = end
			stub.Log = rctest.SingleRecordBatches(start, end-1)
		})
		l.resumedAt = -1
		deadline := time.Now().Add(10 * time.Second)
		for time.Now().Before(deadline) && (l.resumedAt < 0 || l.lost == nil) {
			ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
			for _, e := range c.PollFetches(ctx).Errors() {
				l.outOfRange = l.outOfRange || errors.Is(e.Err, kerr.OffsetOutOfRange)
				if !errors.As(e.Err, &l.lost) && l.outOfRange {
					deadline = time.Now()
				}
			}
			cancel()
			for _, pf := range env.FetchesOf(stub)[before:] {
				if l.resumedAt < 0 && pf.Offset >= start && pf.Offset <= end {
					l.resumedAt = pf.Offset
				}
			}
		}
		resets = hook.All()
		if c, ok := c.(*rcconsumer.Consumer); ok && l.resumedAt >= 0 {
			rctest.Eventually(t, "the new end offsets", func() bool {
				return rctest.Position(c).HighWatermark == end && rctest.Position(c).LastStableOffset == end
			})
		}
	})
	return l, resets
}

// Sources: twmb/franz-go#621, #628 and #1428 (truncation), tulios/kafkajs#1144
// (retention passed the position).
func TestOutOfRangeResetMatchesKgo(t *testing.T) {
	policies := []struct {
		name string
		opts []kgo.Opt
	}{
		{"default", nil},
		{"start", []kgo.Opt{kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())}},
		{"end", []kgo.Opt{kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())}},
		{"exact", []kgo.Opt{kgo.ConsumeResetOffset(kgo.NewOffset().At(15))}},
		{"short rewind", []kgo.Opt{kgo.ConsumeResetOffset(kgo.RewindOffset(20 * time.Millisecond))}},
		{"after a time", []kgo.Opt{kgo.ConsumeResetOffset(kgo.NewOffset().AfterMilli(batchtest.Timestamp(18)))}},
	}
	bounds := []struct {
		name       string
		start, end int64
		lost       bool
	}{
		{"tail truncated", 10, 30, true},
		{"most of the log truncated", 10, 12, true},
		{"log start offset above the position", 45, 50, false},
	}
	for _, policy := range policies {
		for _, b := range bounds {
			t.Run(policy.name+"/"+b.name, func(t *testing.T) {
				t.Parallel()
				ours, resets := runOutOfRange(t, false, b.start, b.end, policy.opts...)
				require.GreaterOrEqual(t, ours.resumedAt, b.start)
				require.Equal(t, b.lost, ours.lost != nil)
				require.Equal(t, [][2]int64{{40, ours.resumedAt}}, resets)
				if !kgotest.IsTested() {
					return
				}
				ref, _ := runOutOfRange(t, true, b.start, b.end, policy.opts...)
				require.Equal(t, ref.resumedAt, ours.resumedAt)
				require.Equal(t, b.lost, ref.lost != nil)
				if b.lost {
					require.Equal(t, [2]int64{ref.lost.ConsumedTo, ref.lost.ResetTo}, [2]int64{ours.lost.ConsumedTo, ours.lost.ResetTo})
				}
			})
		}
	}
}

func TestNoResetOffsetFailsOnceAndStops(t *testing.T) {
	for _, test := range []struct {
		name       string
		start, end int64
	}{{"beyond the end", 10, 30}, {"below the start", 45, 50}} {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, rctest.SingleRecordBatches(10, 39)...)
				stub.Start = 10
				c := env.Consumer(rctest.StartAt(10), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
				rctest.ReadOffsets(t, c, 30)
				change := func(start, end int64) {
					env.Update(func() {
						stub.Start = start
						stub.LSO = end
						stub.HW = end
						stub.Log = rctest.SingleRecordBatches(start, end-1)
					})
				}
				change(test.start, test.end)
				for range 2 { // the second time after SetOffsets
					e := rctest.PollError(t, c)
					require.ErrorIs(t, e.Err, kerr.OffsetOutOfRange)
					var out *rcconsumer.OffsetOutOfRangeError
					require.ErrorAs(t, e.Err, &out)
					require.Equal(t, rcconsumer.OffsetOutOfRangeError{Topic: rctest.Topic, Offset: 40, Start: test.start, End: test.end}, *out)
					rctest.RequireEmptyPoll(t, c, 10*time.Second)
					require.Zero(t, env.FetchesDuring(time.Minute))
					rctest.Seek(c, 40)
				}
				require.ErrorIs(t, rctest.PollError(t, c).Err, kerr.OffsetOutOfRange)
				rctest.Seek(c, test.start)
				require.Equal(t, rctest.OffsetRange(test.start, test.end-1), rctest.ReadOffsets(t, c, int(test.end-test.start)))
			})
		})
	}
}

// A reset would skip or repeat records. Source: redpanda#1574, where the broker
// checked the range against the LSO.
func TestSpuriousOutOfRangeDoesNotReset(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubDefaultLog(env)
		var hook rctest.ResetHook
		c := env.Consumer(rctest.StartAt(10), rcconsumer.WithHooks(&hook), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		require.Equal(t, rctest.OffsetRange(10, 39), rctest.ReadOffsets(t, c, 30))
		rejected := 0
		env.Update(func() {
			stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
				if pf.Offset != 40 || rejected == 6 {
					return nil
				}
				rejected++
				return rctest.ErrorPartition(kerr.OffsetOutOfRange)
			}
		})
		rctest.RequireEmptyPoll(t, c, 20*time.Second)
		env.Update(func() {
			stub.Log = append(stub.Log, rctest.SingleRecordBatches(40, 49)...)
			stub.LSO = 50
		})
		require.Equal(t, rctest.OffsetRange(40, 49), rctest.ReadOffsets(t, c, 10))
		require.Empty(t, hook.All())
		require.Equal(t, 6, rejected)
	})
}

func TestLastingRefusalIsAPollErrorThatNeedsNoAction(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		refusing, healthy := env.Stub(0, batchtest.Data(0, 9)), env.Stub(1)
		env.Update(func() { refusing.Handler = rctest.Always(rctest.ErrorPartition(kerr.OffsetOutOfRange)) })
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		for range 3 {
			e := rctest.Poll(c, 10*time.Second).Err()
			require.ErrorIs(t, e, kerr.OffsetOutOfRange)
			require.ErrorContains(t, e, "partition 0: fetch at offset 0")
			require.False(t, rcconsumer.NeedsAction(e), "an exit would stop the other partitions")
		}

		env.AppendLog(healthy, batchtest.Data(0, 4))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadIgnoringErrors(t, c, 5))
		env.Update(func() { refusing.Handler = nil })
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadIgnoringErrors(t, c, 10))
	})
}

func TestRefusalsOfAnIdlePartitionDoNotAddUp(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 9))
		env.Update(func() {
			stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
				if pf.Nth%2 == 0 {
					return nil
				}
				return rctest.ErrorPartition(kerr.OffsetOutOfRange)
			}
		})
		rctest.RequireEmptyPoll(t, env.Consumer(rctest.StartAt(10)), time.Minute)
		require.Greater(t, env.FetchCount(), 30)
	})
}

func TestCorruptLogInAnOffsetLookupIsAPollError(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		rctest.StubDefaultLog(env)
		env.Update(func() {
			env.EditListOffsets = func(_ *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
				resp.Topics[0].Partitions[0].ErrorCode = kerr.CorruptMessage.Code
			}
		})
		c := env.Consumer(rctest.StartFrom(kgo.NewOffset().AfterMilli(5)))
		require.ErrorIs(t, rctest.PollError(t, c).Err, kerr.CorruptMessage)
	})
}

func TestSpuriousOutOfRangeBacksOff(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := rctest.StubDefaultLog(env)
		stub.Handler = func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			return rctest.ErrorPartition(kerr.OffsetOutOfRange)
		}
		c := env.Consumer(rctest.StartAt(20))
		time.Sleep(10 * time.Second)
		require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 6)
		require.Equal(t, int64(20), rctest.Position(c).Next)
	})
}

func TestSetOffsetsIgnoresInvalidTargets(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		rctest.StubDefaultLog(env)
		c := env.Consumer(rctest.StartAt(20))
		rctest.ReadOffsets(t, c, 20)
		rctest.Seek(c, -1)
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{rctest.Topic: {7: {Offset: 1}}, "other": {0: {Offset: 1}}})
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		require.Equal(t, int64(40), rctest.Position(c).Next)
		require.Len(t, c.Positions(), 1)
		rctest.Seek(c, 10)
		require.Equal(t, int64(10), rctest.Position(c).Next)
		require.Equal(t, rctest.OffsetRange(10, 39), rctest.ReadOffsets(t, c, 30))
	})
}

func TestRelativeOffsetDoesNotOverflow(t *testing.T) {
	tests := []struct {
		name   string
		offset kgo.Offset
		end    int64 // returned by ListOffsets
		want   int64
	}{
		{"exact", kgo.NewOffset().At(math.MaxInt64 - 1).Relative(math.MaxInt64), 40, 40},
		{"after an end offset of MaxInt64", kgo.NewOffset().AtEnd().Relative(5), math.MaxInt64, math.MaxInt64},
		{"before the start", kgo.NewOffset().AtStart().Relative(math.MinInt64), 40, 10},
		{"before the end", kgo.NewOffset().AtEnd().Relative(math.MinInt64), 40, 10},
		{"end offset below the log start offset", kgo.NewOffset().AtEnd(), 3, 10},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				rctest.StubDefaultLog(env)
				env.EditListOffsets = func(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
					if req.Topics[0].Partitions[0].Timestamp == -1 {
						resp.Topics[0].Partitions[0].Offset = test.end
					}
				}
				c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), kgo.ConsumeStartOffset(test.offset))
				rctest.Eventually(t, "the start offset", func() bool { return rctest.Position(c).Next == test.want })
			})
		})
	}
}

func TestRewindBeforeFirstPollUsesBufferedRecords(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 49), batchtest.Data(50, 99), batchtest.Data(100, 104))
		var hook rctest.ResetHook
		c := env.Consumer(rctest.StartAt(100), kgo.ConsumeResetOffset(kgo.RewindOffset(0)), rcconsumer.WithHooks(&hook))
		rctest.Eventually(t, "the first response", func() bool { return rctest.Position(c).HighWatermark == 105 })
		env.Update(func() {
			stub.Log = stub.Log[:2]
			stub.LSO = 100
			stub.HW = 100
		})
		rctest.Eventually(t, "the reset", func() bool { return len(hook.All()) > 0 })
		require.Equal(t, rctest.OffsetRange(100, 104), rctest.ReadOffsets(t, c, 5))
		var lost *kgo.ErrDataLoss
		require.ErrorAs(t, rctest.PollError(t, c).Err, &lost)
		require.Equal(t, int64(100), lost.ResetTo, "must rewind from the buffered records, not to the log start offset")
	})
}

func TestStoredOffsetBeyondEndResetsToLogStart(t *testing.T) {
	all := rctest.Sorted(rctest.Labels(rctest.Topic, 0, 0), rctest.Labels(rctest.Topic, 1, 0), rctest.Labels(rctest.Topic, 2, 0))
	for name, opts := range map[string][]kgo.Opt{
		"committed":           nil,
		"with a start offset": {kgo.ConsumeStartOffset(kgo.NewOffset().AtStart())},
		"adjusted":            {rctest.AdjustOffsets(func(m map[string]map[int32]kgo.Offset) { m[rctest.Topic][1] = rctest.Exactly(700) })},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.ForBothClients(t, func(t *testing.T, env *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
				env.StoreCommit(500, "")
				c := start(rctest.InGroup(opts...)...)
				if _, isKgo := c.(*kgo.Client); isKgo {
					require.NotContains(t, rctest.Drain(c), all[0], "kgo starts at the end")
					return
				}
				require.Equal(t, all, rctest.Drain(c))
			})
		})
	}
	t.Run("after seek", func(t *testing.T) {
		rctest.ForBothClients(t, func(t *testing.T, _ *rctest.Env, start func(...kgo.Opt) rctest.DirectClient) {
			c := start(rctest.StartAt(0))
			rctest.Drain(c)
			c.SetOffsets(rctest.EpochOffsets(-1, 500))
			require.Equal(t, rctest.Labels(rctest.Topic, 0, 0), rctest.Drain(c))
		})
	})
	t.Run("reported", func(t *testing.T) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			env.Produce(rctest.Topic, 0, rctest.Values(10)...)
			env.StoreCommit(500, "")
			var hook rctest.ResetHook
			rctest.Read(t, env.Consumer(rctest.InGroup(rcconsumer.WithHooks(&hook))...), 10)
			require.Equal(t, [][2]int64{{500, 0}}, hook.All())
		})
	})
}
