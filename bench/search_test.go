package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/delay"
	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/pollloop"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// Each partition of BenchmarkSearch has about 12 MB from one producer, in records of 1 kB.
const (
	searchPartitions = 4
	searchRecords    = 12_000
	searchStart      = 25 // in the second batch, because nothing is in doubt at offset 0
)

// BenchmarkSearch measures the cost of the search for omitted transactions, on a real broker with 20 ms
// per request. A read starts inside a committed transaction. Read-ahead is off.
func BenchmarkSearch(b *testing.B) {
	c := kafkatest.Real(b, kafkatest.Config{})
	proxy, err := delay.Start(c.Addrs()[0], 20*time.Millisecond)
	require.NoError(b, err)
	defer proxy.Close()
	for _, txnRecords := range []int{40, 3000} {
		for _, aborts := range []bool{false, true} {
			topic, records := writeTransactions(b, c, txnRecords, aborts)
			j := job.Job{Brokers: proxy.Addr(), Topic: topic, Partitions: searchPartitions, Offset: searchStart}
			for _, limit := range []int32{1 << 20, 64 << 10} {
				b.Run(fmt.Sprintf("txn=%dkB/aborts=%t/limit=%dKiB", txnRecords, aborts, limit>>10), func(b *testing.B) {
					compareSearches(b, append(pollloop.Options(j), kgo.FetchMaxPartitionBytes(limit)), records)
				})
			}
		}
	}
}

// writeTransactions returns a topic and its committed records from searchStart on. With aborts, the
// second of every four transactions is aborted.
func writeTransactions(b *testing.B, c *kafkatest.Cluster, txnRecords int, aborts bool) (topic string, records int) {
	const batchRecords = 20
	topic = c.Topic(b, kafkatest.TopicConfig{Partitions: searchPartitions})
	producer := c.Producer(b, kafkatest.ProducerConfig{TransactionalID: topic})
	batch := kafkatest.Values(slices.Repeat([]string{strings.Repeat("x", 1000)}, batchRecords)...)
	for i := range searchRecords / txnRecords {
		for n := range int32(searchPartitions * txnRecords / batchRecords) {
			producer.Produce(b, topic, n%searchPartitions, batch)
		}
		if aborts && i%4 == 1 {
			producer.Abort(b)
		} else {
			producer.Commit(b)
			records += searchPartitions * txnRecords
		}
	}
	return topic, records - searchPartitions*searchStart
}

type poller interface {
	PollFetches(context.Context) kgo.Fetches
	Close()
}

// compareSearches reports the medians of each client, which take turns in random order.
func compareSearches(b *testing.B, opts []kgo.Opt, records int) {
	clients := []string{"kgo", "rc", "rc10MiB"}
	samples := make(map[string][]float64)
	for b.Loop() {
		for _, i := range rand.Perm(len(clients)) {
			var traffic job.Traffic
			began, name := time.Now(), clients[i]
			client := newSearchClient(b, name, append(slices.Clone(opts), kgo.Dialer(traffic.DialContext)))
			sample := func(point string) {
				samples[name+point+"ms"] = append(samples[name+point+"ms"], 1000*time.Since(began).Seconds())
				samples[name+point+"MB"] = append(samples[name+point+"MB"], float64(traffic.Received())/1e6)
			}
			n := pollSome(b, client)
			sample("-first-")
			for n < records {
				n += pollSome(b, client)
			}
			sample("-all-")
			client.Close()
			require.Equal(b, records, n)
		}
	}
	b.ReportMetric(0, "ns/op")
	for unit, values := range samples {
		b.ReportMetric(stats.Percentile(values, 50), unit)
	}
}

func newSearchClient(b *testing.B, name string, opts []kgo.Opt) (client poller) {
	var err error
	switch name {
	case "kgo":
		client, err = kgo.NewClient(opts...)
	case "rc":
		client, err = rcconsumer.New(opts...)
	default:
		client, err = rcconsumer.New(append(opts, rcconsumer.ReplicaFetchBytes(10<<20))...)
	}
	require.NoError(b, err)
	return client
}

func pollSome(b *testing.B, client poller) int {
	ctx, cancel := context.WithTimeout(b.Context(), kafkatest.Timeout)
	defer cancel()
	fetches := client.PollFetches(ctx)
	require.NoError(b, fetches.Err())
	return fetches.NumRecords()
}
