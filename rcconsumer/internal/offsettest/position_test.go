package offsettest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// Sources: tulios/kafkajs#403 (single marker), confluentinc/librdkafka#2993
// (aborted data with a truncated tail), Kafka's FetcherTest
// testUpdatePositionOnEmptyBatch and
// testUpdatePositionWithLastRecordMissingFromBatch, KAFKA-5443, IBM/sarama
// commit 807de26b (only markers).
func TestPositionSkipsInvisibleOffsets(t *testing.T) {
	tests := []struct {
		name  string
		start int64
		log   batchtest.Log
		list  []kmsg.FetchResponseTopicPartitionAbortedTransaction
		want  []int64
		next  int64
	}{
		{"single marker", 5, batchtest.Log{batchtest.Data(0, 4).Txn(1), batchtest.Commit(5, 1)}, nil, nil, 6},
		{"only markers", 3, batchtest.Log{batchtest.Commit(3, 1), batchtest.Abort(4, 2), batchtest.Commit(5, 3)}, nil, nil, 6},
		{"aborted data", 0, batchtest.Log{batchtest.Data(0, 9).Txn(1), batchtest.Abort(10, 1)}, batchtest.Aborted(1, 0), nil, 11},
		{"an empty batch", 0, batchtest.Log{batchtest.Empty(37, 54)}, nil, nil, 55},
		{"the last records of a batch compacted away", 0, batchtest.Log{batchtest.Data(0, 3).Keep(0, 1)}, nil, []int64{0, 1}, 4},
		{"only compacted records left to read", 144, batchtest.Log{batchtest.Data(143, 145).Keep(143)}, nil, nil, 146},
		{"records after offset gaps", 0, batchtest.Log{batchtest.Data(10, 11), batchtest.Data(90, 91)}, nil, []int64{10, 11, 90, 91}, 92},
		{"empty batches of a transaction", 0, batchtest.Log{
			batchtest.Empty(0, 9).Txn(1), batchtest.EmptyControl(10, 1), batchtest.Data(11, 11).Txn(1), batchtest.Commit(12, 1),
		}, nil, []int64{11}, 13},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, test.log...).Aborted = test.list
				c := env.Consumer(rctest.StartAt(test.start))
				if len(test.want) > 0 {
					require.Equal(t, test.want, rctest.ReadOffsets(t, c, len(test.want)))
				}
				rctest.Eventually(t, "the position", func() bool { // only decoding reveals that a batch has no records left
					require.Empty(t, c.PollFetches(rctest.NoWait))
					return rctest.Position(c).Next == test.next
				})
				require.True(t, rctest.Position(c).CaughtUp())
				require.LessOrEqual(t, env.FetchCount(), 3, "the records, the confirmation of a gap, and a long poll")
				rctest.RequireEmptyPoll(t, c, 2*time.Second)
			})
		})
	}
}

// The aborted transaction spans several responses. Source: tulios/kafkajs#1257.
func TestProgressThroughAbortedDataIsReported(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 1).Txn(1), batchtest.Data(2, 3).Txn(1), batchtest.Abort(4, 1))
		stub.MaxBatches = 1
		stub.Aborted = batchtest.Aborted(1, 0)
		c := env.Consumer(rctest.StartAt(0), rcconsumer.ReturnOnProgress())
		rctest.Eventually(t, "the whole log to be consumed", func() bool {
			require.Empty(t, rctest.Poll(c, rctest.Timeout))
			return rctest.Position(c).Next == 5
		})
		var requested []int64
		for _, pf := range env.FetchesOf(stub) {
			requested = append(requested, pf.Offset)
		}
		require.Equal(t, []int64{0, 2, 4}, requested[:3])
	})
}

// Sources: confluentinc/librdkafka#2993 and #2460.
func TestAbortedBatchesWithTruncatedTailAreNotAnError(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 4).Txn(1), batchtest.Data(5, 9).Txn(1), batchtest.Abort(10, 1), batchtest.Data(11, 11))
		stub.Aborted = batchtest.Aborted(1, 0)
		stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.Offset != 0 {
				return nil
			}
			sp := batchtest.Log{batchtest.Data(0, 4).Txn(1), batchtest.Data(5, 9).Txn(1).Cut(7)}.Partition(stub.Aborted)
			sp.LastStableOffset = 12
			sp.HighWatermark = 12
			return sp
		}
		c := env.Consumer(rctest.StartAt(0))
		require.Equal(t, []int64{11}, rctest.ReadOffsets(t, c, 1))
		fetches := env.FetchesOf(stub)
		require.Equal(t, int64(5), fetches[1].Offset)
		const linger = time.Millisecond // after an assignment
		require.LessOrEqual(t, fetches[1].At-fetches[0].At, linger, "the second fetch must not back off")
	})
}

func TestReturnOnProgress(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 4))
		grow := func(entries ...batchtest.Entry) {
			env.Update(func() { stub.Log = append(stub.Log, entries...); stub.LSO = stub.Log.End(); stub.HW = stub.LSO })
		}
		c := env.Consumer(rctest.StartAt(0), rcconsumer.ReturnOnProgress())
		plain := env.Consumer(rctest.StartAt(0))
		for _, c := range []*rcconsumer.Consumer{c, plain} {
			require.Equal(t, rctest.OffsetRange(0, 4), rctest.ReadOffsets(t, c, 5))
			rctest.RequireEmptyPoll(t, c, 5*time.Second) // returned records cause no extra empty poll
		}
		grow(batchtest.Data(5, 5).Txn(1), batchtest.Abort(6, 1))
		fs := rctest.Poll(c, rctest.Timeout)
		require.Empty(t, fs)
		require.Equal(t, int64(7), rctest.Position(c).Next)
		rctest.RequireEmptyPoll(t, c, 5*time.Second)
		rctest.RequireEmptyPoll(t, plain, 5*time.Second)
		require.Equal(t, int64(7), rctest.Position(plain).Next)
		grow(batchtest.Data(7, 7))
		require.Equal(t, []int64{7}, rctest.ReadOffsets(t, c, 1))
		require.Equal(t, []int64{7}, rctest.ReadOffsets(t, plain, 1))
		grow(batchtest.Data(8, 9).Keep()) // the header shows that the batch is empty
		require.Empty(t, rctest.Poll(c, rctest.Timeout))
		require.Equal(t, int64(10), rctest.Position(c).Next)
		rctest.Seek(c, 12)
		grow(batchtest.Data(10, 14).Keep(10)) // only decoding shows that no record is left
		require.Empty(t, rctest.Poll(c, rctest.Timeout))
		require.Equal(t, int64(15), rctest.Position(c).Next)
	})
}

// Sources: KAFKA-6607, spring-kafka#1587, zio/zio-kafka#1778,
// confluentinc/librdkafka#3400.
func TestPositionDoesNotPassUnreturnedRecords(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 2).Txn(1), batchtest.Commit(3, 1), batchtest.Abort(4, 2), batchtest.Data(5, 5),
			batchtest.Data(6, 6).Txn(3), batchtest.Commit(7, 3))
		c := env.Consumer(rctest.StartAt(0))
		rctest.Eventually(t, "the fetch", func() bool { return rctest.Position(c).LastStableOffset == 8 })
		require.Equal(t, int64(0), rctest.Position(c).Next)
		for _, step := range []struct{ offset, next int64 }{{0, 1}, {1, 2}, {2, 5}, {5, 6}, {6, 8}} {
			fs := c.PollRecords(t.Context(), 1)
			require.Equal(t, []int64{step.offset}, rctest.Offsets(fs))
			require.Equal(t, step.next, rctest.Position(c).Next)
		}
	})
}

func TestPositionReportsEndOffsetsAndEpoch(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(3, 4).LeaderEpoch(2), batchtest.Data(5, 6).Txn(1).LeaderEpoch(3), batchtest.Abort(7, 1).LeaderEpoch(4))
		stub.Start = 3
		stub.HW = 12
		stub.Aborted = batchtest.Aborted(1, 5)
		c := env.Consumer(rctest.StartAt(3))
		_, ok := c.Position(rctest.Topic, 1)
		require.False(t, ok, "an unassigned partition has no position")
		rctest.ReadOffsets(t, c, 2)
		p := rctest.Position(c)
		require.Equal(t, []int64{8, 4, 3, 8, 12, -1},
			[]int64{p.Next, int64(p.NextEpoch), p.LogStartOffset, p.LastStableOffset, p.HighWatermark, p.Committed})
		since := p.StableSince
		time.Sleep(time.Minute)
		p = rctest.Position(c)
		require.Equal(t, since, p.StableSince)
		require.Less(t, time.Since(p.UpdatedAt), time.Second)
		env.Update(func() { stub.LSO = 12 })
		rctest.Eventually(t, "the new end offset", func() bool { return rctest.Position(c).LastStableOffset == 12 })
		require.True(t, rctest.Position(c).StableSince.After(since))
		require.Equal(t, c.Positions()[rctest.Topic][0].Next, rctest.Position(c).Next)
	})
}

// Sources: redpanda#7544, redpanda#11130, KAFKA-2334 (KIP-207).
func TestEndOffsetsAreMonotonicWithinEpoch(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		ends := [][2]int64{{100, 110}, {0, 0}, {90, 120}, {120, 90}}
		want := [][2]int64{{100, 110}, {100, 110}, {100, 120}, {120, 120}}
		at := 0
		env.StubFunc(0, func(rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			return rctest.EmptyPartition(ends[at][0], ends[at][1])
		})
		c := env.Consumer(rctest.StartAt(0))
		for i := range ends {
			env.Update(func() { at = i })
			time.Sleep(2 * time.Second)
			p := rctest.Position(c)
			require.Equal(t, want[i], [2]int64{p.LastStableOffset, p.HighWatermark}, "step %d", i)
			require.Equal(t, int64(0), p.Next)
		}
	})
}

func TestPartitionStats(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		kept := []batchtest.Batch{batchtest.Data(0, 2), batchtest.Data(8, 9).Codec(batchtest.Zstd)}
		aborted := []batchtest.Batch{batchtest.Data(3, 3).Txn(1), batchtest.Data(4, 6).Txn(1)}
		log := batchtest.Log{kept[0], aborted[0], aborted[1], batchtest.Abort(7, 1), kept[1], batchtest.Data(10, 19).Cut(1)}
		stub := env.Stub(0, log[:5]...)
		stub.Aborted = batchtest.Aborted(1, 3)
		stub.Handler = func(pf rctest.PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.Nth > 0 {
				return nil
			}
			return log.Partition(stub.Aborted)
		}
		c := env.Consumer(rctest.StartAt(1))
		rctest.Eventually(t, "the fetch", func() bool { return c.Stats()[rctest.Topic][0].FetchedBytes > 0 })
		size := func(bs ...batchtest.Batch) (n int64) {
			for _, b := range bs {
				n += int64(len(b.Bytes()))
			}
			return n
		}
		want := rcconsumer.PartitionStats{
			AbortedBatches: 2, AbortedRecords: 4, AbortedBytes: size(aborted...), ControlBatches: 1,
			FetchedBytes: int64(len(log.Bytes())),
		}
		require.Equal(t, want, c.Stats()[rctest.Topic][0])
		fs := c.PollRecords(t.Context(), 1)
		require.Equal(t, []int64{1}, rctest.Offsets(fs))
		want.DeliveredBatches = 1
		want.DeliveredRecords = 1
		want.DeliveredBytes = size(kept[0])
		require.Equal(t, want, c.Stats()[rctest.Topic][0])
		require.Equal(t, []int64{2, 8, 9}, rctest.ReadOffsets(t, c, 3))
		want.DeliveredBatches = 2
		want.DeliveredRecords = 4
		want.DeliveredBytes = size(kept...)
		require.Equal(t, want, c.Stats()[rctest.Topic][0])
	})
}

// Sources: zendesk/ruby-kafka#635, thomhurst/Dekaf#2074.
func TestRecordsBelowFetchOffsetAreDropped(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 9).Txn(1), batchtest.Commit(10, 1))
		c := env.Consumer(rctest.StartAt(3))
		require.Equal(t, rctest.OffsetRange(3, 9), rctest.ReadOffsets(t, c, 7))
		rctest.Seek(c, 8)
		require.Equal(t, rctest.OffsetRange(8, 9), rctest.ReadOffsets(t, c, 2))
		rctest.WaitForPosition(t, c, 11)
	})
}

// ReadTo polls one record at a time until the position reaches end, like a batch
// job, and returns the offsets.
func readTo(t *testing.T, c *rcconsumer.Consumer, end int64) (got []int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), rctest.Timeout)
	defer cancel()
	for rctest.Position(c).Next < end {
		fs := c.PollRecords(ctx, 1)
		require.NoError(t, fs.Err(), "at %d of %d", rctest.Position(c).Next, end)
		got = append(got, rctest.Offsets(fs)...)
	}
	return got
}

// Sources: FLINK-34470 and apache/seatunnel#11471 (end offset after a marker or
// inside an aborted transaction), SPARK-24720, apache/hudi#8258,
// apache/druid#5404 (last offset is a marker), KAFKA-12980 (topic ends with an
// aborted transaction).
func TestBoundedReadEndsAtInvisibleOffset(t *testing.T) {
	tests := []struct {
		name string
		log  batchtest.Log
		list []kmsg.FetchResponseTopicPartitionAbortedTransaction
		end  int64
		want []int64
		next int64
	}{
		{"after a commit marker", batchtest.Log{batchtest.Data(0, 99).Txn(1), batchtest.Commit(100, 1)}, nil, 101, rctest.OffsetRange(0, 99), 101},
		{"a short range", batchtest.Log{batchtest.Data(0, 4).Txn(1), batchtest.Commit(5, 1)}, nil, 6, rctest.OffsetRange(0, 4), 6},
		{"inside an aborted transaction", batchtest.Log{
			batchtest.Data(0, 4), batchtest.Data(5, 9).Txn(1), batchtest.Data(10, 14).Txn(1), batchtest.Abort(15, 1), batchtest.Data(16, 16),
		}, batchtest.Aborted(1, 5), 12, rctest.OffsetRange(0, 4), 16},
		{"after an aborted transaction", batchtest.Log{
			batchtest.Data(0, 4), batchtest.Data(5, 9).Txn(1), batchtest.Abort(10, 1),
		}, batchtest.Aborted(1, 5), 11, rctest.OffsetRange(0, 4), 11},
		{"only markers", batchtest.Log{batchtest.Commit(0, 1), batchtest.Abort(1, 2)}, nil, 2, nil, 2},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, test.log...).Aborted = test.list
				c := env.Consumer(rctest.StartAt(0), rcconsumer.ReturnOnProgress())
				began := time.Now()
				require.Equal(t, test.want, readTo(t, c, test.end))
				require.Less(t, time.Since(began), time.Second)
				require.Equal(t, test.next, rctest.Position(c).Next)
			})
		})
	}
}

// An application that seeks to its last record + 1 after each empty poll never
// gets past a long aborted range. Seeking to Position works, because it advances
// without records. Sources: apache/pinot#12318 and #18337.
func TestSeekToPositionProgressesThroughAbortedRange(t *testing.T) {
	const transactions = 5000
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		log := make(batchtest.Log, 0, 2*transactions+1)
		for o := int64(0); o < 2*transactions; o += 2 {
			log = append(log, batchtest.Data(o, o).Txn(1), batchtest.Abort(o+1, 1))
		}
		stub := env.Stub(0, append(log, batchtest.Data(2*transactions, 2*transactions))...)
		env.Update(func() {
			stub.MaxBatches = 500
			stub.Aborted = nil // each response contains the abort markers
		})
		c := env.Consumer(rctest.StartAt(0), rcconsumer.ReturnOnProgress(), kgo.FetchMaxPartitionBytes(50_000))
		var got []int64
		for calls := 0; len(got) == 0; calls++ {
			before := rctest.Position(c).Next
			fs := rctest.Poll(c, rctest.Timeout)
			require.NoError(t, fs.Err())
			got = rctest.Offsets(fs)
			require.GreaterOrEqual(t, rctest.Position(c).Next, before)
			require.Less(t, calls, 200, "the position must advance between polls")
			rctest.Seek(c, rctest.Position(c).Next)
		}
		require.Equal(t, []int64{2 * transactions}, got)
	})
}

// A gap before the first record means data loss only if the requested offset is
// below the log start offset. Source: apache/pinot#19161.
func TestMarkerAtStartOffsetIsNotDataLoss(t *testing.T) {
	for name, start := range map[string]int64{"a marker": 0, "deleted": 7} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, batchtest.Abort(5, 1), batchtest.Data(6, 6), batchtest.Data(7, 9))
				env.Update(func() { stub.Start = start })
				var hook rctest.ResetHook
				c := env.Consumer(rctest.StartAt(5), rcconsumer.WithHooks(&hook))
				if start == 0 {
					require.Equal(t, rctest.OffsetRange(6, 9), rctest.ReadOffsets(t, c, 4))
					require.Empty(t, hook.All())
					return
				}
				require.Equal(t, rctest.OffsetRange(7, 9), rctest.ReadOffsets(t, c, 3))
				require.Equal(t, [][2]int64{{5, 7}}, hook.All())
			})
		})
	}
}

// Once retention deletes a trailing marker, resuming from the last record + 1
// looks like data loss. Resuming from Position does not. Source:
// confluentinc/librdkafka#3171.
func TestPositionAfterMarkerSurvivesRetention(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		stub := env.Stub(0, batchtest.Data(0, 100).Txn(1), batchtest.Commit(101, 1))
		c := env.Consumer(rctest.StartAt(0))
		rctest.ReadOffsets(t, c, 101)
		next := rctest.Position(c).Next
		require.Equal(t, int64(102), next)
		c.Close()
		env.Update(func() {
			stub.Log = batchtest.Log{batchtest.Data(102, 104)}
			stub.Start = 102
			stub.LSO = 105
			stub.HW = 105
		})
		var hook rctest.ResetHook
		require.Equal(t, rctest.OffsetRange(102, 104), rctest.ReadOffsets(t, env.Consumer(rctest.StartAt(next), rcconsumer.WithHooks(&hook)), 3))
		require.Empty(t, hook.All())
		require.Equal(t, rctest.OffsetRange(102, 104), rctest.ReadOffsets(t, env.Consumer(rctest.StartAt(101), rcconsumer.WithHooks(&hook)), 3))
		require.Equal(t, [][2]int64{{101, 102}}, hook.All(), "resuming from the last record + 1 causes a reset")
	})
}

// Source: confluentinc/librdkafka commit c157bd388, where control messages made
// close hang with one of the poll APIs.
func TestEveryPollAPIHidesMarkersAndCloses(t *testing.T) {
	strategies := map[string]func(*testing.T, *rcconsumer.Consumer) []int64{
		"PollFetches": func(_ *testing.T, c *rcconsumer.Consumer) []int64 {
			return rctest.Offsets(rctest.Poll(c, rctest.Timeout))
		},
		"PollRecords": func(t *testing.T, c *rcconsumer.Consumer) []int64 {
			return rctest.Offsets(c.PollRecords(t.Context(), 10))
		},
		"Records": func(t *testing.T, c *rcconsumer.Consumer) []int64 { return rctest.Iterate(t, c, 1) },
		"nothing": func(*testing.T, *rcconsumer.Consumer) []int64 { return []int64{0} },
	}
	for name, strategy := range strategies {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, batchtest.Data(0, 0).Txn(1), batchtest.Commit(1, 1))
				c := env.Consumer(rctest.StartAt(0))
				rctest.Eventually(t, "the fetch", func() bool { return rctest.Position(c).LastStableOffset == 2 })
				require.Equal(t, []int64{0}, strategy(t, c))
				if name != "nothing" {
					require.Equal(t, int64(2), rctest.Position(c).Next)
					rctest.RequireEmptyPoll(t, c, time.Second)
				}
				began := time.Now()
				c.Close()
				require.Less(t, time.Since(began), 100*time.Millisecond)
			})
		})
	}
}

func TestPositionOutsideTheLogIsNotCaughtUp(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Stub(0, batchtest.Data(0, 9))
		c := env.Consumer(rctest.StartAt(0))
		rctest.Read(t, c, 10)
		rctest.Seek(c, 500)
		require.False(t, rctest.Position(c).CaughtUp())
	})
}
