package bench

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// BenchmarkManyPartitions runs rcc lag, count and timeline against one kfake broker with
// 3,000 partitions and 20 ms per request. Each partition has 11 batches of 5 kB in
// transactions, of which the last aborted. Each of 11 groups is at another batch, so no
// group can use the first response of another.
func BenchmarkManyPartitions(b *testing.B) {
	const topic, partitions, groups = "orders", 3000, 11
	c := kafkatest.Fake(b, kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(partitions, topic), kfake.ListenFn(listenSlowly)}})
	producer := c.Client(b, kgo.TransactionalID("writer"), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ManualFlushing())
	value := make([]byte, 5000)
	for g := range groups {
		var offsets kadm.Offsets
		require.NoError(b, producer.BeginTransaction())
		for p := range int32(partitions) {
			producer.Produce(b.Context(), &kgo.Record{Topic: topic, Partition: p, Value: value}, nil)
			offsets.AddOffset(topic, p, int64(2*g), -1)
		}
		require.NoError(b, producer.Flush(b.Context()))
		require.NoError(b, producer.EndTransaction(b.Context(), g < groups-1))
		require.NoError(b, c.Admin().CommitAllOffsets(b.Context(), fmt.Sprint("group-", g), offsets))
	}
	var requests atomic.Int64
	c.Fake().Control(func(kmsg.Request) (kmsg.Response, error, bool) {
		requests.Add(1)
		return nil, nil, false
	})
	rcc := buildRcc(b)
	measure := func(command string, check func(b *testing.B, output string)) {
		b.Run(command, func(b *testing.B) {
			var peak int64
			var cpu time.Duration
			requests.Store(0)
			for b.Loop() {
				run := runMeasured(b, rcc, command, topic, "-b", c.Addrs()[0])
				check(b, run.output)
				peak = max(peak, run.peakKiB)
				cpu = cpu + run.cpu
			}
			b.ReportMetric(float64(peak)*1024/1e6, "peak-MB")
			b.ReportMetric(cpu.Seconds()/float64(b.N), "cpu-s/op")
			b.ReportMetric(float64(requests.Load())/float64(b.N), "requests/op")
		})
	}
	measure("lag", func(b *testing.B, output string) {
		require.Zero(b, strings.Count(output, "unknown"))
		require.Equal(b, (groups-1)*partitions, strings.Count(output, "lagging"))
		require.Equal(b, partitions, strings.Count(output, "caught up: 1 marker, 1 aborted record"))
	})
	measure("count", func(b *testing.B, output string) {
		require.Regexp(b, `total[ -]+0 +30000 +3000 +0 +33000 +0\n`, output)
	})
	measure("timeline", func(b *testing.B, output string) {
		require.Equal(b, partitions, strings.Count(output, "writer"))
	})
}
