package systemtest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestRealDeletionDuringRetriesIsALossOfEachPartition(t *testing.T) {
	t.Parallel()
	const partitions = 8
	cluster := kafkatest.Real(t, kafkatest.Config{})
	topic := cluster.Topic(t, kafkatest.TopicConfig{Partitions: partitions})
	retry := map[string]map[int32]kgo.EpochOffset{topic: {}}
	for p := range int32(partitions) {
		cluster.Produce(t, topic, p, kafkatest.Values(rctest.Values(100)...))
		retry[topic][p] = kgo.EpochOffset{Epoch: -1}
	}
	c := rctest.NewConsumer(t, cluster, kgo.ConsumeTopics(topic), kgo.ConsumerGroup(topic), rctest.ManualCommit)
	rctest.CollectRecords(t, c, partitions*100)
	c.SetOffsets(retry)
	rctest.CollectRecords(t, c, partitions*100)
	for p := range int32(partitions) {
		cluster.DeleteRecords(t, topic, p, 50)
	}
	kafkatest.Wait(t, "the new log start", func(context.Context) (string, bool) {
		pos, _ := c.Position(topic, 0)
		return fmt.Sprint(pos), pos.LogStartOffset == 50
	})
	for range 2 {
		c.SetOffsets(retry)
		rctest.CollectRecords(t, c, partitions*50)
	}
	require.EqualValues(t, partitions, c.Metrics().LossEvents[rcconsumer.LossDeleted])
}

func TestRealReturnOfAFinishedTopicIsNoLoss(t *testing.T) {
	kafkatest.SkipIfSampling(t, "waits for the coordinator to resolve a pattern three times")
	t.Parallel()
	cluster := kafkatest.Real(t, kafkatest.Config{})
	for protocol, opts := range protocols(cluster) {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			topic := kafkatest.Name(t)
			createTopic(t, cluster, topic, 3)
			c := rctest.NewConsumer(t, cluster, append([]kgo.Opt{
				kgo.ConsumerGroup(topic), kgo.ConsumeRegex(), kgo.ConsumeTopics("^" + topic + "$"),
				kgo.MetadataMinAge(time.Second), kgo.MetadataMaxAge(time.Second), kgo.ConsiderMissingTopicDeletedAfter(time.Second),
			}, opts...)...)
			cluster.Produce(t, topic, 0, kafkatest.Values("a", "b", "c"))
			rctest.CollectRecords(t, c, 3)

			deleteTopic(t, cluster, topic)
			kafkatest.Wait(t, "the revocation", func(context.Context) (string, bool) { return fmt.Sprint(c.Positions()), len(c.Positions()) == 0 })
			createTopic(t, cluster, topic, 3)
			cluster.Produce(t, topic, 0, kafkatest.Values("d"))
			require.Equal(t, "d", string(rctest.CollectRecords(t, c, 1)[0].Value))
			for cause, n := range c.Metrics().LossEvents {
				require.Zero(t, n, cause)
			}
		})
	}
}
