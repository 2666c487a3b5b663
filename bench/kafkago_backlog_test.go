package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/link"
	"example.com/readcommitted/bench/internal/site"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func backlogOf(partitions int32, records, valueBytes int) dataset.Shape {
	return dataset.Shape{Partitions: partitions, Records: records, BatchRecords: 16_000 / valueBytes, ValueBytes: valueBytes, Codec: "none"}
}

// BenchmarkReaderBacklog compares a group member's rate and CPU time with kafka-go's, on a default broker.
func BenchmarkReaderBacklog(b *testing.B) {
	const records = 460_800
	b.Run("loopback", func(b *testing.B) {
		s := openSite(b, func() (*site.Site, error) {
			if brokers := os.Getenv("KAFKA_BROKERS"); brokers != "" {
				return site.Connect(brokers)
			}
			return site.Start(b.Context(), localkafka.Config{})
		})
		for _, shape := range []dataset.Shape{backlogOf(12, records, 1000), backlogOf(12, 4*records, 100), backlogOf(1, records, 1000), backlogOf(48, records, 1000)} {
			b.Run(fmt.Sprintf("%dx%dB", shape.Partitions, shape.ValueBytes), func(b *testing.B) { compareOnBacklog(b, s, shape) })
		}
	})
	b.Run("tcp", func(b *testing.B) {
		s := openSite(b, func() (*site.Site, error) { return site.StartLinked(b.Context(), false) })
		for _, rtt := range []time.Duration{2 * time.Millisecond, 20 * time.Millisecond} {
			s.Link.Set(link.Conditions{RTT: rtt})
			b.Run(rtt.String(), func(b *testing.B) { compareOnBacklog(b, s, backlogOf(12, records, 1000), adapterWide) })
		}
	})
}

func openSite(b *testing.B, open func() (*site.Site, error)) *site.Site {
	if os.Getenv("KAFKA_BROKERS") == "" {
		kafkatest.LocalTier(b, "starts a broker")
	}
	s, err := open()
	if errors.Is(err, link.ErrUnavailable) {
		b.Skip(err)
	}
	require.NoError(b, err)
	b.Cleanup(func() { require.NoError(b, s.Close()) })
	return s
}

func compareOnBacklog(b *testing.B, s *site.Site, shape dataset.Shape, others ...readerKind) {
	require.NoError(b, s.Writer.Backlog(b.Context(), shape))
	config := kafka.ReaderConfig{
		Brokers: strings.Split(s.Brokers, ","), Topic: shape.Topic(), MaxBytes: 10e6, CommitInterval: time.Second,
		MaxWait: time.Second, // kafka-go's Close waits for it
	}
	if s.Link != nil {
		config.Dialer = &kafka.Dialer{DialFunc: s.Link.Client.Dial}
	}
	readBacklog(b, adapter, config, shape.Records) // warms up the broker
	cpu := make(map[readerKind][]float64)
	compareReaders(b, "MB/s", others, func(kind readerKind) float64 {
		perSecond, cpuEach := readBacklog(b, kind, config, shape.Records)
		cpu[kind] = append(cpu[kind], cpuEach)
		return perSecond * float64(shape.ValueBytes) / 1e6
	})
	if s.Link == nil { // a link takes CPU time of this process too
		b.ReportMetric(stats.Percentile(cpu[adapter], 50)/stats.Percentile(cpu[kafkaGo], 50), "cpu-rc/kafka-go")
	}
}

// readBacklog reads for up to 8 s after the first message. It returns the messages a second, and the CPU time of each.
func readBacklog(b *testing.B, kind readerKind, config kafka.ReaderConfig, records int) (perSecond, cpuEach float64) {
	runtime.GC() // neither reader pays for the other's garbage
	config.GroupID = kafkatest.Name(b)
	reader := kind.open(b, config)
	defer func() { require.NoError(b, reader.Close()) }()
	_, err := reader.ReadMessage(b.Context())
	require.NoError(b, err)

	began, cpu, read := time.Now(), usage.CPU(), 1
	ctx, cancel := context.WithTimeout(b.Context(), 8*time.Second)
	defer cancel()
	for ; read < records; read++ {
		if _, err := reader.ReadMessage(ctx); err != nil {
			require.ErrorIs(b, err, ctx.Err())
			break
		}
	}
	return float64(read) / time.Since(began).Seconds(), float64(usage.CPU()-cpu) / float64(read)
}
