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

// The end offset includes a trailing marker that compaction has removed.
// Sources: quixio/quix-streams#1017, redpanda#8698.
func TestCaughtUpWhenLastMarkerIsCompacted(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.enableCompaction()
		stub := env.stub(0, batchtest.Data(0, 90))
		env.update(func() { stub.lso, stub.hw = 92, 92 })
		c := env.consumer(startAt(0), rcconsumer.ReturnOnProgress())
		began, n := time.Now(), 0
		for !position(c).CaughtUp() {
			fs := poll(c, testTimeout)
			require.NoError(t, fs.Err())
			n += len(offsets(fs))
		}
		require.Equal(t, 91, n)
		require.Less(t, time.Since(began), 3*time.Second)
		l := lagOf(c)
		require.Equal(t, []int64{91, 92, 0}, []int64{l.Next, l.LastStableOffset, l.ReadableLag()})
		require.Zero(t, l.OldestUnread)
	})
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

// A broker responds slowly if it must scan many segments for aborted
// transactions. The consumer must not fail or retry. Source: KAFKA-16780.
func TestSlowResponseIsNotRetried(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.stub(0, batchtest.Data(0, 4))
		env.update(func() { env.fetchDelay = 9 * time.Second })
		var hook errorHook
		c := env.consumer(startAt(0), rcconsumer.WithHooks(&hook))
		require.Equal(t, offsetRange(0, 4), readOffsets(t, c, 5))
		require.LessOrEqual(t, env.fetchCount(), 2)
		hook.mu.Lock()
		defer hook.mu.Unlock()
		require.Empty(t, hook.all)
	})
}
