package rcconsumer_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// Sources: Kafka's FetcherTest testFetchedRecordsAfterSeek and
// testFetchDiscardedAfterPausedPartitionResumedAndSoughtToNewOffset,
// confluentinc/librdkafka#3471.
func TestSeekDiscardsInFlightResponse(t *testing.T) {
	pause := func(c *rcconsumer.Consumer) { c.PauseFetchTopics(topic) }
	resume := func(c *rcconsumer.Consumer) { c.ResumeFetchTopics(topic) }
	forward := func(c *rcconsumer.Consumer) { seek(c, 5) }
	tests := []struct {
		name  string
		start int64
		do    []func(*rcconsumer.Consumer)
		want  []int64
	}{
		{"seek back", 5, []func(*rcconsumer.Consumer){func(c *rcconsumer.Consumer) { seek(c, 0) }}, offsetRange(0, 9)},
		{"seek", 0, []func(*rcconsumer.Consumer){forward}, offsetRange(5, 9)},
		{"pause, seek, resume", 0, []func(*rcconsumer.Consumer){pause, forward, resume}, offsetRange(5, 9)},
		{"seek, pause, resume", 0, []func(*rcconsumer.Consumer){forward, pause, resume}, offsetRange(5, 9)},
		{"pause, resume", 0, []func(*rcconsumer.Consumer){pause, resume}, offsetRange(0, 9)},
		{"back and forth", 0, []func(*rcconsumer.Consumer){forward, func(c *rcconsumer.Consumer) { seek(c, 0) }}, offsetRange(0, 9)},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0)
				stub.hw = 10
				c := env.consumer(startAt(test.start))
				eventually(t, "a fetch in flight", func() bool { return env.fetchCount() == 1 })
				for _, do := range test.do {
					do(c)
				}
				env.update(func() { stub.log, stub.lso = singleRecordBatches(0, 9), 10 })
				require.Equal(t, test.want, readOffsets(t, c, len(test.want)))
				requireEmptyPoll(t, c, 5*time.Second)
				require.Equal(t, int64(10), position(c).Next)
			})
		})
	}
}

// Source: Kafka's FetcherTest testStaleOutOfRangeError.
func TestSeekDiscardsInFlightError(t *testing.T) {
	for _, code := range []*kerr.Error{kerr.OffsetOutOfRange, kerr.TopicAuthorizationFailed, kerr.CorruptMessage} {
		t.Run(code.Message, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, batchtest.Data(0, 9))
				var resets resetHook
				c := env.consumer(startAt(10), rcconsumer.WithHooks(&resets))
				eventually(t, "a fetch in flight", func() bool { return env.fetchCount() == 1 })
				seek(c, 5)
				env.update(func() {
					stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
						if pf.offset == 10 && pf.nth == 0 {
							return errorPartition(code)
						}
						return nil
					}
				})
				require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
				require.Empty(t, resets.all())
			})
		})
	}
}

// Source: twmb/franz-go source_sweep_test.go.
func TestDuplicatePartitionInResponseIsIgnored(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9))
		stub.maxBatches = 1
		env.editFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			ps := &resp.Topics[0].Partitions
			again := (*ps)[0]
			again.RecordBatches = append(again.RecordBatches, batchtest.Data(5, 9).Bytes()...)
			*ps = append(*ps, (*ps)[0], again)
			resp.Topics = append(resp.Topics, resp.Topics[0])
		}
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		requireEmptyPoll(t, c, 5*time.Second)
		require.Equal(t, int64(10), c.Stats()[topic][0].DeliveredRecords)
	})
}

// Source: platformatic/kafka#321.
func TestUnrequestedPartitionIsIgnored(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		env.editFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			st := &resp.Topics[0]
			unrequested := *batchtest.Log{batchtest.Data(0, 99)}.Partition(nil)
			unrequested.Partition = 1
			st.Partitions = append(st.Partitions, unrequested)
			unrequested.Partition = -5
			st.Partitions = append(st.Partitions, unrequested)
			other := *st
			other.TopicID[0] ^= 1
			resp.Topics = append([]kmsg.FetchResponseTopic{other}, resp.Topics...)
		}
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		requireEmptyPoll(t, c, 5*time.Second)
		_, ok := c.Position(topic, 1)
		require.False(t, ok)
		require.Len(t, c.Stats()[topic], 1)
	})
}

// Outside a fetch session, an omitted partition implies nothing about its log.
func TestOmittedPartitionIsFetchedAgain(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		left := 3
		env.editFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			if left--; left >= 0 {
				resp.Topics = nil
			}
		}
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
	})
}

// The consumer probes a possible compacted tail with a single-partition Fetch. A
// broker that omits the partition from that response must not starve the other
// partitions.
func TestOmittedPartitionDoesNotBlockOthers(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.stubFunc(0, func(partitionFetch) *kmsg.FetchResponseTopicPartition { return emptyPartition(5, 5) })
		env.stub(1)
		env.editFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			if len(req.Topics[0].Partitions) == 1 && req.Topics[0].Partitions[0].Partition == 0 {
				resp.Topics = nil
			}
		}
		c := env.consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {
			0: kgo.NewOffset().At(0), 1: kgo.NewOffset().At(0),
		}}))
		time.Sleep(10 * time.Second)
		env.stub(1, batchtest.Data(0, 4))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
	})
}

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

// Source: IBM/sarama commit c50148e0, where the fetch size doubled until it
// overflowed.
func TestIncompleteBatchDoesNotGrowFetchSize(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 9))
		stub.handler = func(partitionFetch) *kmsg.FetchResponseTopicPartition {
			return batchtest.Log{batchtest.Data(0, 9).OverrideLength(3 << 29)}.Partition(nil)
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
