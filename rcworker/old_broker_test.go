package rcworker_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

func TestRealTransformOnKafkaWithZooKeeper(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Version: localkafka.ZooKeeperVersion, Private: true})
	input, output := c.Topic(t, kafkatest.TopicConfig{}), c.Topic(t, kafkatest.TopicConfig{})
	producer := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "input"})
	reader := c.Client(t, kgo.ConsumeTopics(output), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	cfg := rcworker.Config{Transform: func(_ context.Context, r *kgo.Record) ([]*kgo.Record, error) {
		return []*kgo.Record{{Topic: output, Value: r.Value}}, nil
	}}

	for _, value := range []string{"first run", "after a restart"} {
		producer.Produce(t, input, 0, kafkatest.Values("aborted"))
		producer.Abort(t)
		producer.Produce(t, input, 0, kafkatest.Values(value))
		producer.Commit(t)

		w, err := rcworker.New(cfg, append(c.Options(),
			kgo.ConsumerGroup("copier"), kgo.ConsumeTopics(input), kgo.TransactionalID("copier"), rcconsumer.RequireMarkers())...)
		require.NoError(t, err)
		ctx, stop := context.WithTimeout(t.Context(), kafkatest.Timeout)
		stopped := make(chan error, 1)
		go func() { stopped <- w.Run(ctx) }()
		copies := reader.PollFetches(ctx).Records()
		stop()
		require.NoError(t, <-stopped)
		require.Len(t, copies, 1)
		require.Equal(t, value, string(copies[0].Value))
	}
}
