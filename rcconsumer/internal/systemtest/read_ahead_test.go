package systemtest

import (
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/neighbour"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// fetchLatency is a hook that delays each Fetch. Unlike a link, it leaves the dialer to kgo.
type fetchLatency time.Duration

func (d fetchLatency) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if kmsg.Key(key) == kmsg.Fetch {
		time.Sleep(time.Duration(d))
	}
}

// writeInterleaved fills partition 0 with overlapping committed and aborted transactions, which
// span many responses of smallRanges, and returns the end offset.
func writeInterleaved(t *testing.T, l *expectedLog) int64 {
	t.Helper()
	rng := rand.New(rand.NewPCG(1, 2))
	outcome := func() txnOutcome { return []txnOutcome{commit, abort}[rng.IntN(2)] }
	var writers []*writer
	for i := range 4 {
		w := l.writer(t, "w"+strconv.Itoa(i), kafkatest.ProducerConfig{})
		w.begin(outcome()).batch(t, 0, 1)
		writers = append(writers, w)
	}
	for range 300 {
		w := writers[rng.IntN(len(writers))]
		if rng.IntN(8) == 0 {
			w.end(t)
			w.begin(outcome())
		}
		w.batch(t, 0, 1+rng.IntN(80))
	}
	for _, w := range writers {
		w.end(t)
	}
	return l.waitStable(t, 0)
}

// smallRanges makes a consumer read a small log ahead, and records its runs.
func smallRanges(runs *rctest.AheadRuns) []kgo.Opt {
	return []kgo.Opt{
		rcconsumer.ReadAheadConnections(8), kgo.FetchMaxPartitionBytes(4096),
		(&neighbour.Process{LoginInterval: time.Millisecond}).Option(),
		kgo.WithHooks(fetchLatency(50 * time.Millisecond)), rcconsumer.WithSlog(slog.New(runs.Handler())),
	}
}

func TestRealReadAheadWithEachAuthMethod(t *testing.T) {
	t.Parallel()
	c := kafkatest.Secured(t, kafkatest.Config{})
	l := newExpectedLog(t, c.Cluster, kafkatest.TopicConfig{})
	end := writeInterleaved(t, l)
	want := l.visible(0, false, 0, end)
	var offsets []int64
	for _, r := range want {
		offsets = append(offsets, r.Offset)
	}
	c.RequireKgoReads(t, l.topic, map[int32][]int64{0: offsets})
	for i, auth := range authMethods(t, c) {
		t.Run(auth.name, func(t *testing.T) {
			if auth.principal != "" {
				c.Grant(t, auth.principal, kafkatest.OnTopic(kadm.OpRead, l.topic))
			}
			var runs rctest.AheadRuns
			opts := slices.Concat(auth.opts, smallRanges(&runs), []kgo.Opt{consumeFrom(l.topic, 0, rctest.Exactly(0))})
			if i%2 == 0 {
				opts = append(opts, rcconsumer.ReuseRecords())
			}
			consumer, rec := newRecordedConsumer(t, c, opts...)
			require.Equal(t, want, rctest.NewCollector(consumer).PollTo(t, l.topic, 0, end))
			require.Zero(t, consumer.Stats()[l.topic][0].Anomalies)
			consumer.Close()
			require.Positive(t, runs.Bytes())
			require.Equal(t, "[]", rec.failures())
		})
	}
}

// Read-ahead uses a range that was fetched inside a batch from that batch's base offset on.
func TestRealFetchInsideABatchEqualsOneAtItsStart(t *testing.T) {
	t.Parallel()
	c := kafkatest.Real(t, kafkatest.Config{})
	l := newExpectedLog(t, c, kafkatest.TopicConfig{})
	long, short := l.writer(t, "long", kafkatest.ProducerConfig{}), l.writer(t, "short", kafkatest.ProducerConfig{})
	long.begin(abort).batch(t, 0, 10)
	short.begin(abort).batch(t, 0, 10) // offsets 10 to 19
	short.end(t)
	long.end(t)
	l.waitStable(t, 0)
	fetch := func(offset int64) kmsg.FetchResponseTopicPartition {
		return c.FetchPartition(t, kafkatest.FetchSpec{Topic: l.topic, Offset: offset, Isolation: kafkatest.ReadCommitted})
	}
	atStart := fetch(10)
	require.Len(t, atStart.AbortedTransactions, 2)
	for _, offset := range []int64{11, 19} {
		require.Equal(t, atStart, fetch(offset))
	}
}
