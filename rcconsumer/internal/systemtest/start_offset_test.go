package systemtest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// writeMixedLog writes 300 offsets of interleaved committed and aborted
// transactions from two producers, mixed with non-transactional batches.
func writeMixedLog(t *testing.T, l *expectedLog) (end int64) {
	t.Helper()
	a, b, c := l.writer(t, "a", kafkatest.ProducerConfig{}), l.writer(t, "b", kafkatest.ProducerConfig{}), l.nonTxnWriter(t, "c")
	outcomes := []txnOutcome{commit, abort, abort, commit, abort}
	for i := 0; l.end(0) < 250; i++ {
		a.begin(outcomes[i%5]).batch(t, 0, 1+i%7)
		b.begin(outcomes[i%3]).batch(t, 0, 12)
		a.batch(t, 0, 21-i%7)
		if i%2 == 0 {
			c.batch(t, 0, 3)
		}
		a.end(t)
		b.batch(t, 0, 6)
		b.end(t)
	}
	l.waitStable(t, 0)
	c.batch(t, 0, int(300-l.end(0)))
	return l.waitStable(t, 0)
}

func TestRealConsumeFromEveryOffset(t *testing.T) {
	t.Parallel() // zendesk/ruby-kafka#635: a batch that begins before the start offset is delivered in part
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	end := writeMixedLog(t, l)
	require.EqualValues(t, 300, end)
	l.verify(t, 0, 0, end)
	stride := int64(1)
	if kafkatest.Sampling() {
		stride = 7
	}

	tests := []struct {
		name        string
		uncommitted bool
		opts        []kgo.Opt
	}{
		{"read_committed", false, nil},
		{"read_committed, one batch per fetch", false, []kgo.Opt{kgo.FetchMaxPartitionBytes(1)}},
		{"read_uncommitted", true, []kgo.Opt{kgo.FetchIsolationLevel(kgo.ReadUncommitted())}},
		{"read_uncommitted, one batch per fetch", true, []kgo.Opt{kgo.FetchIsolationLevel(kgo.ReadUncommitted()), kgo.FetchMaxPartitionBytes(1)}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := rctest.NewConsumer(t, l.c, append(test.opts, consumeFrom(l.topic, 0, rctest.Exactly(end)), kgo.FetchMaxWait(10*time.Millisecond))...)
			rctest.NewCollector(c).PollTo(t, l.topic, 0, end)
			for start := int64(0); start < end; start += stride {
				c.SetOffsets(map[string]map[int32]kgo.EpochOffset{l.topic: {0: {Offset: start, Epoch: -1}}})
				require.Equal(t, l.visible(0, test.uncommitted, start, end), rctest.NewCollector(c).PollTo(t, l.topic, 0, end), "from %d", start)
			}
			for start := int64(0); start <= end; start += 50 { // with a new consumer instead of a seek
				require.Equal(t, l.visible(0, test.uncommitted, start, end), l.read(t, 0, start, end, test.opts...), "from %d", start)
			}
		})
	}
}

// Timestamps of the three batches of writeOpenTxnLog, in milliseconds.
const (
	early  = 1_700_000_000_000
	middle = early + 60_000
	late   = early + 120_000
)

// writeOpenTxnLog writes non-transactional offsets 0-4 (early), an open
// transaction at 5-8 (middle) and non-transactional offsets 9-11 (late). The LSO
// is 5 and the high watermark 12.
func writeOpenTxnLog(t *testing.T, l *expectedLog, f txnOutcome) *writer {
	t.Helper()
	w, c := l.writer(t, "w", kafkatest.ProducerConfig{}), l.nonTxnWriter(t, "plain")
	c.timestamp = early
	w.timestamp = middle
	c.batch(t, 0, 5)
	w.begin(f).batch(t, 0, 4)
	c.timestamp = late
	c.batch(t, 0, 3)
	l.c.WaitHW(t, l.topic, 0, 12)
	l.c.WaitLSO(t, l.topic, 0, 5)
	return w
}

func TestRealStartOffsetsAreBoundedByLSO(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Real(t, kafkatest.Config{})
	tests := []struct {
		name  string
		start kgo.Offset
		next  int64 // expected start offset while the transaction is open
	}{
		{"end is the last stable offset", kgo.NewOffset().AtEnd(), 5}, // confluentinc/librdkafka#3423
		{"before the end", kgo.NewOffset().AtEnd().Relative(-2), 3},
		{"after the end", kgo.NewOffset().AtEnd().Relative(5), 5},
		{"start", kgo.NewOffset().AtStart(), 0},
		{"after the start", kgo.NewOffset().AtStart().Relative(3), 3},
		{"timestamp of the second record", kgo.NewOffset().AfterMilli(early + 1), 1},
		{"timestamp in the open transaction", kgo.NewOffset().AfterMilli(middle), 5},
		{"timestamp after the last record", kgo.NewOffset().AfterMilli(late + time.Hour.Milliseconds()), 5},
		{"exactly the last stable offset", rctest.Exactly(5), 5},
	}
	for _, test := range tests {
		for _, f := range []txnOutcome{commit, abort} {
			t.Run(test.name+", then "+string(f), func(t *testing.T) {
				t.Parallel()
				l := newExpectedLog(t, cluster, kafkatest.TopicConfig{})
				w := writeOpenTxnLog(t, l, f)
				c := rctest.NewConsumer(t, cluster, consumeFrom(l.topic, 0, test.start), kgo.FetchMaxWait(100*time.Millisecond))
				col := rctest.NewCollector(c)
				col.PollUntil(t, "the start offset", func() bool {
					pos, ok := c.Position(l.topic, 0)
					return ok && pos.CaughtUp()
				})
				require.Equal(t, l.visible(0, false, test.next, 5), col.Records[l.topic][0])
				w.end(t)
				end := l.waitStable(t, 0)
				want := l.visible(0, false, test.next, end)
				require.Equal(t, want, col.PollTo(t, l.topic, 0, end))
				require.Equal(t, l.kgoRead(t, 0, test.next, want[len(want)-1].Offset, kgo.ReadCommitted()), want)
			})
		}
	}
}

func TestRealReadUncommittedReachesTheHighWatermark(t *testing.T) {
	t.Parallel() // twmb/franz-go#758: read_uncommitted must not filter aborted transactions
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	w := writeOpenTxnLog(t, l, abort)
	c := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, rctest.Exactly(0)), rcconsumer.ReadUncommitted())
	col := rctest.NewCollector(c)
	require.Equal(t, l.visible(0, true, 0, 12), col.PollTo(t, l.topic, 0, 12))
	pos, _ := c.Position(l.topic, 0)
	require.True(t, pos.CaughtUp())
	w.end(t)
	l.nonTxnWriter(t, "later").batch(t, 0, 1)
	end := l.waitStable(t, 0)
	require.Equal(t, l.visible(0, true, 0, end), col.PollTo(t, l.topic, 0, end))

	late := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, kgo.NewOffset().AtEnd()), rcconsumer.ReadUncommitted())
	rctest.NewCollector(late).PollUntil(t, "the consumer to catch up", func() bool { pos, _ := late.Position(l.topic, 0); return pos.Next == end })
}

func TestRealStartAboveLSODoesNotBusyLoop(t *testing.T) {
	t.Parallel() // above the LSO, the broker ignores MaxWait and responds immediately
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{})
	w := writeOpenTxnLog(t, l, commit)
	var sent requestCounter
	c := rctest.NewConsumer(t, l.c, consumeFrom(l.topic, 0, rctest.Exactly(7)), kgo.WithHooks(&sent))
	col := rctest.NewCollector(c)
	col.PollUntil(t, "the end offsets", func() bool {
		pos, ok := c.Position(l.topic, 0)
		return ok && pos.LastStableOffset >= 0
	})
	before := sent.fetches()
	col.RequireNoRecords(t, 2*time.Second)
	require.LessOrEqual(t, sent.fetches()-before, 12, "fetches in 2 s")
	pos, _ := c.Position(l.topic, 0)
	require.EqualValues(t, 7, pos.Next)
	require.EqualValues(t, 7, pos.HeldBack())

	w.end(t)
	end := l.waitStable(t, 0)
	require.Equal(t, l.visible(0, false, 7, end), col.PollTo(t, l.topic, 0, end))
}

func TestRealIdleTopicIsFetchedOncePerMaxWait(t *testing.T) {
	t.Parallel()
	l := newExpectedLog(t, kafkatest.Real(t, kafkatest.Config{}), kafkatest.TopicConfig{Partitions: 10})
	var sent requestCounter
	var sniffer fetchSniffer
	c := rctest.NewConsumer(t, l.c, kgo.ConsumeTopics(l.topic), kgo.FetchMaxWait(400*time.Millisecond), kgo.WithHooks(&sent), sniffer.dialer())
	col := rctest.NewCollector(c)
	col.PollUntil(t, "all partitions to catch up", func() bool {
		caught := 0
		for _, pos := range c.Positions()[l.topic] {
			if pos.CaughtUp() {
				caught++
			}
		}
		return caught == 10
	})
	// Partitions that start one by one are followed by a second of short polls.
	col.PollUntil(t, "a long poll for all partitions", func() bool {
		all := sniffer.seen(t)
		return len(all) > 0 && all[len(all)-1].MaxWaitMillis == 400 && rctest.PartitionsIn(all[len(all)-1]) == 10
	})
	before := sent.total()
	col.RequireNoRecords(t, 2*time.Second)
	require.LessOrEqual(t, sent.total()-before, 8, "requests of any kind in 2 s")
	l.nonTxnWriter(t, "plain").batch(t, 7, 1)
	require.Equal(t, l.visible(7, false, 0, 1), col.PollTo(t, l.topic, 7, 1))
}

func TestRealStartAtTimeZeroIncludesTimestampZero(t *testing.T) {
	t.Parallel()
	c := kafkatest.Real(t, kafkatest.Config{})
	topic := c.Topic(t, kafkatest.TopicConfig{Config: map[string]string{"retention.ms": "-1"}})
	for _, millis := range []int64{0, 1} {
		require.NoError(t, c.Client(t).ProduceSync(t.Context(), &kgo.Record{Topic: topic, Timestamp: time.UnixMilli(millis)}).FirstErr())
	}
	consumer := rctest.NewConsumer(t, c, consumeFrom(topic, 0, kgo.NewOffset().AfterMilli(0)))
	require.Len(t, rctest.NewCollector(consumer).PollTo(t, topic, 0, 2), 2)
}
