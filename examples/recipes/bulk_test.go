package recipes

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
)

func TestBulkWriterFillsItsBatchesFromLiveRecords(t *testing.T) {
	withFixture(t, 96, func(t *testing.T, f *fixture) {
		var calls, rows atomic.Int32
		var late atomic.Bool
		began := time.Now()
		w := f.start(InBulk(func(ctx context.Context, orders []Invoice) error {
			calls.Add(1)
			rows.Add(int32(len(orders)))
			err := work(ctx, 50*time.Millisecond)
			for _, order := range orders { // an ID is the time of its write
				if time.Since(began)-time.Duration(order.ID)*time.Millisecond > 1300*time.Millisecond {
					late.Store(true)
				}
			}
			return err
		}))
		servicetest.Await(t, "the join", func() bool { return len(w.Consumer().Lag()) == 96 })
		require.NoError(t, work(t.Context(), time.Second))

		producer := f.Client(t, kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
		for range 5000 {
			producer.Produce(t.Context(), kgo.StringRecord(fmt.Sprintf(`{"ID": %d}`, time.Since(began).Milliseconds())), nil)
			require.NoError(t, work(t.Context(), 2*time.Millisecond))
		}
		servicetest.Await(t, "the rows", func() bool { return rows.Load() == 5000 })
		require.NoError(t, w.stop())
		require.LessOrEqual(t, calls.Load(), int32(11))
		require.False(t, late.Load())
	})
}

func TestTopicOfBadRowsStarvesNoOther(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		var rows atomic.Int64
		otherTopic := f.Topic(t, kafkatest.TopicConfig{})
		w := f.start(InBulk(func(ctx context.Context, orders []Invoice) error {
			defer rows.Add(int64(len(orders)))
			return work(ctx, 200*time.Millisecond)
		}), kgo.ConsumeTopics(topic, otherTopic))
		for second := range int64(20) {
			f.Produce(t, otherTopic, 0, kafkatest.Values(slices.Repeat([]string{"malformed"}, 2000)...))
			f.Produce(t, topic, 0, kafkatest.Values(slices.Repeat([]string{"{}"}, 200)...))
			require.NoError(t, work(t.Context(), time.Second))
			require.GreaterOrEqual(t, rows.Load(), 200*(second-3))
		}
		servicetest.Await(t, "the dead letters", func() bool { return w.Stats().DeadLettered == 40_000 && rows.Load() == 4000 })
		require.NoError(t, w.stop())
	})
}
