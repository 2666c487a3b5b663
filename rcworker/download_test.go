package rcworker_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// The worker pauses each partition of which it holds many records, and keeps polling.
func TestBacklogOnManyPartitionsIsDownloadedAboutOnce(t *testing.T) {
	kafkatest.SkipIfShort(t, "moves hundreds of megabytes")
	t.Run("one broker", func(t *testing.T) { requireOneDownload(t, 1, rcconsumer.DefaultBufferBytes) })
	t.Run("three brokers", func(t *testing.T) { requireOneDownload(t, 3, rcconsumer.DefaultBufferBytes) })
	t.Run("a small buffer", func(t *testing.T) { requireOneDownload(t, 3, 32<<20) })
}

func requireOneDownload(t *testing.T, brokers int, bufferBytes int64) {
	const partitions, batches, batchRecords, recordBytes = 96, 20, 100, 1000
	withBrokers(t, brokers, partitions, func(t *testing.T, f *fixture) {
		batch := kafkatest.Values(slices.Repeat([]string{strings.Repeat("x", recordBytes)}, batchRecords)...)
		for p := range int32(partitions) {
			for range batches {
				f.Produce(t, topic, p, batch)
			}
		}
		var handled atomic.Int64
		m := f.start(rcworker.Config{Concurrency: 128, Order: rcworker.ByPartition, Handle: func(ctx context.Context, _ *kgo.Record) error {
			defer handled.Add(1)
			return work(ctx, 10*time.Millisecond)
		}}, rcconsumer.BufferBytes(bufferBytes))
		f.await("the backlog", func() bool { return handled.Load() == partitions*batches*batchRecords })
		var fetched int64
		for _, s := range m.Consumer().Stats()[topic] {
			fetched += s.FetchedBytes
		}
		// The first eviction can drop the whole buffer.
		require.LessOrEqual(t, fetched, partitions*batches*batchRecords*recordBytes*13/10+2*bufferBytes)
	})
}
