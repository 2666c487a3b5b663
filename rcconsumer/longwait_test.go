package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
)

// If the fetch offset is above the LSO, as after an unclean election, the broker
// responds immediately. The retry delay must not grow with FetchMaxWait.
func TestLongFetchMaxWaitDoesNotDelayRetryAboveLSO(t *testing.T) {
	for name, partitions := range map[string]int32{"alone": 1, "with an idle partition": 2} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, partitions, func(t *testing.T, env *testEnv) {
				stable := int64(3)
				stub := env.stub(0, batchtest.Data(0, 4), batchtest.Data(5, 9))
				stub.handler = func(partitionFetch) *kmsg.FetchResponseTopicPartition {
					if stable < 10 {
						return emptyPartition(stable, 10)
					}
					return nil
				}
				if partitions > 1 {
					env.stub(1)
				}
				c := env.consumer(kgo.FetchMaxWait(time.Hour), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
					topic: {0: kgo.NewOffset().At(5), 1: kgo.NewOffset().At(0)},
				}))
				time.Sleep(10 * time.Minute)
				require.LessOrEqual(t, env.fetchesDuring(10*time.Second), 50)
				env.update(func() { stable = 10 })
				began := time.Now()
				require.Equal(t, offsetRange(5, 9), readOffsets(t, c, 5))
				require.LessOrEqual(t, time.Since(began), 2*time.Second)
			})
		})
	}
}
