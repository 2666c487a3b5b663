package fetchtest

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// Sources: Kafka's FetcherTest testFetchedRecordsAfterSeek and
// testFetchDiscardedAfterPausedPartitionResumedAndSoughtToNewOffset,
// confluentinc/librdkafka#3471.
func TestSeekDiscardsInFlightResponse(t *testing.T) {
	pause := func(c *rcconsumer.Consumer) { c.PauseFetchTopics(rctest.Topic) }
	resume := func(c *rcconsumer.Consumer) { c.ResumeFetchTopics(rctest.Topic) }
	forward := func(c *rcconsumer.Consumer) { rctest.Seek(c, 5) }
	tests := []struct {
		name  string
		start int64
		do    []func(*rcconsumer.Consumer)
		want  []int64
	}{
		{"seek back", 5, []func(*rcconsumer.Consumer){func(c *rcconsumer.Consumer) { rctest.Seek(c, 0) }}, rctest.OffsetRange(0, 9)},
		{"seek", 0, []func(*rcconsumer.Consumer){forward}, rctest.OffsetRange(5, 9)},
		{"pause, seek, resume", 0, []func(*rcconsumer.Consumer){pause, forward, resume}, rctest.OffsetRange(5, 9)},
		{"seek, pause, resume", 0, []func(*rcconsumer.Consumer){forward, pause, resume}, rctest.OffsetRange(5, 9)},
		{"pause, resume", 0, []func(*rcconsumer.Consumer){pause, resume}, rctest.OffsetRange(0, 9)},
		{"back and forth", 0, []func(*rcconsumer.Consumer){forward, func(c *rcconsumer.Consumer) { rctest.Seek(c, 0) }}, rctest.OffsetRange(0, 9)},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0)
				stub.HW = 10
				c := env.Consumer(rctest.StartAt(test.start))
				rctest.Eventually(t, "a fetch in flight", func() bool { return env.FetchCount() == 1 })
				for _, do := range test.do {
					do(c)
				}
				env.Update(func() {
					stub.Log = rctest.SingleRecordBatches(0, 9)
					stub.LSO = 10
				})
				require.Equal(t, test.want, rctest.ReadOffsets(t, c, len(test.want)))
				rctest.RequireEmptyPoll(t, c, 5*time.Second)
				require.Equal(t, int64(10), rctest.Position(c).Next)
			})
		})
	}
}

// Source: Kafka's FetcherTest testStaleOutOfRangeError.
func TestSeekDiscardsInFlightError(t *testing.T) {
	for _, code := range []*kerr.Error{kerr.OffsetOutOfRange, kerr.TopicAuthorizationFailed, kerr.CorruptMessage} {
		t.Run(code.Message, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, batchtest.Data(0, 9))
				var resets rctest.ResetHook
				c := env.Consumer(rctest.StartAt(10), rcconsumer.WithHooks(&resets))
				rctest.Eventually(t, "a fetch in flight", func() bool { return env.FetchCount() == 1 })
				rctest.Seek(c, 5)
				env.Update(func() {
					stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
						if pf.Offset == 10 && pf.Nth == 0 {
							return rctest.ErrorPartition(code)
						}
						return nil
					}
				})
				require.Equal(t, rctest.OffsetRange(5, 9), rctest.ReadOffsets(t, c, 5))
				require.Empty(t, resets.All())
			})
		})
	}
}

// Source: twmb/franz-go source_sweep_test.go.
func TestDuplicatePartitionInResponseIsIgnored(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9))
		stub.MaxBatches = 1
		env.EditFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			ps := &resp.Topics[0].Partitions
			again := (*ps)[0]
			again.RecordBatches = append(again.RecordBatches, batchtest.Data(5, 9).Bytes()...)
			*ps = append(*ps, (*ps)[0], again)
			resp.Topics = append(resp.Topics, resp.Topics[0])
		}
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		require.Equal(t, int64(10), c.Stats()[rctest.Topic][0].DeliveredRecords)
	})
}

// Source: platformatic/kafka#321.
func TestUnrequestedPartitionIsIgnored(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		env.EditFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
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
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		_, ok := c.Position(rctest.Topic, 1)
		require.False(t, ok)
		require.Len(t, c.Stats()[rctest.Topic], 1)
	})
}

// Outside a fetch session, an omitted partition implies nothing about its log.
func TestOmittedPartitionIsFetchedAgain(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 4))
		left := 3
		env.EditFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			left--
			if left >= 0 {
				resp.Topics = nil
			}
		}
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
	})
}

// The consumer probes a possible compacted tail with a single-partition Fetch. A
// broker that omits the partition from that response must not starve the other
// partitions.
func TestOmittedPartitionDoesNotBlockOthers(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.StubFunc(0, func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition { return rctest.EmptyPartition(5, 5) })
		env.Stub(1)
		env.EditFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			if len(req.Topics[0].Partitions) == 1 && req.Topics[0].Partitions[0].Partition == 0 {
				resp.Topics = nil
			}
		}
		c := env.Consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {
			0: kgo.NewOffset().At(0), 1: kgo.NewOffset().At(0),
		}}))
		time.Sleep(10 * time.Second)
		env.Stub(1, batchtest.Data(0, 4))
		require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
	})
}

// A response with a preferred read replica has no records and no aborted
// transactions (KIP-392). The consumer must not infer the end of the log from
// it, even if it sent no rack.
func TestPreferredReplicaResponseIsNotEndOfLog(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 9))
		stub.Handler = func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			sp := rctest.EmptyPartition(10, 10)
			sp.AbortedTransactions = nil
			sp.PreferredReadReplica = 2
			return sp
		}
		c := env.Consumer(rctest.StartAt(0))
		time.Sleep(10 * time.Second)
		require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 25)
		p := rctest.Position(c)
		require.False(t, p.CaughtUp())
		require.Equal(t, []int64{0, 10}, []int64{p.Next, p.ReadableLag()})
		env.Update(func() { stub.Handler = nil })
		require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
	})
}

// Source: IBM/sarama commit c50148e0, where the fetch size doubled until it
// overflowed.
func TestIncompleteBatchDoesNotGrowFetchSize(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 9))
		stub.Handler = func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			return batchtest.Log{batchtest.Data(0, 9).OverrideLength(3 << 29)}.Partition(nil)
		}
		c := env.Consumer(rctest.StartAt(0), kgo.FetchMaxPartitionBytes(1000), kgo.FetchMaxBytes(5000))
		for range 16 {
			var noProgress *rcconsumer.NoProgressError
			require.ErrorAs(t, rctest.PollError(t, c).Err, &noProgress)
		}
		env.Locked(func() {
			for _, fetched := range env.Fetches {
				require.EqualValues(t, 5000, fetched.Req.MaxBytes)
				require.EqualValues(t, 1000, fetched.Req.Topics[0].Partitions[0].PartitionMaxBytes)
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
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9))
				stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
					var log batchtest.Log
					if pf.Nth%3 != 2 && pf.Offset < 10 {
						log = batchtest.Log{stub.Log[pf.Offset/5]}
					}
					sp := log.Partition(nil)
					sp.LogStartOffset = test.start
					sp.LastStableOffset = test.lso
					sp.HighWatermark = test.hw
					return sp
				}
				c := env.Consumer(rctest.StartAt(0))
				require.Equal(t, rctest.OffsetRange(0, 9), rctest.ReadOffsets(t, c, 10))
				require.EqualValues(t, 10, rctest.Position(c).Next)
				require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 30)
				require.GreaterOrEqual(t, rctest.Position(c).ReadableLag(), int64(0))
				require.GreaterOrEqual(t, rctest.Position(c).HeldBack(), int64(0))
			})
		})
	}
}

// The highest usable offset is MaxInt64-1, because the position after it must
// also fit in an int64.
func TestReadsUpToMaxOffset(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		const last = math.MaxInt64 - 1
		stub := env.Stub(0, batchtest.Data(last-3, last-1).Txn(1), batchtest.Commit(last, 1))
		stub.Start = last - 3
		stub.LSO = math.MaxInt64
		stub.HW = math.MaxInt64
		c := env.Consumer(rctest.StartAt(last - 3))
		require.Equal(t, rctest.OffsetRange(last-3, last-1), rctest.ReadOffsets(t, c, 3))
		rctest.WaitForPosition(t, c, math.MaxInt64)
		require.LessOrEqual(t, env.FetchesDuring(10*time.Second), 30)
		rctest.Seek(c, math.MaxInt64)
		rctest.RequireEmptyPoll(t, c, 10*time.Second)
	})
}

// Messages 1 and 3 of five are corrupt, and only a seek moves past them. Source:
// Kafka's FetcherTest testParseCorruptedRecord.
func TestSeekSkipsCorruptMessages(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.MessageV1(0, 0), batchtest.MessageV1(1, 1).Flip(-1), batchtest.MessageV1(2, 2),
			batchtest.Raw(batchtest.MessageV1(3, 3).Flip(-1).Bytes()), batchtest.MessageV1(4, 4))
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1))
		for range 3 {
			require.ErrorIs(t, rctest.PollError(t, c).Err, batchdecode.ErrCorrupt)
			require.EqualValues(t, 1, rctest.Position(c).Next)
		}
		rctest.Seek(c, 2)
		require.Equal(t, []int64{2}, rctest.ReadOffsets(t, c, 1))
		require.ErrorIs(t, rctest.PollError(t, c).Err, batchdecode.ErrCorrupt)
		require.EqualValues(t, 3, rctest.Position(c).Next)
	})
}
