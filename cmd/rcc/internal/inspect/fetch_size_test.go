package inspect

import (
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestOnlyLongReadsFollowTheLink(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{Latency: 10 * time.Millisecond}, func(t *testing.T, c *kafkatest.Cluster) {
		const batches, base = 24, 4 << 20
		tg := &target{app: cli.NewApp(nil, io.Discard, io.Discard), topic: c.Topic(t, kafkatest.TopicConfig{})}
		for range batches {
			c.Produce(t, tg.topic, 0, kafkatest.Batch{Records: []kafkatest.Record{{Value: make([]byte, 400_000)}}})
		}
		var largest int32
		c.Fake().ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			largest = max(largest, req.(*kmsg.FetchRequest).Topics[0].Partitions[0].PartitionMaxBytes)
			return nil, nil, false
		})
		require.Contains(t, scanResult(t, c, tg, func() {}), "24 plain")
		require.EqualValues(t, base, largest, "a scan that may end at any batch")

		r, _ := countTopic(t, c, tg)
		require.EqualValues(t, batches, r.Partitions[0].Plain)
		require.Greater(t, largest, int32(base), "count")
	})
}
