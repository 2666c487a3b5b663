package bench

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// markersFeed is a live log of 1 kB records on 12 partitions. Its producers' transactions overlap evenly, and all commit.
type markersFeed struct {
	name            string
	producers, txns int // the latter of each producer
	txnKB, writes   int // of each transaction, in all partitions
	txnTime         time.Duration
	quota, link     float64 // of each consumer, in bytes a second, or 0
}

const feedPartitions = 12

// BenchmarkMarkersTail runs all clients at once, at the end of a log.
func BenchmarkMarkersTail(b *testing.B) {
	compareOnFeeds(b, timedClients(b, "rc", "required"),
		markersFeed{name: "commit=100ms", producers: 4, txns: 200, txnKB: 48, writes: 1, txnTime: 100 * time.Millisecond},
		markersFeed{name: "txn=12MB", producers: 2, txns: 10, txnKB: 12_000, writes: 20, txnTime: 2 * time.Second},
		markersFeed{name: "quota", producers: 4, txns: 40, txnKB: 600, writes: 5, txnTime: time.Second, quota: 4e6},
	)
}

// BenchmarkMarkersCheckpoints is for producers that commit every 30 s, as Flink's do. They write at 60 % of the link or
// the quota. The last one's open transactions exceed the default room.
func BenchmarkMarkersCheckpoints(b *testing.B) {
	feed := markersFeed{producers: 3, txns: 4, txnKB: 18_000, writes: 150, txnTime: 30 * time.Second}
	narrow, throttled, large := feed, feed, feed
	narrow.name = "link"
	narrow.link = 3e6
	throttled.name = "quota"
	throttled.quota = 3e6
	large.name = "txn=72MB"
	large.link = 12e6
	large.txnKB = 72_000
	compareOnFeeds(b, timedClients(b, "rc", "512MiB"), narrow, throttled, large)
}

func compareOnFeeds(b *testing.B, clients []timedClient, feeds ...markersFeed) {
	c := kafkatest.Real(b, kafkatest.Config{})
	for _, feed := range feeds {
		b.Run(feed.name, func(b *testing.B) {
			reportBesideKgo(b, clients, func() []measures { return feed.tail(b, c, clients) })
		})
	}
}

func (f markersFeed) tail(b *testing.B, c *kafkatest.Cluster, clients []timedClient) []measures {
	topic := c.Topic(b, kafkatest.TopicConfig{Partitions: feedPartitions})
	results := make([]measures, len(clients))
	var running sync.WaitGroup
	for i, client := range clients {
		read := timedRead{broker: c.Addrs()[0], topic: topic, records: f.producers * f.txns * f.txnKB, bandwidth: f.link, tails: true}
		if f.quota > 0 {
			read.clientID = c.ClientWithQuota(b, f.quota)
		}
		running.Go(func() { results[i] = client.read(b, read) })
	}

	began := time.Now().Add(time.Second) // the consumers connect meanwhile
	for i := range f.producers {
		producer := c.Client(b, kgo.TransactionalID(fmt.Sprint(topic, i)), kgo.DefaultProduceTopic(topic),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(5*time.Millisecond),
			kgo.TransactionTimeout(max(40*time.Second, 2*f.txnTime)))
		running.Go(func() { f.write(b, producer, began.Add(f.txnTime*time.Duration(i)/time.Duration(f.producers))) })
	}
	running.Wait()
	return results
}

func (f markersFeed) write(b *testing.B, producer *kgo.Client, next time.Time) {
	defer producer.Close()
	value := make([]byte, 1000)
	time.Sleep(time.Until(next))
	for range f.txns {
		assert.NoError(b, producer.BeginTransaction())
		for range f.writes {
			records := make([]*kgo.Record, f.txnKB/f.writes)
			for i := range records {
				records[i] = &kgo.Record{Partition: int32(i % feedPartitions), Value: value}
			}
			assert.NoError(b, producer.ProduceSync(b.Context(), records...).FirstErr())
			next = next.Add(f.txnTime / time.Duration(f.writes))
			time.Sleep(time.Until(next))
		}
		assert.NoError(b, producer.EndTransaction(b.Context(), kgo.TryCommit))
	}
}
