package bench

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/site"
	"example.com/readcommitted/internal/localkafka"
)

// BenchmarkInterfaces reads a backlog through each interface. No code is tuned to its shapes.
func BenchmarkInterfaces(b *testing.B) {
	clients := timedClients(b, "rc", "rcworker", "rckafkago", "rcc")
	s := openSite(b, func() (*site.Site, error) { return site.Start(b.Context(), localkafka.Config{}) })
	for name, shape := range map[string]dataset.Shape{
		"large":   {Partitions: 4, Records: 12_000, BatchRecords: 4, ValueBytes: 70_000, Codec: "none", Aborted: 5},
		"headers": {Partitions: 10, Records: 1_200_000, BatchRecords: 25, ValueBytes: 250, Headers: 4, Codec: "snappy", Aborted: 5},
	} {
		b.Run(name, func(b *testing.B) {
			require.NoError(b, s.Writer.Backlog(b.Context(), shape))
			delivered, _ := shape.Sums()
			takeTurns(b, clients, timedRead{broker: s.Brokers, topic: shape.Topic(), records: int(delivered.Records)})
		})
	}
}

// BenchmarkLargeTransactions is for backlogs in which most batches wait for their markers. The last one is the opposite.
func BenchmarkLargeTransactions(b *testing.B) {
	clients := timedClients(b, "rc", "rcworker")
	s := openSite(b, func() (*site.Site, error) { return site.Start(b.Context(), localkafka.Config{}) })
	names := []string{"6x2.8MB", "12x4x320kB", "6x10MB", "32x20MB", "outbox"}
	shapes := []dataset.Shape{
		{Partitions: 6, Records: 12_000, BatchRecords: 4, ValueBytes: 70_000, Codec: "none", Aborted: 5, Producers: 1, TxnBatches: 10},
		{Partitions: 12, Records: 768_000, BatchRecords: 32, ValueBytes: 1000, Codec: "none", Aborted: 5, Producers: 4, TxnBatches: 10},
		{Partitions: 6, Records: 780_000, BatchRecords: 100, ValueBytes: 1000, Codec: "none", Aborted: 5, Producers: 1, TxnBatches: 100},
		{Partitions: 32, Records: 1_280_000, BatchRecords: 100, ValueBytes: 1000, Codec: "none", Aborted: 5, Producers: 1, TxnBatches: 200},
		{Partitions: 6, Records: 720_000, BatchRecords: 1, ValueBytes: 400, Headers: 2, Codec: "none", Aborted: 1, Producers: 8, TxnBatches: 1},
	}
	require.NoError(b, s.Writer.Segments(b.Context(), s.Cluster.Node(0), shapes))
	for i, shape := range shapes {
		delivered, _ := shape.Sums()
		for _, heapMiB := range []int{0, 100} {
			b.Run(fmt.Sprintf("%s/heap=%d", names[i], heapMiB), func(b *testing.B) {
				takeTurns(b, clients, timedRead{broker: s.Brokers, topic: shape.Topic(), records: int(delivered.Records), heapMiB: heapMiB})
			})
		}
	}
}
