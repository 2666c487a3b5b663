package bench

import (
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
