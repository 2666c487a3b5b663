package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/bench/internal/delay"
	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// markersLog is a backlog of 1 kB records. Its producers take turns with batches, and their transactions begin at
// different times. Every fourth transaction aborts.
type markersLog struct {
	name                string
	partitions          int32
	producers           int // 0 writes no transactions
	batchKB, txnKB, mbs int // the last is the size of a partition
	compacted           bool
}

// markersLink is a way to read a markersLog.
type markersLink struct {
	name  string
	delay time.Duration // of each request
	opts  []kgo.Opt
}

// BenchmarkRequireMarkers reads backlogs from a real broker with the option and without.
func BenchmarkRequireMarkers(b *testing.B) {
	c := kafkatest.Real(b, kafkatest.Config{Settings: map[string]string{"log.cleaner.backoff.ms": "200"}})
	links := []markersLink{
		{"loopback", 0, []kgo.Opt{rcconsumer.ReadAheadConnections(0)}},
		{"20ms", 20 * time.Millisecond, nil},
		{"20ms-rckafkago", 20 * time.Millisecond, []kgo.Opt{
			kgo.FetchMaxBytes(1e6), kgo.FetchMaxPartitionBytes(1e6), rcconsumer.PrefetchBytes(1536 << 10), rcconsumer.BufferBytes(32 << 20),
			rcconsumer.ReadAheadConnections(rcconsumer.DefaultReadAheadConnections),
		}},
	}
	for _, log := range []markersLog{
		{name: "plain", partitions: 4, batchKB: 20, mbs: 50},
		{name: "txn=20kB", partitions: 4, producers: 4, batchKB: 10, txnKB: 20, mbs: 50},
		{name: "txn=4MB", partitions: 4, producers: 4, batchKB: 20, txnKB: 4000, mbs: 50},
		{name: "compacted", partitions: 4, producers: 4, batchKB: 10, txnKB: 20, mbs: 50, compacted: true},
		{name: "txn=1GB", partitions: 1, producers: 2, batchKB: 500, txnKB: 1_000_000, mbs: 2500},
	} {
		b.Run(log.name, func(b *testing.B) {
			topic, records := log.write(b, c)
			for _, link := range links {
				b.Run(link.name, func(b *testing.B) {
					opts := append([]kgo.Opt{delayedBrokers(b, c, link.delay), kgo.ConsumeTopics(topic)}, link.opts...)
					compareMarkers(b, opts, records)
				})
			}
		})
	}
}

func delayedBrokers(b *testing.B, c *kafkatest.Cluster, d time.Duration) kgo.Opt {
	if d == 0 {
		return kgo.SeedBrokers(c.Addrs()...)
	}
	proxy, err := delay.Start(c.Addrs()[0], d)
	require.NoError(b, err)
	b.Cleanup(func() { proxy.Close() })
	return kgo.SeedBrokers(proxy.Addr())
}

// write returns a topic and the number of its committed records. Keys are unique, so compaction removes the aborted ones.
func (l markersLog) write(b *testing.B, c *kafkatest.Cluster) (topic string, records int) {
	config := kafkatest.TopicConfig{Partitions: l.partitions}
	if l.compacted {
		config.Config = map[string]string{"cleanup.policy": "compact", "segment.bytes": "4194304", "min.cleanable.dirty.ratio": "0.01"}
	}
	topic = c.Topic(b, config)
	producers := overlappingProducers(b, c, topic, l.producers)
	batch := kafkatest.Values(slices.Repeat([]string{strings.Repeat("x", 1000)}, l.batchKB)...)
	open, perTxn, ended := make([]int, len(producers)), l.txnKB/l.batchKB, 0
	batches := l.mbs * 1000 / l.batchKB
	for i := range batches {
		n := i % len(producers)
		for k := range batch.Records {
			batch.Records[k].Key = strconv.AppendInt(nil, int64(i*l.batchKB+k), 10)
		}
		for p := range l.partitions {
			producers[n].Produce(b, topic, p, batch)
			open[n] += l.batchKB
			records += l.batchKB
		}
		if l.producers == 0 || (i/l.producers+n*perTxn/l.producers+1)%perTxn > 0 && i < batches-l.producers {
			continue
		}
		if ended%4 == 0 {
			producers[n].Abort(b)
			records -= open[n]
		} else {
			producers[n].Commit(b)
		}
		open[n] = 0
		ended++
	}
	c.WaitEndOffsets(b, topic, l.partitions)
	if l.compacted {
		l.awaitCleaner(b, c, topic)
	}
	return topic, records
}

// awaitCleaner waits until the middle of each partition has lost its aborted records, and so has an offset gap.
func (l markersLog) awaitCleaner(b *testing.B, c *kafkatest.Cluster, topic string) {
	for p, end := range c.WaitEndOffsets(b, topic, l.partitions) {
		kafkatest.Wait(b, "the cleaner", func(context.Context) (string, bool) {
			rest := c.FetchPartition(b, kafkatest.FetchSpec{Topic: topic, Partition: p, Offset: end / 2}).RecordBatches
			for next := end / 2; ; {
				batch, after, err := batchdecode.Next(rest)
				if err != nil || batch.BaseOffset() > next {
					return fmt.Sprint("no gap below ", next), err == nil
				}
				next = batch.LastOffset() + 1
				rest = after
			}
		})
	}
}

func overlappingProducers(b *testing.B, c *kafkatest.Cluster, topic string, n int) (producers []*kafkatest.Producer) {
	if n == 0 {
		return append(producers, c.Producer(b, kafkatest.ProducerConfig{}))
	}
	for i := range n {
		producers = append(producers, c.Producer(b, kafkatest.ProducerConfig{TransactionalID: fmt.Sprint(topic, i), Timeout: 10 * time.Minute}))
	}
	return producers
}

// meteredConsumer counts its traffic and its Fetch responses.
type meteredConsumer struct {
	*rcconsumer.Consumer
	traffic job.Traffic
	fetches atomic.Int64
}

func (m *meteredConsumer) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if key == kmsg.Fetch.Int16() && err == nil {
		m.fetches.Add(1)
	}
}

func newMeteredConsumer(b *testing.B, opts []kgo.Opt, requireMarkers bool) *meteredConsumer {
	m := new(meteredConsumer)
	opts = append(slices.Clone(opts), kgo.Dialer(m.traffic.DialContext), kgo.WithHooks(m))
	if requireMarkers {
		opts = append(opts, rcconsumer.RequireMarkers())
	}
	var err error
	m.Consumer, err = rcconsumer.New(opts...)
	require.NoError(b, err)
	return m
}

// compareMarkers reports the medians of each pair's ratios. The order in a pair is random.
func compareMarkers(b *testing.B, opts []kgo.Opt, records int) {
	samples := make(map[string][]float64)
	for b.Loop() {
		var pair [2]map[string]float64
		for _, i := range rand.Perm(2) {
			began, c, n := time.Now(), newMeteredConsumer(b, opts, i == 1), 0
			for n < records {
				ctx, cancel := context.WithTimeout(b.Context(), 10*time.Minute)
				fetches := c.PollFetches(ctx)
				cancel()
				require.NoError(b, fetches.Err())
				n += fetches.NumRecords()
			}
			pair[i] = map[string]float64{"s": time.Since(began).Seconds(), "MB": float64(c.traffic.Received()) / 1e6, "fetches": float64(c.fetches.Load())}
			c.Close()
			require.Equal(b, records, n)
		}
		for unit, without := range pair[0] {
			samples["default-"+unit] = append(samples["default-"+unit], without)
			samples["ratio-"+unit] = append(samples["ratio-"+unit], pair[1][unit]/without)
		}
	}
	b.ReportMetric(0, "ns/op")
	for unit, values := range samples {
		b.ReportMetric(stats.Percentile(values, 50), unit)
	}
}

// BenchmarkTailWithMarkers tails one partition with both consumers at once, at 20 ms per request. Four producers
// each commit every 100 ms, a quarter of that apart. It reports how much later a record arrives with the option.
func BenchmarkTailWithMarkers(b *testing.B) {
	const roundTrip, turns, batchRecords = 20 * time.Millisecond, 400, 10
	c := kafkatest.Real(b, kafkatest.Config{})
	batch := kafkatest.Values(slices.Repeat([]string{strings.Repeat("x", 1000)}, batchRecords)...)
	var later, downloads []float64
	for b.Loop() {
		topic := c.Topic(b, kafkatest.TopicConfig{})
		producers := overlappingProducers(b, c, topic, 4)
		var arrivals [2][]time.Time
		var received [2]float64
		var readers sync.WaitGroup
		for i := range arrivals {
			consumer := newMeteredConsumer(b, []kgo.Opt{delayedBrokers(b, c, roundTrip), kgo.ConsumeTopics(topic)}, i == 1)
			readers.Go(func() {
				defer consumer.Close()
				for len(arrivals[i]) < turns*batchRecords {
					n := pollSome(b, consumer)
					arrivals[i] = append(arrivals[i], slices.Repeat([]time.Time{time.Now()}, n)...)
				}
				received[i] = float64(consumer.traffic.Received())
			})
		}
		ticks := time.Tick(25 * time.Millisecond)
		for turn := range turns + len(producers) {
			<-ticks
			p := producers[turn%len(producers)]
			if turn >= len(producers) {
				p.Commit(b)
			}
			if turn < turns {
				p.Produce(b, topic, 0, batch)
			}
		}
		readers.Wait()
		for i, at := range arrivals[0] {
			later = append(later, arrivals[1][i].Sub(at).Seconds()/roundTrip.Seconds())
		}
		downloads = append(downloads, received[1]/received[0])
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(stats.Percentile(downloads, 50), "ratio-MB")
	b.ReportMetric(stats.Percentile(later, 50), "round-trips-later-p50")
	b.ReportMetric(stats.Percentile(later, 99), "round-trips-later-p99")
}
