//go:build linux

package rcpostgres

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcworker"
)

// A start after a crash would continue at the stored offset, so the outputs must be written before that offset is.
func TestRealOutputsOfApplyPrecedeItsCommit(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	b.payTen()
	output := b.kafka.Topic(t, kafkatest.TopicConfig{})
	sink, err := New(poolConfig(t, b.url), Config[pgx.Tx]{Apply: func(ctx context.Context, _ pgx.Tx, records []*kgo.Record) error {
		var outputs []*kgo.Record
		for _, r := range records {
			outputs = append(outputs, &kgo.Record{Topic: output, Value: r.Value})
		}
		return rcworker.Produce(ctx, outputs...)
	}}, append(b.kafka.Options(), kgo.ConsumerGroup(b.topic), kgo.ConsumeTopics(b.topic), kgo.ProducerLinger(2*time.Second))...)
	require.NoError(t, err)
	result := make(chan error, 1)
	go func() { result <- sink.Run(t.Context()) }()
	t.Cleanup(func() { assert.NoError(t, <-result) })

	b.db.Await("SELECT count(*) = 1 FROM kafka_offsets WHERE next_offset = 10")
	written, err := b.kafka.HW(t.Context(), output, 0)
	require.NoError(t, err)
	require.GreaterOrEqual(t, written, int64(10))
}
