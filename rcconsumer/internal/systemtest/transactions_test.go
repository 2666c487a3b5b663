package systemtest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestRealTransactionsAreDeliveredOnlyIfCommitted(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	a, b, c := l.writer(t, "a", kafkatest.ProducerConfig{}), l.writer(t, "b", kafkatest.ProducerConfig{}), l.nonTxnWriter(t, "c")

	c.batch(t, 0, 3)
	a.writeTxn(t, 0, commit, 2, 1)
	a.writeTxn(t, 0, abort, 4)
	a.writeTxn(t, 0, commit, 1) // an abort between two commits of one producer: kafka4beam/brod#659
	l.waitStable(t, 0)

	// Interleave the transactions so that the aborted ones are not ordered by
	// first offset.
	a.begin(abort).batch(t, 0, 2)
	b.begin(commit).batch(t, 0, 2)
	c.batch(t, 0, 1)
	a.batch(t, 0, 1)
	b.batch(t, 0, 3)
	b.end(t)
	b.begin(abort).batch(t, 0, 1)
	b.end(t)
	a.end(t)
	l.waitStable(t, 0)

	a.begin(abort) // a marker without records
	a.p.Add(t, l.topic, 0)
	a.parts[0] = true
	a.end(t)
	c.batch(t, 0, 1)
	l.verify(t, 0, 0, l.waitStable(t, 0))
}

func TestRealOpenTransactionBlocksUntilItEnds(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Real(t, kafkatest.Config{})
	tests := []struct {
		name    string
		outcome txnOutcome
		timeout time.Duration
		release func(*testing.T, *writer, string)
	}{
		{"commit", commit, 0, func(t *testing.T, w *writer, _ string) { w.end(t) }},
		{"abort", abort, 0, func(t *testing.T, w *writer, _ string) { w.end(t) }},
		{"timeout", txnTimeout, 3 * time.Second, func(_ *testing.T, w *writer, _ string) { w.recordMarkers() }},
		{"fenced producer", abort, 0, func(t *testing.T, w *writer, id string) {
			w.l.c.Fence(t, id)
			w.recordMarkers()
		}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			l := newExpectedLog(t, cluster, kafkatest.TopicConfig{})
			id := kafkatest.Name(t)
			w := l.writer(t, "w", kafkatest.ProducerConfig{TransactionalID: id, Timeout: test.timeout})
			c := l.nonTxnWriter(t, "plain")
			c.batch(t, 0, 5)
			w.begin(test.outcome).batch(t, 0, 4)
			c.batch(t, 0, 3)

			var sent requestCounter
			consumer := rctest.NewConsumer(t, cluster, consumeFrom(l.topic, 0, rctest.Exactly(0)), kgo.WithHooks(&sent))
			col := rctest.NewCollector(consumer)
			col.PollTo(t, l.topic, 0, 5)
			col.PollUntil(t, "the high watermark", func() bool {
				pos, _ := consumer.Position(l.topic, 0)
				return pos.HighWatermark >= 12
			})
			if test.timeout == 0 {
				before := sent.fetches()
				col.RequireNoRecords(t, time.Second) // an empty response must not move the position (kafka4beam/brod#326)
				require.LessOrEqual(t, sent.fetches()-before, 4, "the consumer must long-poll at the LSO")
				pos, _ := consumer.Position(l.topic, 0)
				require.EqualValues(t, 5, pos.Next)
				require.EqualValues(t, 5, pos.LastStableOffset)
				require.EqualValues(t, 7, pos.HeldBack())
				require.True(t, pos.CaughtUp(), "all readable records are consumed")
				require.Zero(t, pos.ReadableLag())
			}
			require.Equal(t, l.visible(0, false, 0, 5), col.Records[l.topic][0])

			test.release(t, w, id)
			end := l.waitStable(t, 0)
			require.Equal(t, l.visible(0, false, 0, end), col.PollTo(t, l.topic, 0, end))
			pos, _ := consumer.Position(l.topic, 0)
			require.Zero(t, pos.HeldBack())
			l.verify(t, 0, 0, end)
			l.verify(t, 0, 7, end)
		})
	}
}

func TestRealFencedProducerRecordsAreDropped(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	id := kafkatest.Name(t)
	old := l.writer(t, "old", kafkatest.ProducerConfig{TransactionalID: id})
	old.begin(abort).batch(t, 0, 3)
	successor := l.writer(t, "new", kafkatest.ProducerConfig{TransactionalID: id}) // same producer ID, newer epoch
	old.recordMarkers()
	l.waitStable(t, 0)
	successor.writeTxn(t, 0, commit, 2, 2)
	_, err := old.p.TryProduce(t.Context(), l.topic, 0, kafkatest.Values("refused"))
	require.Error(t, err)
	successor.writeTxn(t, 0, abort, 1)
	successor.writeTxn(t, 0, commit, 1)
	l.verify(t, 0, 0, l.waitStable(t, 0))
}

func TestRealAbortedDataOfEveryCodecIsDropped(t *testing.T) {
	t.Parallel() // confluentinc/librdkafka#3020: compressed batches bypassed the filter
	cluster := kafkatest.Real(t, kafkatest.Config{})
	codecs := map[string]kgo.CompressionCodec{
		"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
		"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
	}
	l := newExpectedLog(t, cluster, kafkatest.TopicConfig{Partitions: int32(len(codecs))})
	w, partition := l.writer(t, "w", kafkatest.ProducerConfig{}), int32(0)
	for name, codec := range codecs {
		w.codec = codec
		w.writeTxn(t, partition, abort, 10)
		w.writeTxn(t, partition, commit, 10, 1)
		w.writeTxn(t, partition, abort, 1, 10)
		t.Run(name, func(t *testing.T) { l.verify(t, partition, 0, l.waitStable(t, partition)) })
		partition++
	}
}

func TestRealPositionPassesTrailingMarkers(t *testing.T) {
	t.Parallel() // confluentinc/librdkafka#2539, KAFKA-12980
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	w := l.writer(t, "w", kafkatest.ProducerConfig{})
	w.writeTxn(t, 0, commit, 5)
	w.writeTxn(t, 0, abort, 4)
	w.writeTxn(t, 0, abort, 3, 2)
	end := l.waitStable(t, 0)

	for start := range end + 1 {
		require.Equal(t, l.visible(0, false, start, end), l.read(t, 0, start, end), "from %d", start)
	}

	c := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, rctest.Exactly(0)))
	col := rctest.NewCollector(c)
	require.Len(t, col.PollTo(t, l.topic, 0, end), 5)
	pos, ok := c.Position(l.topic, 0)
	require.True(t, ok)
	require.True(t, pos.CaughtUp())
	require.Zero(t, pos.ReadableLag())
	require.Equal(t, rcconsumer.PartitionStats{
		DeliveredBatches: 1, DeliveredRecords: 5, AbortedBatches: 3, AbortedRecords: 9, ControlBatches: 3,
	}, withoutBytes(c.Stats()[l.topic][0]))
}

func withoutBytes(s rcconsumer.PartitionStats) rcconsumer.PartitionStats {
	s.DeliveredBytes = 0
	s.AbortedBytes = 0
	s.FetchedBytes = 0
	return s
}

// A fetching consumer and a paused consumer both
// observe the end of the transaction. Source: Kafka's ReplicaManagerTest
// testReadCommittedFetchLimitedAtLSO.
func TestRealLSOIsTrackedWithAndWithoutFetching(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	w := l.writer(t, "w", kafkatest.ProducerConfig{})
	w.begin(commit).batch(t, 0, 3)
	reader := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, rctest.Exactly(0)))
	paused := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, rctest.Exactly(0)), rcconsumer.StableOffsetInterval(500*time.Millisecond))
	paused.PauseFetchTopics(l.topic)
	for name, c := range map[string]*rcconsumer.Consumer{"fetching": reader, "paused": paused} {
		kafkatest.Wait(t, name, func(context.Context) (string, bool) {
			p, _ := c.Position(l.topic, 0)
			return "the high watermark is not known", p.HighWatermark == 3
		})
		p, _ := c.Position(l.topic, 0)
		require.Equal(t, []int64{0, 0, 3, 3}, []int64{p.Next, p.LastStableOffset, p.HighWatermark, p.HeldBack()}, name)
		require.Zero(t, c.Lag()[0].OldestUnread, name)
	}
	w.end(t)
	require.Equal(t, l.visible(0, false, 0, 4), rctest.NewCollector(reader).PollTo(t, l.topic, 0, 4))
	kafkatest.Wait(t, "the paused consumer", func(context.Context) (string, bool) {
		p, _ := paused.Position(l.topic, 0)
		return "the LSO has not advanced", p.ReadableLag() == 4 && p.HeldBack() == 0
	})
}

// Sources: Kafka's TransactionsTest testDelayedFetchIncludesAbortedTransaction,
// KAFKA-5376.
func TestRealDelayedFetchIncludesAbortedTransactions(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	c := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, rctest.Exactly(0)), kgo.FetchMinBytes(1<<20), kgo.FetchMaxWait(3*time.Second))
	col := rctest.NewCollector(c)
	col.RequireNoRecords(t, 500*time.Millisecond) // a Fetch is in flight
	a, b := l.writer(t, "a", kafkatest.ProducerConfig{}), l.writer(t, "b", kafkatest.ProducerConfig{})
	a.begin(commit).batch(t, 0, 1)
	b.begin(abort).batch(t, 0, 1)
	b.batch(t, 0, 1)
	a.batch(t, 0, 1)
	b.end(t)
	a.end(t)
	end := l.waitStable(t, 0)
	got := col.PollTo(t, l.topic, 0, end)
	require.Equal(t, l.visible(0, false, 0, end), got)
	require.Len(t, got, 2)
	stats := c.Stats()[l.topic][0]
	require.EqualValues(t, 2, stats.AbortedBatches)
	require.Zero(t, stats.Anomalies)
}

// Source: Kafka's PartitionTest testListOffsetIsolationLevels.
func TestRealAtEndDependsOnIsolationLevel(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	w := l.writer(t, "w", kafkatest.ProducerConfig{})
	w.begin(abort).batch(t, 0, 3)
	defer w.end(t)
	for name, test := range map[string]struct {
		start kgo.Offset
		level kgo.IsolationLevel
		next  int64
	}{
		"latest committed":     {kgo.NewOffset().AtEnd(), kgo.ReadCommitted(), 0},
		"latest uncommitted":   {kgo.NewOffset().AtEnd(), kgo.ReadUncommitted(), 3},
		"earliest committed":   {kgo.NewOffset().AtStart(), kgo.ReadCommitted(), 0},
		"earliest uncommitted": {kgo.NewOffset().AtStart(), kgo.ReadUncommitted(), 0},
	} {
		c := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, test.start), kgo.FetchIsolationLevel(test.level))
		kafkatest.Wait(t, name, func(context.Context) (string, bool) {
			p, _ := c.Position(l.topic, 0)
			return "the start offset is unknown", p.Next >= 0
		})
		p, _ := c.Position(l.topic, 0)
		require.Equal(t, test.next, p.Next, name)
	}
}

func TestRealRecordsIterator(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	end := writeMixedLog(t, l)
	want := l.visible(0, false, 0, end)
	c := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, rctest.Exactly(0)))
	var got []rctest.LogRecord
	for r, err := range c.Records(t.Context()) {
		require.NoError(t, err)
		got = append(got, rctest.LogRecord{Offset: r.Offset, Value: string(r.Value)})
		p, _ := c.Position(l.topic, 0)
		require.Greater(t, p.Next, r.Offset)
		if len(got) == len(want) {
			break
		}
	}
	require.Equal(t, want, got)
}

func TestRealPositionShowsHangingTransaction(t *testing.T) {
	t.Parallel() // KAFKA-14884, KIP-890: the coordinator never ends this transaction
	cluster := kafkatest.Real(t, kafkatest.Config{Settings: kafkatest.HangSettings(), Private: true})
	l := newExpectedLog(t, cluster, kafkatest.TopicConfig{})
	c := l.nonTxnWriter(t, "plain")
	c.batch(t, 0, 5)
	hung := []string{"hung/1/0/abort", "hung/1/1/abort"}
	producerID, epoch, base := cluster.Hang(t, l.topic, 0, kafkatest.Values(hung...))
	l.addRecords(0, base, hung)
	c.batch(t, 0, 3)
	cluster.WaitHW(t, l.topic, 0, 10)
	cluster.WaitLSO(t, l.topic, 0, 5)

	consumer := rctest.NewConsumer(t, cluster, consumeFrom(l.topic, 0, rctest.Exactly(0)))
	col := rctest.NewCollector(consumer)
	col.PollTo(t, l.topic, 0, 5)
	col.PollUntil(t, "the end offsets", func() bool { pos, _ := consumer.Position(l.topic, 0); return pos.HighWatermark == 10 })
	first, _ := consumer.Position(l.topic, 0)
	col.RequireNoRecords(t, time.Second)
	var pos rcconsumer.Position
	col.PollUntil(t, "another response", func() bool {
		pos, _ = consumer.Position(l.topic, 0)
		return pos.UpdatedAt.After(first.UpdatedAt)
	})
	require.EqualValues(t, 5, pos.Next)
	require.EqualValues(t, 5, pos.HeldBack())
	require.Equal(t, first.StableSince, pos.StableSince, "the LSO has not moved")
	blocked, err := consumer.Blocked(t.Context())
	require.NoError(t, err)
	require.Len(t, blocked, 1)
	require.Equal(t, rcconsumer.VerdictHanging, blocked[0].Verdict, blocked[0])

	cluster.WriteMarker(t, l.topic, 0, producerID, epoch, false)
	l.addMarker(0)
	end := l.waitStable(t, 0)
	require.Equal(t, l.visible(0, false, 0, end), col.PollTo(t, l.topic, 0, end))
	l.verify(t, 0, 0, end)
}
