package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/site"
	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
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

// BenchmarkMarkersBacklog has the clients take turns at a backlog.
func BenchmarkMarkersBacklog(b *testing.B) {
	compareOnLogs(b, timedClients(b, "rc", "required"), []time.Duration{0, 20 * time.Millisecond},
		markersLog{name: "plain", partitions: 4, batchKB: 20, mbs: 50},
		markersLog{name: "txn=80kB", partitions: 4, producers: 4, batchKB: 10, txnKB: 20, mbs: 50},
		markersLog{name: "txn=96MB", partitions: 12, producers: 1, batchKB: 100, txnKB: 8000, mbs: 48},
		markersLog{name: "compacted", partitions: 4, producers: 4, batchKB: 10, txnKB: 20, mbs: 50, compacted: true},
	)
}

// BenchmarkMarkersInterfaces does the same through the other interfaces, with other shapes.
func BenchmarkMarkersInterfaces(b *testing.B) {
	compareOnLogs(b, timedClients(b, "rckafkago", "rcc"), []time.Duration{2 * time.Millisecond},
		markersLog{name: "64-partitions", partitions: 64, producers: 3, batchKB: 50, txnKB: 500, mbs: 9},
		markersLog{name: "8-producers", partitions: 3, producers: 8, batchKB: 250, txnKB: 2500, mbs: 160},
	)
}

// BenchmarkMarkersRoom is for backlogs whose open transactions do not fit the room together.
func BenchmarkMarkersRoom(b *testing.B) {
	delays := []time.Duration{0, 20 * time.Millisecond}
	compareOnLogs(b, timedClients(b, "rc", "readers"), delays, markersLog{name: "32x20MB", partitions: 32, producers: 1, batchKB: 100, txnKB: 20_000, mbs: 60})
	compareOnLogs(b, timedClients(b, "rc"), delays, markersLog{name: "200x3x1MB", partitions: 200, producers: 3, batchKB: 100, txnKB: 1000, mbs: 6})
}

func compareOnLogs(b *testing.B, clients []timedClient, delays []time.Duration, logs ...markersLog) {
	c := kafkatest.Real(b, kafkatest.Config{Settings: map[string]string{"log.cleaner.backoff.ms": "200"}})
	for _, log := range logs {
		b.Run(log.name, func(b *testing.B) {
			topic, records := log.write(b, c)
			for _, d := range delays {
				b.Run(d.String(), func(b *testing.B) {
					takeTurns(b, clients, timedRead{broker: c.Addrs()[0], topic: topic, records: records, partitions: log.partitions, delay: d})
				})
			}
		})
	}
}

// BenchmarkMarkersOutbox is for the log with the most markers: each transaction has one record.
func BenchmarkMarkersOutbox(b *testing.B) {
	compareOnSegments(b, dataset.Shape{Partitions: 6, Records: 1_440_000, BatchRecords: 1, ValueBytes: 400, Headers: 2, Codec: "none", Aborted: 1, Producers: 8, TxnBatches: 1})
}

// BenchmarkMarkersOpenTransactions has 5,000 transactions that are open at once. One in a hundred commits, so that a
// client has records to end with.
func BenchmarkMarkersOpenTransactions(b *testing.B) {
	compareOnSegments(b, dataset.Shape{Partitions: 1, Records: 200_000, BatchRecords: 1, ValueBytes: 100, Codec: "none", Aborted: 99, Producers: 5000, TxnBatches: 40})
}

func compareOnSegments(b *testing.B, shape dataset.Shape) {
	s := openSite(b, func() (*site.Site, error) { return site.Start(b.Context(), localkafka.Config{}) })
	require.NoError(b, s.Writer.Segments(b.Context(), s.Cluster.Node(0), []dataset.Shape{shape}))
	delivered, _ := shape.Sums()
	takeTurns(b, timedClients(b, "rc", "required"), timedRead{broker: s.Brokers, topic: shape.Topic(), records: int(delivered.Records)})
}

// takeTurns runs the clients in random order.
func takeTurns(b *testing.B, clients []timedClient, read timedRead) {
	reportBesideKgo(b, clients, func() []measures {
		results := make([]measures, len(clients))
		for _, i := range rand.Perm(len(clients)) {
			results[i] = clients[i].read(b, read)
		}
		return results
	})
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
