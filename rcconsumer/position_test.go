package rcconsumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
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

// readTo polls one record at a time until the position reaches end, like a batch
// job, and returns the offsets.
func readTo(t *testing.T, c *rcconsumer.Consumer, end int64) (got []int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	for position(c).Next < end {
		fs := c.PollRecords(ctx, 1)
		require.NoError(t, fs.Err(), "at %d of %d", position(c).Next, end)
		got = append(got, offsets(fs)...)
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
		{"after a commit marker", batchtest.Log{batchtest.Data(0, 99).Txn(1), batchtest.Commit(100, 1)}, nil, 101, offsetRange(0, 99), 101},
		{"a short range", batchtest.Log{batchtest.Data(0, 4).Txn(1), batchtest.Commit(5, 1)}, nil, 6, offsetRange(0, 4), 6},
		{"inside an aborted transaction", batchtest.Log{
			batchtest.Data(0, 4), batchtest.Data(5, 9).Txn(1), batchtest.Data(10, 14).Txn(1), batchtest.Abort(15, 1), batchtest.Data(16, 16),
		}, batchtest.Aborted(1, 5), 12, offsetRange(0, 4), 16},
		{"after an aborted transaction", batchtest.Log{
			batchtest.Data(0, 4), batchtest.Data(5, 9).Txn(1), batchtest.Abort(10, 1),
		}, batchtest.Aborted(1, 5), 11, offsetRange(0, 4), 11},
		{"only markers", batchtest.Log{batchtest.Commit(0, 1), batchtest.Abort(1, 2)}, nil, 2, nil, 2},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.stub(0, test.log...).aborted = test.list
				c := env.consumer(startAt(0), rcconsumer.ReturnOnProgress())
				began := time.Now()
				require.Equal(t, test.want, readTo(t, c, test.end))
				require.Less(t, time.Since(began), time.Second)
				require.Equal(t, test.next, position(c).Next)
			})
		})
	}
}

// An application that seeks to its last record + 1 after each empty poll never
// gets past a long aborted range. Seeking to Position works, because it advances
// without records. Sources: apache/pinot#12318 and #18337.
func TestSeekToPositionProgressesThroughAbortedRange(t *testing.T) {
	const transactions = 5000
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		log := make(batchtest.Log, 0, 2*transactions+1)
		for o := int64(0); o < 2*transactions; o += 2 {
			log = append(log, batchtest.Data(o, o).Txn(1), batchtest.Abort(o+1, 1))
		}
		stub := env.stub(0, append(log, batchtest.Data(2*transactions, 2*transactions))...)
		env.update(func() {
			stub.maxBatches = 500
			stub.aborted = nil // each response contains the abort markers
		})
		c := env.consumer(startAt(0), rcconsumer.ReturnOnProgress(), kgo.FetchMaxPartitionBytes(50_000))
		var got []int64
		for calls := 0; len(got) == 0; calls++ {
			before := position(c).Next
			fs := poll(c, testTimeout)
			require.NoError(t, fs.Err())
			got = offsets(fs)
			require.GreaterOrEqual(t, position(c).Next, before)
			require.Less(t, calls, 200, "the position must advance between polls")
			seek(c, position(c).Next)
		}
		require.Equal(t, []int64{2 * transactions}, got)
	})
}

// A gap before the first record means data loss only if the requested offset is
// below the log start offset. Source: apache/pinot#19161.
func TestMarkerAtStartOffsetIsNotDataLoss(t *testing.T) {
	for name, start := range map[string]int64{"a marker": 0, "deleted": 7} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, batchtest.Abort(5, 1), batchtest.Data(6, 6), batchtest.Data(7, 9))
				env.update(func() { stub.start = start })
				var hook resetHook
				c := env.consumer(startAt(5), rcconsumer.WithHooks(&hook))
				if start == 0 {
					require.Equal(t, offsetRange(6, 9), readOffsets(t, c, 4))
					require.Empty(t, hook.all())
					return
				}
				require.Equal(t, offsetRange(7, 9), readOffsets(t, c, 3))
				require.Equal(t, [][2]int64{{5, 7}}, hook.all())
			})
		})
	}
}

// Once retention deletes a trailing marker, resuming from the last record + 1
// looks like data loss. Resuming from Position does not. Source:
// confluentinc/librdkafka#3171.
func TestPositionAfterMarkerSurvivesRetention(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 100).Txn(1), batchtest.Commit(101, 1))
		c := env.consumer(startAt(0))
		readOffsets(t, c, 101)
		next := position(c).Next
		require.Equal(t, int64(102), next)
		c.Close()
		env.update(func() {
			stub.log, stub.start = batchtest.Log{batchtest.Data(102, 104)}, 102
			stub.lso, stub.hw = 105, 105
		})
		var hook resetHook
		require.Equal(t, offsetRange(102, 104), readOffsets(t, env.consumer(startAt(next), rcconsumer.WithHooks(&hook)), 3))
		require.Empty(t, hook.all())
		require.Equal(t, offsetRange(102, 104), readOffsets(t, env.consumer(startAt(101), rcconsumer.WithHooks(&hook)), 3))
		require.Equal(t, [][2]int64{{101, 102}}, hook.all(), "resuming from the last record + 1 causes a reset")
	})
}

// Source: confluentinc/librdkafka commit c157bd388, where control messages made
// close hang with one of the poll APIs.
func TestEveryPollAPIHidesMarkersAndCloses(t *testing.T) {
	strategies := map[string]func(*testing.T, *rcconsumer.Consumer) []int64{
		"PollFetches": func(_ *testing.T, c *rcconsumer.Consumer) []int64 { return offsets(poll(c, testTimeout)) },
		"PollRecords": func(t *testing.T, c *rcconsumer.Consumer) []int64 { return offsets(c.PollRecords(t.Context(), 10)) },
		"Records":     func(t *testing.T, c *rcconsumer.Consumer) []int64 { return iterate(t, c, 1) },
		"nothing":     func(*testing.T, *rcconsumer.Consumer) []int64 { return []int64{0} },
	}
	for name, strategy := range strategies {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.stub(0, batchtest.Data(0, 0).Txn(1), batchtest.Commit(1, 1))
				c := env.consumer(startAt(0))
				eventually(t, "the fetch", func() bool { return position(c).LastStableOffset == 2 })
				require.Equal(t, []int64{0}, strategy(t, c))
				if name != "nothing" {
					require.Equal(t, int64(2), position(c).Next)
					requireEmptyPoll(t, c, time.Second)
				}
				began := time.Now()
				c.Close()
				require.Less(t, time.Since(began), 100*time.Millisecond)
			})
		})
	}
}

func TestPositionOutsideTheLogIsNotCaughtUp(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 9))
		c := env.consumer(startAt(0))
		read(t, c, 10)
		seek(c, 500)
		require.False(t, position(c).CaughtUp())
	})
}
