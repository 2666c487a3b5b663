package rcconsumer_test

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

func TestMetricsCountAnomaliesByKind(t *testing.T) {
	for _, test := range anomalyCases() {
		t.Run(test.name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				stub := env.stub(0, test.log...)
				stub.aborted, stub.maxBatches = test.aborted, test.maxBatches
				c := env.consumer()
				want := c.Metrics().Anomalies
				require.Contains(t, want, test.anomaly.Kind)
				want[test.anomaly.Kind] = 1
				c.AddConsumePartitions(partition0At(exactly(0)))
				read(t, c, len(test.want))
				waitForPosition(t, c, test.next)
				c.PurgeTopicsFromConsuming(topic)
				require.Equal(t, want, c.Metrics().Anomalies)
			})
		})
	}
}

func TestTotalsRaceWithPartitionRemoval(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a", "b", "c")
		c := env.consumer()
		delivered := func() int64 { return c.Metrics().Topics[topic].DeliveredRecords }
		for round := range int64(20) {
			c.AddConsumePartitions(partition0At(exactly(0)))
			read(t, c, 3)
			var wg sync.WaitGroup
			for range round % 3 {
				wg.Go(func() { assert.IsNonDecreasing(t, []int64{3 * round, delivered(), delivered()}) })
			}
			wg.Go(func() { c.PurgeTopicsFromConsuming(topic) })
			wg.Wait()
			require.Equal(t, 3*(round+1), delivered())
		}
	})
}

func TestLastDeliveryIgnoresEmptyPolls(t *testing.T) {
	for name, pollOnce := range map[string]func(*testing.T, *rcconsumer.Consumer){
		"PollFetches": func(t *testing.T, c *rcconsumer.Consumer) { c.PollFetches(oneSecondContext(t)) },
		"Records": func(t *testing.T, c *rcconsumer.Consumer) {
			c.Records(oneSecondContext(t))(func(*kgo.Record, error) bool { return false })
		},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				c := env.consumer(startAt(0))
				pollOnce(t, c)
				require.Zero(t, c.Metrics().LastDelivery)
				env.produce(topic, 0, "a")
				pollOnce(t, c)
				returned := time.Now()
				pollOnce(t, c)
				require.WithinDuration(t, returned, c.Metrics().LastDelivery, time.Microsecond)
			})
		})
	}
}
