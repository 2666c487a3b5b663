package fetchtest

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func requireMiddleBatchError(t *testing.T, err error) {
	t.Helper()
	var e *rcconsumer.BatchError
	require.ErrorAs(t, err, &e)
	require.Equal(t, []any{rctest.Topic, int32(0), int64(10)}, []any{e.Topic, e.Partition, e.BaseOffset})
	if !errors.Is(err, batchdecode.ErrUnsupported) { // an unknown format has no readable last offset
		require.Equal(t, int64(19), e.LastOffset)
	}
}

// Sources: KAFKA-5211, KAFKA-5630, twmb/franz-go#1164, twmb/franz-go#883.
func TestCorruptBatchIsNeverSkipped(t *testing.T) {
	tests := []struct {
		name   string
		second batchtest.Batch
		class  error
		field  string
	}{
		{"bit flip", batchtest.Data(10, 19).Flip(-3), batchdecode.ErrCorrupt, "crc"},
		{"bit flip in an aborted batch", batchtest.Data(10, 19).Txn(1).Flip(-3), batchdecode.ErrCorrupt, "crc"},
		{"invalid compressed data", rctest.UndecodableBatch(), batchdecode.ErrCorrupt, ""},
		{"unknown magic", batchtest.Data(10, 19).OverrideMagic(3), batchdecode.ErrUnsupported, "magic"},
		{"unknown codec", batchtest.Data(10, 19).Codec(7), batchdecode.ErrUnsupported, ""},
		{"record count too high", batchtest.Data(10, 19).OverrideCount(11), batchdecode.ErrCorrupt, ""},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, rctest.LogWithMiddleBatch(test.second)...).Aborted = batchtest.Aborted(1, 10)
				c := env.Consumer(rctest.StartAt(0))
				require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
				for range 3 {
					e := rctest.PollError(t, c).Err
					requireMiddleBatchError(t, e)
					require.ErrorIs(t, e, test.class)
					var cause *batchdecode.Error
					require.ErrorAs(t, e, &cause)
					require.Equal(t, int64(10), cause.BaseOffset)
					if test.field != "" {
						require.Equal(t, test.field, cause.Field)
					}
					require.Contains(t, e.Error(), cause.Field)
					require.Equal(t, int64(10), rctest.Position(c).Next)
				}
				rctest.Seek(c, 20)
				require.Equal(t, rctest.OffsetRange(20, 29), rctest.ReadOffsets(t, c, 10))
			})
		})
	}
}

func TestCorruptBatchIsRefetchedWithBackoff(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.LogWithMiddleBatch(batchtest.Data(10, 19).Flip(-3))...)
		c := env.Consumer(rctest.StartAt(10))
		var last time.Time
		var pauses []time.Duration
		for range 9 {
			requireMiddleBatchError(t, rctest.PollError(t, c).Err)
			pauses = append(pauses, time.Since(last).Round(50*time.Millisecond))
			last = time.Now()
		}
		ms := func(n int) time.Duration { return time.Duration(n) * time.Millisecond }
		require.Equal(t, []time.Duration{ms(250), ms(500), ms(1000), ms(2000), ms(4000), ms(5000), ms(5000), ms(5000)}, pauses[1:])
		require.Equal(t, 9, env.FetchCount())
	})
}

func TestCorruptBatchErrorsDoNotAccumulate(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.LogWithMiddleBatch(batchtest.Data(10, 19).Flip(-3))...)
		c := env.Consumer(rctest.StartAt(0))
		time.Sleep(rctest.LongIdle)
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
		requireMiddleBatchError(t, rctest.PollError(t, c).Err)
		before := env.FetchCount()
		requireMiddleBatchError(t, rctest.PollError(t, c).Err)
		require.LessOrEqual(t, env.FetchCount(), before+1, "errors must not accumulate between polls")
	})
}

func TestRepairedBatchIsReadWithoutSeek(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, rctest.LogWithMiddleBatch(batchtest.Data(10, 19).Flip(-3))...)
		c := env.Consumer(rctest.StartAt(0))
		rctest.ReadOffsets(t, c, 10)
		requireMiddleBatchError(t, rctest.PollError(t, c).Err)
		env.Update(func() { stub.Log = rctest.LogWithMiddleBatch(batchtest.Data(10, 19)) })
		require.Equal(t, rctest.OffsetRange(10, 29), rctest.ReadOffsets(t, c, 20))
	})
}

// Records are decoded only when polled, so later batches may already be buffered
// when the corruption is detected.
func TestNoRecordsAreReturnedAfterCorruptBatch(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, rctest.LogWithMiddleBatch(rctest.UndecodableBatch())...)
		stub.MaxBatches = 1
		c := env.Consumer(rctest.StartAt(0))
		rctest.Eventually(t, "the log to be prefetched", func() bool {
			reqs := env.FetchesOf(stub)
			return len(reqs) > 0 && reqs[len(reqs)-1].Offset == 30
		})
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
		for range 3 {
			requireMiddleBatchError(t, rctest.PollError(t, c).Err)
			require.Equal(t, int64(10), rctest.Position(c).Next)
		}
		reqs := env.FetchesOf(stub)
		again := slices.IndexFunc(reqs, func(pf rctest.PartitionFetch) bool { return pf.Offset == 30 })
		require.True(t, slices.ContainsFunc(reqs[again:], func(pf rctest.PartitionFetch) bool { return pf.Offset == 10 }), "the corrupt batch must be refetched")
		rctest.Seek(c, 20)
		require.Equal(t, rctest.OffsetRange(20, 29), rctest.ReadOffsets(t, c, 10))
	})
}

// Source: twmb/franz-go commit 19b10ce2 (decompression bomb).
func TestOversizedBatchStopsPartition(t *testing.T) {
	for _, codec := range []batchtest.Codec{batchtest.Gzip, batchtest.Snappy, batchtest.LZ4, batchtest.Zstd} {
		t.Run(codec.String(), func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, rctest.LogWithMiddleBatch(batchtest.Data(10, 19).Size(1000).Codec(codec))...)
				c := env.Consumer(rctest.StartAt(0), kgo.MaxDecompressBatchBytes(5000))
				require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
				e := rctest.PollError(t, c).Err
				requireMiddleBatchError(t, e)
				require.ErrorIs(t, e, batchdecode.ErrTooLarge)
				var ref *kgo.ErrDecompressTooLarge
				require.ErrorAs(t, e, &ref)
				require.Equal(t, []int64{10, 20}, []int64{ref.Offset, ref.NextOffset})
				require.Contains(t, e.Error(), "MaxDecompressBatchBytes")
				rctest.RequireEmptyPoll(t, c, 10*time.Second)
				require.Zero(t, env.FetchesDuring(time.Minute), "an oversized batch must not be refetched")
				rctest.Seek(c, 20)
				require.Equal(t, rctest.OffsetRange(20, 29), rctest.ReadOffsets(t, c, 10))
			})
		})
	}
}

func TestDisableFetchCRCValidation(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, rctest.LogWithMiddleBatch(batchtest.Data(10, 19).Flip(17))...) // byte 17 is in the CRC field
		c := env.Consumer(rctest.StartAt(0), kgo.DisableFetchCRCValidation())
		require.Equal(t, rctest.OffsetRange(0, 29), rctest.ReadOffsets(t, c, 30))
	})
}

// A broker may truncate the last batch of a response. Source: twmb/franz-go#883.
func TestTruncatedLastBatchIsNotAnError(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 9), batchtest.Data(10, 19).Codec(batchtest.Zstd))
		stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.Offset != 0 {
				return nil
			}
			return batchtest.Log{batchtest.Data(0, 9), batchtest.Data(10, 19).Codec(batchtest.Zstd).Cut(3)}.Partition(nil)
		}
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 19), rctest.ReadOffsets(t, c, 20))
	})
}

// Source: twmb/franz-go commit 2ef926db, which let any control record end an
// aborted transaction.
func TestUnknownControlTypeIsSkippedAndCounted(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 1).Txn(3), batchtest.Marker(2, 3, 7, 0), batchtest.Data(3, 3).Txn(3),
			batchtest.Abort(4, 3), batchtest.Data(5, 5)).Aborted = batchtest.Aborted(3, 0)
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, []int64{5}, rctest.ReadOffsets(t, c, 1))
		s := c.Stats()[rctest.Topic][0]
		require.Equal(t, []int64{2, 2, 3}, []int64{s.ControlBatches, s.AbortedBatches, s.AbortedRecords})
	})
}

func TestCorruptPartitionDoesNotBlockOthers(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 9).Flip(-3))
		env.Stub(1, batchtest.Data(0, 9), batchtest.Data(10, 19)).MaxBatches = 1
		c := env.Consumer(kgo.ConsumeTopics(rctest.Topic))
		var got []int64
		failures := 0
		for failures < 3 || len(got) < 20 {
			fs := rctest.Poll(c, rctest.Timeout)
			require.False(t, rctest.TimedOut(fs))
			got = append(got, rctest.Offsets(fs)...)
			failures += len(fs.Errors())
		}
		require.Equal(t, rctest.OffsetRange(0, 19), got)
	})
}
