package recipes

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

func TestCacheLoadsAndThenFollows(t *testing.T) {
	t.Parallel()
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		prices := c.Topic(t, kafkatest.TopicConfig{Config: map[string]string{"cleanup.policy": "compact"}})
		set := func(key string, value []byte) kafkatest.Batch {
			return kafkatest.Batch{Records: []kafkatest.Record{{Key: []byte(key), Value: value}}}
		}
		c.Produce(t, prices, 0, set("tea", []byte("3")))
		c.Produce(t, prices, 0, set("milk", []byte("1")))
		open := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
		open.Produce(t, prices, 0, set("milk", []byte("9")))
		c.Produce(t, prices, 0, set("tea", nil))

		consumer, err := rcconsumer.New(append(c.Options(), kgo.ConsumeTopics(prices))...)
		require.NoError(t, err)
		defer consumer.Close()
		var cache Cache
		ctx, stop := context.WithCancel(t.Context())
		result := make(chan error, 1)
		go func() { result <- cache.Run(ctx, consumer) }()
		awaitMilk := func(want string) {
			kafkatest.Wait(t, "the price of milk", func(context.Context) (string, bool) {
				got, _ := cache.Get("milk")
				return got, got == want
			})
		}
		awaitMilk("1")
		require.False(t, cache.Ready(), "the tombstone waits behind an open transaction")

		open.Abort(t)
		kafkatest.Wait(t, "readiness", func(context.Context) (string, bool) { return fmt.Sprint(cache.Ready()), cache.Ready() })
		_, found := cache.Get("tea")
		require.False(t, found)
		c.Produce(t, prices, 0, set("milk", []byte("2")))
		awaitMilk("2")

		stop()
		require.ErrorIs(t, <-result, context.Canceled)
		require.False(t, cache.Ready())
	})
}
