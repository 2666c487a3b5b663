package systemtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestRealTransactionsSpanSegments(t *testing.T) {
	t.Parallel() // AutoMQ/automq#754: aborted transactions beyond a segment's end were omitted
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{
		Config: map[string]string{"segment.bytes": "1048576"}, // the minimum in Kafka 4.x
	})
	a, b, c := l.writer(t, "a", kafkatest.ProducerConfig{}), l.writer(t, "b", kafkatest.ProducerConfig{}), l.nonTxnWriter(t, "c")
	for _, w := range []*writer{a, b, c} {
		w.paddingKey = bytes.Repeat([]byte{'k'}, 50_000)
	}
	a.begin(abort)
	b.begin(commit)
	for i := range 10 { // 500 kB each round
		a.batch(t, 0, 4)
		b.batch(t, 0, 4)
		c.batch(t, 0, 2)
		if i == 5 {
			b.end(t)
			b.begin(abort)
		}
	}
	a.end(t)
	b.end(t)
	a.writeTxn(t, 0, commit, 2)
	end := l.waitStable(t, 0)
	l.verify(t, 0, 0, end)
	for _, opts := range [][]kgo.Opt{{kgo.FetchMaxPartitionBytes(1)}, {rcconsumer.BufferBytes(1)}} {
		for start := int64(0); start < end; start += 17 {
			require.Equal(t, l.visible(0, false, start, end), l.read(t, 0, start, end, opts...), "from %d", start)
		}
	}
}

func TestRealDeleteRecordsInsideAbortedTransaction(t *testing.T) {
	t.Parallel() // KAFKA-8306: the log start offset is inside a transaction's batch
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	w := l.writer(t, "w", kafkatest.ProducerConfig{})
	w.writeTxn(t, 0, commit, 3)
	w.writeTxn(t, 0, abort, 10, 10)
	w.writeTxn(t, 0, commit, 2, 10)
	end := l.waitStable(t, 0)
	const logStart = 9 // inside the first aborted batch
	l.c.DeleteRecords(t, l.topic, 0, logStart)

	l.verify(t, 0, logStart, end)
	var hook rctest.ResetHook
	c := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, rctest.Exactly(0)), rcconsumer.WithHooks(&hook))
	require.Equal(t, l.visible(0, false, logStart, end), rctest.NewCollector(c).PollTo(t, l.topic, 0, end))
	require.Equal(t, [][2]int64{{0, logStart}}, hook.All())

	l.c.DeleteRecords(t, l.topic, 0, end-4) // inside a committed batch
	l.verify(t, 0, end-4, end)
}

func TestRealDeleteRecordsResetsToLogStart(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	w := l.writer(t, "w", kafkatest.ProducerConfig{})
	for range 20 {
		w.writeTxn(t, 0, commit, 3)
		w.writeTxn(t, 0, abort, 2)
	}
	end := l.waitStable(t, 0)
	var hook rctest.ResetHook
	c := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, rctest.Exactly(0)), rcconsumer.WithHooks(&hook),
		rcconsumer.BufferBytes(1), kgo.FetchMaxPartitionBytes(1))
	col := rctest.NewCollector(c)
	col.PollUntil(t, "some records", func() bool { return col.Total() >= 6 })
	const logStart = 100
	l.c.DeleteRecords(t, l.topic, 0, logStart)

	got := col.PollTo(t, l.topic, 0, end)
	resets := hook.All()
	require.Len(t, resets, 1)
	require.EqualValues(t, logStart, resets[0][1])
	want := append(l.visible(0, false, 0, resets[0][0]), l.visible(0, false, logStart, end)...)
	require.Equal(t, want, got, "want the records before the reset, then those from the log start offset")
	require.Less(t, resets[0][0], int64(logStart))
}

func TestRealNoResetOffsetFailsOnceAndStops(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	w := l.nonTxnWriter(t, "w")
	w.batch(t, 0, 10)
	w.batch(t, 0, 10)
	end := l.waitStable(t, 0)
	l.c.DeleteRecords(t, l.topic, 0, 10)
	c := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, rctest.Exactly(4)), kgo.ConsumeResetOffset(kgo.NoResetOffset()))
	col := rctest.NewCollector(c)
	col.PollUntil(t, "the error", func() bool { return len(col.Errors) > 0 })
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	for col.Poll(ctx, t, 0) == nil {
		continue
	}
	require.Len(t, col.Errors, 1, "the error must be returned once")
	var outOfRange *rcconsumer.OffsetOutOfRangeError
	require.ErrorAs(t, col.Errors[0], &outOfRange)
	require.ErrorIs(t, col.Errors[0], kerr.OffsetOutOfRange)
	require.Equal(t, rcconsumer.OffsetOutOfRangeError{Topic: l.topic, Offset: 4, Start: 10, End: end}, *outOfRange)
	require.Zero(t, col.Total())

	col.Errors = nil
	c.SetOffsets(map[string]map[int32]kgo.EpochOffset{l.topic: {0: {Offset: 12, Epoch: -1}}})
	require.Equal(t, l.visible(0, false, 12, end), col.PollTo(t, l.topic, 0, end))
}

func TestRealCompactedTopicWithAbortedValues(t *testing.T) {
	t.Parallel() // KAFKA-5443: compaction may remove the last records of a batch
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{Config: map[string]string{
		"cleanup.policy": "compact", "segment.bytes": "1048576", "min.cleanable.dirty.ratio": "0.001",
		"max.compaction.lag.ms": "1000", "delete.retention.ms": "100",
	}})
	w := l.writer(t, "w", kafkatest.ProducerConfig{})
	w.timestamp = time.Now().UnixMilli()
	w.keys = []string{"k0", "k1", "k2"}
	for range 8 {
		w.writeTxn(t, 0, commit, 3, 2)
		w.writeTxn(t, 0, abort, 4)
		w.writeTxn(t, 0, commit, 1)
	}
	w.keys = nil
	w.paddingKey = bytes.Repeat([]byte{'r'}, 700_000)
	w.writeTxn(t, 0, commit, 1) // rolls the segment so that it can be compacted
	w.writeTxn(t, 0, commit, 1)
	w.writeTxn(t, 0, abort, 1)
	end := l.waitStable(t, 0)

	all := l.visible(0, true, 0, end)
	last := l.visible(0, false, 0, end)
	lastOffset := last[len(last)-1].Offset
	kafkatest.Wait(t, "the log cleaner", func(context.Context) (string, bool) {
		left := l.read(t, 0, 0, end, rcconsumer.ReadUncommitted())
		return fmt.Sprintf("%d of %d records are left", len(left), len(all)), len(left) < len(all)/3
	})
	// The log cleaner may run between the two reads, so retry until they match.
	kafkatest.Wait(t, "the consumer to match kgo", func(context.Context) (string, bool) {
		ours := l.read(t, 0, 0, end)
		ref := l.kgoRead(t, 0, 0, lastOffset, kgo.ReadCommitted())
		require.Subset(t, last, ours, "only committed values may be returned")
		require.Contains(t, ours, last[len(last)-1])
		return fmt.Sprintf("rcconsumer %v, kgo %v", ours, ref), fmt.Sprint(ours) == fmt.Sprint(ref)
	})
	for _, maxBytes := range filterLimits {
		kafkatest.Wait(t, "rcfilter to match the consumer", func(context.Context) (string, bool) {
			filtered, consumed := l.filter(t, 0, end, maxBytes), l.read(t, 0, 0, end)
			require.Subset(t, last, filtered, "only committed values may be returned")
			require.Subset(t, filtered, consumed, "the cleaner only removes records")
			return fmt.Sprint(filtered, consumed), len(filtered) == len(consumed)
		})
	}
	for start := range lastOffset + 1 {
		got := l.read(t, 0, start, end, kgo.FetchMaxWait(10*time.Millisecond))
		require.Subset(t, last, got, "from %d", start)
		require.NotEmpty(t, got, "from %d", start)
	}
}

func TestRealOversizedBatchStopsPartition(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	for name, codec := range map[string]kgo.CompressionCodec{"gzip": kgo.GzipCompression(), "zstd": kgo.ZstdCompression()} {
		w := l.writer(t, name, kafkatest.ProducerConfig{})
		w.codec = codec
		start := l.end(0)
		w.writeTxn(t, 0, commit, 2)
		w.paddingKey = make([]byte, 200_000) // compresses well
		w.writeTxn(t, 0, abort, 3)           // aborted: never decompressed
		big := l.end(0)
		w.writeTxn(t, 0, commit, 2)
		w.paddingKey = nil
		w.writeTxn(t, 0, commit, 2)
		end := l.waitStable(t, 0)

		c := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, rctest.Exactly(start)), kgo.MaxDecompressBatchBytes(100_000))
		col := rctest.NewCollector(c)
		col.PollUntil(t, "the error", func() bool { return len(col.Errors) > 0 })
		require.Equal(t, l.visible(0, false, start, big), col.Records[l.topic][0], name)
		var batch *rcconsumer.BatchError
		require.ErrorAs(t, col.Errors[0], &batch)
		require.Equal(t, [2]int64{big, big + 1}, [2]int64{batch.BaseOffset, batch.LastOffset})
		var tooLarge *kgo.ErrDecompressTooLarge
		require.True(t, errors.As(col.Errors[0], &tooLarge))
		pos, _ := c.Position(l.topic, 0)
		require.Equal(t, big, pos.Next, "the position must not pass the batch")

		col.Errors = nil
		c.SetOffsets(map[string]map[int32]kgo.EpochOffset{l.topic: {0: {Offset: batch.LastOffset + 1, Epoch: -1}}})
		col.PollTo(t, l.topic, 0, end)
		require.Equal(t, append(l.visible(0, false, start, big), l.visible(0, false, big+2, end)...), col.Records[l.topic][0])
		c.Close()
	}
}

// CaughtUp stays false while remote reads time out or exceed the quota, and every
// partition is read in full afterwards.
func TestRealTieredTopicIsNotCaughtUpEarly(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Tiered(t)
	tiered, want := cluster.TieredTopic(t, 3, 12)
	require.NoError(t, cluster.Local().SetRemoteReadDelay(tiered, kafkatest.SlowRemoteRead))
	c := rctest.NewConsumer(t, cluster, kgo.ConsumeTopics(tiered))

	delivered := make(map[int32][]int64)
	pollOnce := func() (caughtUp int) {
		fetches := rctest.Poll(c, 100*time.Millisecond)
		if !rctest.TimedOut(fetches) {
			require.NoError(t, fetches.Err())
		}
		fetches.EachRecord(func(r *kgo.Record) { delivered[r.Partition] = append(delivered[r.Partition], r.Offset) })
		for p, pos := range c.Positions()[tiered] {
			if pos.CaughtUp() {
				require.Equal(t, len(want[p]), len(delivered[p]), "records of partition %d when it is caught up", p)
				caughtUp++
			}
		}
		return caughtUp
	}
	noData := func() bool {
		return slices.ContainsFunc(c.Health().Details, func(r rcconsumer.Reason) bool { return r.Cause == rcconsumer.CauseNoData })
	}

	kafkatest.Wait(t, "Health to report the wait", func(context.Context) (string, bool) {
		pollOnce()
		return fmt.Sprint(c.Health().Reasons), noData()
	})
	require.NoError(t, cluster.Local().SetRemoteReadDelay(tiered, 0))
	kafkatest.Wait(t, "all partitions to catch up", func(context.Context) (string, bool) {
		return fmt.Sprint(c.Positions()), pollOnce() == len(want)
	})
	require.Equal(t, want, delivered)
	require.False(t, noData(), c.Health().Reasons)
	cluster.RequireKgoReads(t, tiered, want)
}
