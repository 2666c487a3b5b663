package rcconsumer_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// A response with a preferred read replica has no records and no aborted
// transactions (KIP-392). The consumer must not infer the end of the log from
// it, even if it sent no rack.
func TestPreferredReplicaResponseIsNotEndOfLog(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 9))
		stub.handler = func(partitionFetch) *kmsg.FetchResponseTopicPartition {
			sp := emptyPartition(10, 10)
			sp.AbortedTransactions, sp.PreferredReadReplica = nil, 2
			return sp
		}
		c := env.consumer(startAt(0))
		time.Sleep(10 * time.Second)
		require.LessOrEqual(t, env.fetchesDuring(10*time.Second), 25)
		p := position(c)
		require.False(t, p.CaughtUp())
		require.Equal(t, []int64{0, 10}, []int64{p.Next, p.ReadableLag()})
		env.update(func() { stub.handler = nil })
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
	})
}

// Sources: Kafka's FetcherTest testReadCommittedLagMetric, KAFKA-7535.
func TestReadableLagEndsAtLSO(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0)
		stub.hw = 9
		for _, uncommitted := range []bool{false, true} {
			opts := []kgo.Opt{startAt(0)}
			if uncommitted {
				opts = append(opts, rcconsumer.ReadUncommitted())
			}
			c := env.consumer(opts...)
			env.update(func() { stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 3)}, 4, 9 })
			require.Equal(t, offsetRange(0, 3), readOffsets(t, c, 4))
			env.update(func() { stub.lso = 7 })
			eventually(t, "the new end offset", func() bool { return position(c).LastStableOffset == 7 })
			p := position(c)
			want := []int64{3, 2}
			if uncommitted {
				want = []int64{5, 2}
			}
			require.Equal(t, want, []int64{p.ReadableLag(), p.HeldBack()})
		}
	})
}

// KIP-219 sets no upper bound on the throttle time, and kgo honours any value. A
// throttle of several weeks must affect only the broker that sent it.
func TestMaxThrottleDelaysOnlyItsBroker(t *testing.T) {
	withEnv(t, 2, 2, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 9)).maxBatches = 1
		stub := env.stub(1, batchtest.Data(0, 9))
		env.editFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			resp.ThrottleMillis = math.MinInt32
			for _, topic := range resp.Topics {
				for _, p := range topic.Partitions {
					if p.Partition == 0 {
						resp.ThrottleMillis = math.MaxInt32
					}
				}
			}
		}
		c, err := rcconsumer.New(append(env.opts(), kgo.ConsumeTopics(topic))...)
		require.NoError(t, err)
		read(t, c, 20)
		before := env.fetchCount()
		env.update(func() { stub.log, stub.lso, stub.hw = append(stub.log, batchtest.Data(10, 19)), 20, 20 })
		require.Equal(t, offsetRange(10, 19), readOffsets(t, c, 10))
		time.Sleep(time.Hour)
		env.locked(func() {
			for _, fetched := range env.fetches[before:] {
				require.EqualValues(t, 1, fetched.node)
			}
		})
		began := time.Now()
		c.Close()
		require.Less(t, time.Since(began), time.Minute)
	})
}

// Source: IBM/sarama commit c50148e0, where the fetch size doubled until it
// overflowed.
func TestIncompleteBatchDoesNotGrowFetchSize(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 9))
		stub.handler = func(partitionFetch) *kmsg.FetchResponseTopicPartition {
			return batchtest.Log{batchtest.Data(0, 9).ClaimLength(3 << 29)}.Partition(nil)
		}
		c := env.consumer(startAt(0), kgo.FetchMaxPartitionBytes(1000), kgo.FetchMaxBytes(5000))
		for range 16 {
			var noProgress *rcconsumer.NoProgressError
			require.ErrorAs(t, pollError(t, c).Err, &noProgress)
		}
		env.locked(func() {
			for _, fetched := range env.fetches {
				require.EqualValues(t, 5000, fetched.req.MaxBytes)
				require.EqualValues(t, 1000, fetched.req.Topics[0].Partitions[0].PartitionMaxBytes)
			}
		})
	})
}

// Inconsistent or extreme log offsets in a response cause no panic and no
// skipped records.
func TestInvalidEndOffsetsAreTolerated(t *testing.T) {
	tests := []struct {
		name           string
		start, lso, hw int64
	}{
		{"negative", -5, -5, -5},
		{"all MaxInt64", math.MaxInt64, math.MaxInt64, math.MaxInt64},
		{"LSO above the high watermark", 0, 1 << 40, 10},
		{"negative high watermark", 0, 10, math.MinInt64},
		{"log start offset after the records", 1 << 40, 10, 10},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9))
				stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
					var log batchtest.Log
					if pf.nth%3 != 2 && pf.offset < 10 {
						log = batchtest.Log{stub.log[pf.offset/5]}
					}
					sp := log.Partition(nil)
					sp.LogStartOffset, sp.LastStableOffset, sp.HighWatermark = test.start, test.lso, test.hw
					return sp
				}
				c := env.consumer(startAt(0))
				require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
				require.EqualValues(t, 10, position(c).Next)
				require.LessOrEqual(t, env.fetchesDuring(10*time.Second), 30)
				require.GreaterOrEqual(t, position(c).ReadableLag(), int64(0))
				require.GreaterOrEqual(t, position(c).HeldBack(), int64(0))
			})
		})
	}
}

// The highest usable offset is MaxInt64-1, because the position after it must
// also fit in an int64.
func TestReadsUpToMaxOffset(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		const last = math.MaxInt64 - 1
		stub := env.stub(0, batchtest.Data(last-3, last-1).Txn(1), batchtest.Commit(last, 1))
		stub.start, stub.lso, stub.hw = last-3, math.MaxInt64, math.MaxInt64
		c := env.consumer(startAt(last - 3))
		require.Equal(t, offsetRange(last-3, last-1), readOffsets(t, c, 3))
		waitForPosition(t, c, math.MaxInt64)
		require.LessOrEqual(t, env.fetchesDuring(10*time.Second), 30)
		seek(c, math.MaxInt64)
		requireEmptyPoll(t, c, 10*time.Second)
	})
}

// Messages 1 and 3 of five are corrupt, and only a seek moves past them. Source:
// Kafka's FetcherTest testParseCorruptedRecord.
func TestSeekSkipsCorruptMessages(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.MessageV1(0, 0), batchtest.MessageV1(1, 1).Flip(-1), batchtest.MessageV1(2, 2),
			batchtest.Raw(batchtest.MessageV1(3, 3).Flip(-1).Bytes()), batchtest.MessageV1(4, 4))
		c := env.consumer(startAt(0))
		require.Equal(t, []int64{0}, readOffsets(t, c, 1))
		for range 3 {
			require.ErrorIs(t, pollError(t, c).Err, batchdecode.ErrCorrupt)
			require.EqualValues(t, 1, position(c).Next)
		}
		seek(c, 2)
		require.Equal(t, []int64{2}, readOffsets(t, c, 1))
		require.ErrorIs(t, pollError(t, c).Err, batchdecode.ErrCorrupt)
		require.EqualValues(t, 3, position(c).Next)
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
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stubDefaultLog(env)
				env.editListOffsets = func(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
					if req.Topics[0].Partitions[0].Timestamp == -1 {
						resp.Topics[0].Partitions[0].Offset = test.end
					}
				}
				c := env.consumer(startFrom(test.offset))
				eventually(t, "the start offset", func() bool { return position(c).Next == test.want })
			})
		})
	}
}
