package consume

import (
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// Any kgo.FetchMaxPartitionBytes among the default options would turn growth off.
func TestDefaultOptionsLetFetchesGrow(t *testing.T) {
	a := cli.NewApp(nil, io.Discard, io.Discard)
	require.NoError(t, a.LoadConfig())
	kafkatest.Virtual(t, kafkatest.Config{Latency: 10 * time.Millisecond}, func(t *testing.T, c *kafkatest.Cluster) {
		const batches = 10
		topic := c.Topic(t, kafkatest.TopicConfig{})
		for range batches {
			c.Produce(t, topic, 0, kafkatest.Batch{Records: []kafkatest.Record{{Value: make([]byte, 500_000)}}})
		}
		var largest atomic.Int32
		c.Fake().ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			for _, asked := range req.(*kmsg.FetchRequest).Topics {
				largest.Store(max(largest.Load(), asked.Partitions[0].PartitionMaxBytes))
			}
			return nil, nil, false
		})
		ranges := []offsetRange{{topic: topic, until: batches}}
		consumer, err := rcconsumer.New(slices.Concat(a.ClientOptions("consume", c.Addrs()), c.Options(), readerOptions(readSpec{}, ranges, false))...)
		require.NoError(t, err)
		defer consumer.Close()
		for n := 0; n < batches; {
			fetches := consumer.PollFetches(t.Context())
			require.NoError(t, fetches.Err())
			n += fetches.NumRecords()
		}
		require.Greater(t, largest.Load(), int32(1<<20))
	})
}
