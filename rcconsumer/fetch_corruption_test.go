package rcconsumer_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

func requireMiddleBatchError(t *testing.T, err error) {
	t.Helper()
	var e *rcconsumer.BatchError
	require.ErrorAs(t, err, &e)
	require.Equal(t, []any{topic, int32(0), int64(10)}, []any{e.Topic, e.Partition, e.BaseOffset})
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
		{"invalid compressed data", undecodableBatch(), batchdecode.ErrCorrupt, ""},
		{"unknown magic", batchtest.Data(10, 19).OverrideMagic(3), batchdecode.ErrUnsupported, "magic"},
		{"unknown codec", batchtest.Data(10, 19).Codec(7), batchdecode.ErrUnsupported, ""},
		{"record count too high", batchtest.Data(10, 19).OverrideCount(11), batchdecode.ErrCorrupt, ""},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.stub(0, logWithMiddleBatch(test.second)...).aborted = batchtest.Aborted(1, 10)
				c := env.consumer(startAt(0))
				require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
				for range 3 {
					e := pollError(t, c).Err
					requireMiddleBatchError(t, e)
					require.ErrorIs(t, e, test.class)
					var cause *batchdecode.Error
					require.ErrorAs(t, e, &cause)
					require.Equal(t, int64(10), cause.BaseOffset)
					if test.field != "" {
						require.Equal(t, test.field, cause.Field)
					}
					require.Contains(t, e.Error(), cause.Field)
					require.Equal(t, int64(10), position(c).Next)
				}
				seek(c, 20)
				require.Equal(t, offsetRange(20, 29), readOffsets(t, c, 10))
			})
		})
	}
}

func TestCorruptBatchIsRefetchedWithBackoff(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, logWithMiddleBatch(batchtest.Data(10, 19).Flip(-3))...)
		c := env.consumer(startAt(10))
		var last time.Time
		var pauses []time.Duration
		for range 9 {
			requireMiddleBatchError(t, pollError(t, c).Err)
			pauses = append(pauses, time.Since(last).Round(50*time.Millisecond))
			last = time.Now()
		}
		ms := func(n int) time.Duration { return time.Duration(n) * time.Millisecond }
		require.Equal(t, []time.Duration{ms(250), ms(500), ms(1000), ms(2000), ms(4000), ms(5000), ms(5000), ms(5000)}, pauses[1:])
		require.Equal(t, 9, env.fetchCount())
	})
}

func TestCorruptBatchErrorsDoNotAccumulate(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, logWithMiddleBatch(batchtest.Data(10, 19).Flip(-3))...)
		c := env.consumer(startAt(0))
		time.Sleep(longIdle)
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		requireMiddleBatchError(t, pollError(t, c).Err)
		before := env.fetchCount()
		requireMiddleBatchError(t, pollError(t, c).Err)
		require.LessOrEqual(t, env.fetchCount(), before+1, "errors must not accumulate between polls")
	})
}

func TestRepairedBatchIsReadWithoutSeek(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, logWithMiddleBatch(batchtest.Data(10, 19).Flip(-3))...)
		c := env.consumer(startAt(0))
		readOffsets(t, c, 10)
		requireMiddleBatchError(t, pollError(t, c).Err)
		env.update(func() { stub.log = logWithMiddleBatch(batchtest.Data(10, 19)) })
		require.Equal(t, offsetRange(10, 29), readOffsets(t, c, 20))
	})
}

// Records are decoded only when polled, so later batches may already be buffered
// when the corruption is detected.
func TestNoRecordsAreReturnedAfterCorruptBatch(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, logWithMiddleBatch(undecodableBatch())...)
		stub.maxBatches = 1
		c := env.consumer(startAt(0))
		eventually(t, "the log to be prefetched", func() bool {
			reqs := env.fetchesOf(stub)
			return len(reqs) > 0 && reqs[len(reqs)-1].offset == 30
		})
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		for range 3 {
			requireMiddleBatchError(t, pollError(t, c).Err)
			require.Equal(t, int64(10), position(c).Next)
		}
		reqs := env.fetchesOf(stub)
		again := slices.IndexFunc(reqs, func(pf partitionFetch) bool { return pf.offset == 30 })
		require.True(t, slices.ContainsFunc(reqs[again:], func(pf partitionFetch) bool { return pf.offset == 10 }), "the corrupt batch must be refetched")
		seek(c, 20)
		require.Equal(t, offsetRange(20, 29), readOffsets(t, c, 10))
	})
}

// Source: twmb/franz-go commit 19b10ce2 (decompression bomb).
func TestOversizedBatchStopsPartition(t *testing.T) {
	for _, codec := range []batchtest.Codec{batchtest.Gzip, batchtest.Snappy, batchtest.LZ4, batchtest.Zstd} {
		t.Run(codec.String(), func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.stub(0, logWithMiddleBatch(batchtest.Data(10, 19).Size(1000).Codec(codec))...)
				c := env.consumer(startAt(0), kgo.MaxDecompressBatchBytes(5000))
				require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
				e := pollError(t, c).Err
				requireMiddleBatchError(t, e)
				require.ErrorIs(t, e, batchdecode.ErrTooLarge)
				var ref *kgo.ErrDecompressTooLarge
				require.ErrorAs(t, e, &ref)
				require.Equal(t, []int64{10, 20}, []int64{ref.Offset, ref.NextOffset})
				require.Contains(t, e.Error(), "MaxDecompressBatchBytes")
				requireEmptyPoll(t, c, 10*time.Second)
				require.Zero(t, env.fetchesDuring(time.Minute), "an oversized batch must not be refetched")
				seek(c, 20)
				require.Equal(t, offsetRange(20, 29), readOffsets(t, c, 10))
			})
		})
	}
}

func TestDisableFetchCRCValidation(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, logWithMiddleBatch(batchtest.Data(10, 19).Flip(17))...) // byte 17 is in the CRC field
		c := env.consumer(startAt(0), kgo.DisableFetchCRCValidation())
		require.Equal(t, offsetRange(0, 29), readOffsets(t, c, 30))
	})
}

// A broker may truncate the last batch of a response. Source: twmb/franz-go#883.
func TestTruncatedLastBatchIsNotAnError(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 9), batchtest.Data(10, 19).Codec(batchtest.Zstd))
		stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.offset != 0 {
				return nil
			}
			return batchtest.Log{batchtest.Data(0, 9), batchtest.Data(10, 19).Codec(batchtest.Zstd).Cut(3)}.Partition(nil)
		}
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 19), readOffsets(t, c, 20))
	})
}

// Source: twmb/franz-go commit 2ef926db, which let any control record end an
// aborted transaction.
func TestUnknownControlTypeIsSkippedAndCounted(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 1).Txn(3), batchtest.Marker(2, 3, 7, 0), batchtest.Data(3, 3).Txn(3),
			batchtest.Abort(4, 3), batchtest.Data(5, 5)).aborted = batchtest.Aborted(3, 0)
		c := env.consumer(startAt(0))
		require.Equal(t, []int64{5}, readOffsets(t, c, 1))
		s := c.Stats()[topic][0]
		require.Equal(t, []int64{2, 2, 3}, []int64{s.ControlBatches, s.AbortedBatches, s.AbortedRecords})
	})
}

func TestCorruptPartitionDoesNotBlockOthers(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 9).Flip(-3))
		env.stub(1, batchtest.Data(0, 9), batchtest.Data(10, 19)).maxBatches = 1
		c := env.consumer(kgo.ConsumeTopics(topic))
		var got []int64
		failures := 0
		for failures < 3 || len(got) < 20 {
			fs := poll(c, testTimeout)
			require.False(t, timedOut(fs))
			got = append(got, offsets(fs)...)
			failures += len(fs.Errors())
		}
		require.Equal(t, offsetRange(0, 19), got)
	})
}
