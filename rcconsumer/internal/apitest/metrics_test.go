package apitest

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestMetricsCountAnomaliesByKind(t *testing.T) {
	for _, test := range rctest.AnomalyCases() {
		t.Run(test.Name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				stub := env.Stub(0, test.Log...)
				stub.Aborted = test.Aborted
				stub.MaxBatches = test.MaxBatches
				c := env.Consumer(test.Option())
				want := c.Metrics().Anomalies
				require.Contains(t, want, test.Anomaly.Kind)
				want[test.Anomaly.Kind] = 1
				c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(0)))
				rctest.Read(t, c, len(test.Want))
				rctest.WaitForPosition(t, c, test.Next)
				c.PurgeTopicsFromConsuming(rctest.Topic)
				require.Equal(t, want, c.Metrics().Anomalies)
			})
		})
	}
}

func TestTotalsRaceWithPartitionRemoval(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b", "c")
		c := env.Consumer()
		delivered := func() int64 { return c.Metrics().Topics[rctest.Topic].DeliveredRecords }
		for round := range int64(20) {
			c.AddConsumePartitions(rctest.Partition0At(rctest.Exactly(0)))
			rctest.Read(t, c, 3)
			var wg sync.WaitGroup
			for range round % 3 {
				wg.Go(func() { assert.IsNonDecreasing(t, []int64{3 * round, delivered(), delivered()}) })
			}
			wg.Go(func() { c.PurgeTopicsFromConsuming(rctest.Topic) })
			wg.Wait()
			require.Equal(t, 3*(round+1), delivered())
		}
	})
}

func TestLastDeliveryIgnoresEmptyPolls(t *testing.T) {
	for name, pollOnce := range map[string]func(*testing.T, *rcconsumer.Consumer){
		"PollFetches": func(t *testing.T, c *rcconsumer.Consumer) { c.PollFetches(rctest.OneSecondContext(t)) },
		"Records": func(t *testing.T, c *rcconsumer.Consumer) {
			c.Records(rctest.OneSecondContext(t))(func(*kgo.Record, error) bool { return false })
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				c := env.Consumer(rctest.StartAt(0))
				pollOnce(t, c)
				require.Zero(t, c.Metrics().LastDelivery)
				env.Produce(rctest.Topic, 0, "a")
				pollOnce(t, c)
				returned := time.Now()
				pollOnce(t, c)
				require.WithinDuration(t, returned, c.Metrics().LastDelivery, time.Microsecond)
			})
		})
	}
}
