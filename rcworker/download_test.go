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

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcworker"
)

// The worker pauses each partition of which it holds many records, and keeps polling.
func TestBacklogOnManyPartitionsIsDownloadedAboutOnce(t *testing.T) {
	const partitions, batches, batchRecords, defaultBufferBytes = 96, 25, 100, 128 << 20
	withFixture(t, partitions, func(t *testing.T, f *fixture) {
		batch := kafkatest.Values(slices.Repeat([]string{strings.Repeat("x", 1000)}, batchRecords)...)
		for p := range int32(partitions) {
			for range batches {
				f.Produce(t, topic, p, batch)
			}
		}
		var handled atomic.Int64
		m := f.start(rcworker.Config{Concurrency: 128, Order: rcworker.ByPartition, Handle: func(ctx context.Context, _ *kgo.Record) error {
			defer handled.Add(1)
			return work(ctx, 10*time.Millisecond)
		}})
		f.await("a fifth of the backlog", func() bool { return handled.Load() >= partitions*batches*batchRecords/5 })
		var fetched, delivered int64
		for _, s := range m.Consumer().Stats()[topic] {
			fetched += s.FetchedBytes
			delivered += s.DeliveredBytes
		}
		require.LessOrEqual(t, fetched, delivered*13/10+defaultBufferBytes)
	})
}
