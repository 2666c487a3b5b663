package bench

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/delay"
	"example.com/readcommitted/bench/internal/fill"
	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/pollloop"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

type seeker interface {
	SetOffsets(map[string]map[int32]kgo.EpochOffset)
	PollFetches(context.Context) kgo.Fetches
}

// BenchmarkIdleSeek measures the time from SetOffsets, during an idle long poll on a real broker,
// to the first record. Each row has another delay per request.
func BenchmarkIdleSeek(b *testing.B) {
	c := kafkatest.Real(b, kafkatest.Config{})
	writer, err := fill.NewWriter(strings.Join(c.Addrs(), ","), nil)
	require.NoError(b, err)
	defer writer.Close()
	shape := dataset.Shape{Partitions: 6, Records: 60, BatchRecords: 10, ValueBytes: 100, Codec: "none"}
	require.NoError(b, writer.Backlog(b.Context(), shape))

	for _, d := range []time.Duration{0, 2 * time.Millisecond, 20 * time.Millisecond} {
		b.Run(d.String(), func(b *testing.B) {
			j := job.Job{Brokers: c.Addrs()[0], Topic: shape.Topic(), Partitions: shape.Partitions}
			if d > 0 {
				proxy, err := delay.Start(j.Brokers, d)
				require.NoError(b, err)
				defer proxy.Close()
				j.Brokers = proxy.Addr()
			}
			ours, err := rcconsumer.New(pollloop.Options(j)...)
			require.NoError(b, err)
			defer ours.Close()
			theirs, err := kgo.NewClient(pollloop.Options(j)...)
			require.NoError(b, err)
			defer theirs.Close()
			compareRounds(b, "ms",
				contender{"kgo", func() float64 { return timeSeek(b, theirs, j.Topic) }},
				contender{"rc", func() float64 { return timeSeek(b, ours, j.Topic) }},
			)
		})
	}
}

// timeSeek reads to the end, rewinds one partition, and returns the milliseconds to its first record.
func timeSeek(b *testing.B, client seeker, topic string) float64 {
	idle, cancel := context.WithTimeout(b.Context(), 1200*time.Millisecond) // seeks within a second form a series
	defer cancel()
	for idle.Err() == nil {
		client.PollFetches(idle)
	}
	ctx, cancel := context.WithTimeout(b.Context(), kafkatest.Timeout)
	defer cancel()
	began := time.Now()
	client.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: -1}}})
	fetches := client.PollFetches(ctx)
	took := time.Since(began)
	require.NoError(b, fetches.Err())
	require.Zero(b, fetches.Records()[0].Offset)
	return 1000 * took.Seconds()
}
