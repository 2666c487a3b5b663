package markertest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestBlockedCoversConsumedPartitions(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic := c.Topic(t, kafkatest.TopicConfig{Partitions: 2})
		c.Produce(t, topic, 0, kafkatest.Values("plain"))
		p := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "app 1"})
		p.Produce(t, topic, 0, kafkatest.Values("a", "b"))
		p.Produce(t, topic, 1, kafkatest.Values("c"))
		consumer := rctest.NewConsumer(t, c, c.Options()...)
		blocked := func() []rcconsumer.BlockedPartition {
			found, err := consumer.Blocked(t.Context())
			require.NoError(t, err)
			return found
		}
		require.Empty(t, blocked())

		consumer.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: rctest.Exactly(0)}})
		rctest.NewCollector(consumer).PollTo(t, topic, 0, 1)
		found := blocked()
		require.Len(t, found, 1)
		b := found[0]
		require.EqualExportedValues(t, rcconsumer.BlockedPartition{
			Topic: topic, Position: b.Position, TransactionalID: "app 1", ProducerID: p.ID(), ProducerEpoch: p.Epoch(), StartOffset: 1,
			OpenFor: b.OpenFor, Timeout: time.Minute, Verdict: rcconsumer.VerdictRunning, Reason: b.Reason, NextCommand: "rcc txn describe 'app 1'",
		}, b)
		require.EqualValues(t, 2, b.Position.HeldBack())
		require.GreaterOrEqual(t, b.OpenFor, time.Second)
		require.Contains(t, b.String(), `transactional ID "app 1"`)

		p.Commit(t)
		require.Empty(t, blocked())

		p.Produce(t, topic, 0, kafkatest.Values("d"))
		time.AfterFunc(100*time.Millisecond, consumer.Close)
		_, err := consumer.Blocked(t.Context())
		require.ErrorIs(t, err, kgo.ErrClientClosed)
	})
}
