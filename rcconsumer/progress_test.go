package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// waitForPosition waits, without polling, until the position equals next.
func waitForPosition(t *testing.T, c *rcconsumer.Consumer, next int64) {
	t.Helper()
	eventually(t, "the position", func() bool { return position(c).Next == next })
}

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
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.stub(0, test.log...).aborted = test.list
				c := env.consumer(startAt(test.start))
				if len(test.want) > 0 {
					require.Equal(t, test.want, readOffsets(t, c, len(test.want)))
				}
				eventually(t, "the position", func() bool { // only decoding reveals that a batch has no records left
					require.Empty(t, c.PollFetches(noWait))
					return position(c).Next == test.next
				})
				require.True(t, position(c).CaughtUp())
				require.LessOrEqual(t, env.fetchCount(), 2)
				requireEmptyPoll(t, c, 2*time.Second)
			})
		})
	}
}

// The aborted transaction spans several responses. Source: tulios/kafkajs#1257.
func TestProgressThroughAbortedDataIsReported(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 1).Txn(1), batchtest.Data(2, 3).Txn(1), batchtest.Abort(4, 1))
		stub.maxBatches, stub.aborted = 1, batchtest.Aborted(1, 0)
		c := env.consumer(startAt(0), rcconsumer.ReturnOnProgress())
		eventually(t, "the whole log to be consumed", func() bool {
			require.Empty(t, poll(c, testTimeout))
			return position(c).Next == 5
		})
		var requested []int64
		for _, pf := range env.fetchesOf(stub) {
			requested = append(requested, pf.offset)
		}
		require.Equal(t, []int64{0, 2, 4}, requested[:3])
	})
}

// Sources: confluentinc/librdkafka#2993 and #2460.
func TestAbortedBatchesWithTruncatedTailAreNotAnError(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 4).Txn(1), batchtest.Data(5, 9).Txn(1), batchtest.Abort(10, 1), batchtest.Data(11, 11))
		stub.aborted = batchtest.Aborted(1, 0)
		stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.offset != 0 {
				return nil
			}
			sp := batchtest.Log{batchtest.Data(0, 4).Txn(1), batchtest.Data(5, 9).Txn(1).Cut(7)}.Partition(stub.aborted)
			sp.LastStableOffset, sp.HighWatermark = 12, 12
			return sp
		}
		c := env.consumer(startAt(0))
		require.Equal(t, []int64{11}, readOffsets(t, c, 1))
		require.Equal(t, int64(5), env.fetchesOf(stub)[1].offset)
		require.Equal(t, time.Duration(0), env.fetches[1].at-env.fetches[0].at, "the second fetch must not back off")
	})
}

// Source: kafka4beam/brod#326.
func TestEmptyResponseDoesNotMovePosition(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 49), batchtest.Data(50, 79).Txn(4), batchtest.Commit(80, 4))
		stub.lso, stub.hw = 50, 80
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 49), readOffsets(t, c, 50))
		requireEmptyPoll(t, c, 30*time.Second)
		p := position(c)
		require.Equal(t, []int64{50, 50, 80, 30}, []int64{p.Next, p.LastStableOffset, p.HighWatermark, p.HeldBack()})
		require.True(t, p.CaughtUp())
		env.update(func() { stub.lso, stub.hw = 81, 81 })
		require.Equal(t, offsetRange(50, 79), readOffsets(t, c, 30))
		waitForPosition(t, c, 81)
	})
}

// Compaction removed every record between the fetch offset and the end offset.
// Sources: kafka4beam/brod#263, Kafka's LocalLog.read.
func TestCompactedTailIsCaughtUpWithoutMovingPosition(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.enableCompaction()
		stub := env.stub(0, batchtest.Data(0, 9))
		stub.lso, stub.hw = 20, 20
		c := env.consumer(startAt(0))
		require.Equal(t, offsetRange(0, 9), readOffsets(t, c, 10))
		eventually(t, "the consumer to catch up", func() bool { return position(c).CaughtUp() })
		p := position(c)
		require.Equal(t, []int64{10, 20, 0}, []int64{p.Next, p.LastStableOffset, p.ReadableLag()})
		alone := 0
		for _, pf := range env.fetchesOf(stub) {
			if pf.maxWait == 0 {
				alone++
			}
		}
		require.Equal(t, 2, alone)
		require.LessOrEqual(t, env.fetchesDuring(10*time.Second), 25)
		env.update(func() { stub.log, stub.lso, stub.hw = append(stub.log, batchtest.Data(20, 24)), 25, 25 })
		require.False(t, func() bool { time.Sleep(time.Second); return position(c).Next != 20 }())
		require.Equal(t, offsetRange(20, 24), readOffsets(t, c, 5))
		waitForPosition(t, c, 25)
	})
}

// A partition's response can also be empty because other partitions exhausted
// MaxBytes.
func TestFullResponseIsNotMistakenForCompactedTail(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.enableCompaction()
		stub := env.stubFunc(0, func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.offset == 0 && !pf.alone {
				return emptyPartition(10, 10)
			}
			return nil
		})
		env.update(func() { stub.log, stub.lso, stub.hw = batchtest.Log{batchtest.Data(0, 9)}, 10, 10 })
		env.stub(1)
		c := env.consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {
			0: kgo.NewOffset().At(0), 1: kgo.NewOffset().At(0),
		}}))
		for position(c).Next < 10 {
			require.False(t, position(c).CaughtUp())
			require.NoError(t, poll(c, testTimeout).Err())
		}
	})
}

// Sources: twmb/franz-go commit 6b11a2bb (batches that end below the fetch
// offset), IBM/sarama commits 8d1bd4c0 and 682468dc (nothing but a padding
// batch), Kafka's FetcherTest testFetchRequestInternalError.
func TestUnusableBytesReturnNoProgressError(t *testing.T) {
	tests := []struct {
		name string
		log  batchtest.Log
	}{
		{"batches below the fetch offset", batchtest.Log{batchtest.Data(50, 60)}},
		{"a truncated batch", batchtest.Log{batchtest.Data(100, 109).Cut(1)}},
		{"less than a batch header", batchtest.Log{batchtest.Raw("less")}},
		{"a padding batch", batchtest.Log{batchtest.Data(100, 109).ClaimLength(1 << 30)}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, batchtest.Data(100, 199))
				stub.handler = func(partitionFetch) *kmsg.FetchResponseTopicPartition {
					sp := test.log.Partition(nil)
					sp.LastStableOffset, sp.HighWatermark = 200, 200
					return sp
				}
				c := env.consumer(startAt(100))
				e := pollError(t, c)
				var noProgress *rcconsumer.NoProgressError
				require.ErrorAs(t, e.Err, &noProgress)
				require.Equal(t, rcconsumer.NoProgressError{Topic: topic, Offset: 100, Bytes: len(test.log.Bytes())}, *noProgress)
				require.LessOrEqual(t, env.fetchCount(), 5)
				require.LessOrEqual(t, env.fetchesDuring(time.Minute), 20)
				require.Equal(t, int64(100), position(c).Next)
				env.update(func() { stub.handler = nil })
				require.Equal(t, offsetRange(100, 199), readIgnoringErrors(t, c, 100))
			})
		})
	}
}

func TestReturnOnProgress(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 4))
		grow := func(entries ...batchtest.Entry) {
			env.update(func() { stub.log = append(stub.log, entries...); stub.lso = stub.log.End(); stub.hw = stub.lso })
		}
		c := env.consumer(startAt(0), rcconsumer.ReturnOnProgress())
		plain := env.consumer(startAt(0))
		for _, c := range []*rcconsumer.Consumer{c, plain} {
			require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
			requireEmptyPoll(t, c, 5*time.Second) // returned records cause no extra empty poll
		}
		grow(batchtest.Data(5, 5).Txn(1), batchtest.Abort(6, 1))
		fs := poll(c, testTimeout)
		require.Empty(t, fs)
		require.Equal(t, int64(7), position(c).Next)
		requireEmptyPoll(t, c, 5*time.Second)
		requireEmptyPoll(t, plain, 5*time.Second)
		require.Equal(t, int64(7), position(plain).Next)
		grow(batchtest.Data(7, 7))
		require.Equal(t, []int64{7}, readOffsets(t, c, 1))
		require.Equal(t, []int64{7}, readOffsets(t, plain, 1))
		grow(batchtest.Data(8, 9).Keep()) // the header shows that the batch is empty
		require.Empty(t, poll(c, testTimeout))
		require.Equal(t, int64(10), position(c).Next)
		seek(c, 12)
		grow(batchtest.Data(10, 14).Keep(10)) // only decoding shows that no record is left
		require.Empty(t, poll(c, testTimeout))
		require.Equal(t, int64(15), position(c).Next)
	})
}

// Sources: KAFKA-6607, spring-kafka#1587, zio/zio-kafka#1778,
// confluentinc/librdkafka#3400.
func TestPositionDoesNotPassUnreturnedRecords(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 2).Txn(1), batchtest.Commit(3, 1), batchtest.Abort(4, 2), batchtest.Data(5, 5),
			batchtest.Data(6, 6).Txn(3), batchtest.Commit(7, 3))
		c := env.consumer(startAt(0))
		eventually(t, "the fetch", func() bool { return position(c).LastStableOffset == 8 })
		require.Equal(t, int64(0), position(c).Next)
		for _, step := range []struct{ offset, next int64 }{{0, 1}, {1, 2}, {2, 5}, {5, 6}, {6, 8}} {
			fs := c.PollRecords(t.Context(), 1)
			require.Equal(t, []int64{step.offset}, offsets(fs))
			require.Equal(t, step.next, position(c).Next)
		}
	})
}

func TestPositionReportsEndOffsetsAndEpoch(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(3, 4).LeaderEpoch(2), batchtest.Data(5, 6).Txn(1).LeaderEpoch(3), batchtest.Abort(7, 1).LeaderEpoch(4))
		stub.start, stub.hw, stub.aborted = 3, 12, batchtest.Aborted(1, 5)
		c := env.consumer(startAt(3))
		_, ok := c.Position(topic, 1)
		require.False(t, ok, "an unassigned partition has no position")
		readOffsets(t, c, 2)
		p := position(c)
		require.Equal(t, []int64{8, 4, 3, 8, 12, -1},
			[]int64{p.Next, int64(p.NextEpoch), p.LogStartOffset, p.LastStableOffset, p.HighWatermark, p.Committed})
		since := p.StableSince
		time.Sleep(time.Minute)
		p = position(c)
		require.Equal(t, since, p.StableSince)
		require.Less(t, time.Since(p.UpdatedAt), time.Second)
		env.update(func() { stub.lso = 12 })
		eventually(t, "the new end offset", func() bool { return position(c).LastStableOffset == 12 })
		require.True(t, position(c).StableSince.After(since))
		require.Equal(t, c.Positions()[topic][0].Next, position(c).Next)
	})
}

// Sources: redpanda#7544, redpanda#11130, KAFKA-2334 (KIP-207).
func TestEndOffsetsAreMonotonicWithinEpoch(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		ends := [][2]int64{{100, 110}, {0, 0}, {90, 120}, {120, 90}}
		want := [][2]int64{{100, 110}, {100, 110}, {100, 120}, {120, 120}}
		at := 0
		env.stubFunc(0, func(partitionFetch) *kmsg.FetchResponseTopicPartition {
			return emptyPartition(ends[at][0], ends[at][1])
		})
		c := env.consumer(startAt(0))
		for i := range ends {
			env.update(func() { at = i })
			time.Sleep(2 * time.Second)
			p := position(c)
			require.Equal(t, want[i], [2]int64{p.LastStableOffset, p.HighWatermark}, "step %d", i)
			require.Equal(t, int64(0), p.Next)
		}
	})
}

func TestPartitionStats(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		kept := []batchtest.Batch{batchtest.Data(0, 2), batchtest.Data(8, 9).Codec(batchtest.Zstd)}
		aborted := []batchtest.Batch{batchtest.Data(3, 3).Txn(1), batchtest.Data(4, 6).Txn(1)}
		log := batchtest.Log{kept[0], aborted[0], aborted[1], batchtest.Abort(7, 1), kept[1], batchtest.Data(10, 19).Cut(1)}
		stub := env.stub(0, log[:5]...)
		stub.aborted = batchtest.Aborted(1, 3)
		stub.handler = func(pf partitionFetch) *kmsg.FetchResponseTopicPartition {
			if pf.nth > 0 {
				return nil
			}
			return log.Partition(stub.aborted)
		}
		c := env.consumer(startAt(1))
		eventually(t, "the fetch", func() bool { return c.Stats()[topic][0].FetchedBytes > 0 })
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
		require.Equal(t, want, c.Stats()[topic][0])
		fs := c.PollRecords(t.Context(), 1)
		require.Equal(t, []int64{1}, offsets(fs))
		want.DeliveredBatches, want.DeliveredRecords, want.DeliveredBytes = 1, 1, size(kept[0])
		require.Equal(t, want, c.Stats()[topic][0])
		require.Equal(t, []int64{2, 8, 9}, readOffsets(t, c, 3))
		want.DeliveredBatches, want.DeliveredRecords, want.DeliveredBytes = 2, 4, size(kept...)
		require.Equal(t, want, c.Stats()[topic][0])
	})
}

// Sources: zendesk/ruby-kafka#635, thomhurst/Dekaf#2074.
func TestRecordsBelowFetchOffsetAreDropped(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 9).Txn(1), batchtest.Commit(10, 1))
		c := env.consumer(startAt(3))
		require.Equal(t, offsetRange(3, 9), readOffsets(t, c, 7))
		seek(c, 8)
		require.Equal(t, offsetRange(8, 9), readOffsets(t, c, 2))
		waitForPosition(t, c, 11)
	})
}
