package audit_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestStalledPartitionsDoNotHoldUpOthers(t *testing.T) {
	for _, replicas := range []bool{false, true} {
		kafkatest.Virtual(t, kafkatest.Config{Nodes: 2}, func(t *testing.T, c *kafkatest.Cluster) {
			healthy, silent := c.Topic(t, kafkatest.TopicConfig{}), c.Topic(t, kafkatest.TopicConfig{})
			c.Produce(t, healthy, 0, kafkatest.Values("v"))
			require.NoError(t, c.Fake().MoveTopicPartition(healthy, 0, 0))
			require.NoError(t, c.Fake().MoveTopicPartition(silent, 0, 1))
			defer c.Silence(1)()

			began := time.Now()
			var readEarly atomic.Bool
			results := audit.Run(t.Context(), c.Client(t), slices.Concat(whole("deleted"), whole(silent), whole(healthy)), audit.Options{
				Parallel: 1, Replicas: replicas,
				OnResponse: func(context.Context, int) {
					if time.Since(began) < audit.DefaultTimeout/2 {
						readEarly.Store(true)
					}
				},
			})
			require.True(t, readEarly.Load())
			require.Equal(t, audit.Inconclusive, results[0].Verdict)
			require.Equal(t, audit.Inconclusive, results[1].Verdict)
			require.Positive(t, results[2].Records)
		})
	}
}
