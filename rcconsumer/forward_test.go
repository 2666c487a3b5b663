package rcconsumer_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestConsumerCanProduceAndSendRequests(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		c := env.consumer(kgo.ConsumeTopics(topic), kgo.DefaultProduceTopic(topic))
		require.NoError(t, c.ProduceSync(t.Context(), kgo.StringRecord("a")).FirstErr())
		failed := make(chan error, 1)
		c.Produce(t.Context(), kgo.StringRecord("b"), func(_ *kgo.Record, err error) { failed <- err })
		require.NoError(t, c.Flush(t.Context()))
		require.NoError(t, <-failed)
		require.Equal(t, []int64{0, 1}, readOffsets(t, c, 2))
		resp, err := c.Request(t.Context(), kmsg.NewPtrMetadataRequest())
		require.NoError(t, err)
		require.Len(t, resp.(*kmsg.MetadataResponse).Topics, 1)
	})
}

func TestPartitionLeader(t *testing.T) {
	withEnv(t, 2, 2, func(t *testing.T, env *testEnv) {
		c := env.consumer(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {1: kgo.NewOffset().AtStart()}}), kgo.DefaultProduceTopic(topic))
		env.produce(topic, 1, "a")
		read(t, c, 1)
		leader, epoch, err := c.PartitionLeader(topic, 1)
		require.NoError(t, err)
		require.Equal(t, int32(1), leader)
		require.NoError(t, env.MoveTopicPartition(topic, 1, 0))
		c.ForceMetadataRefresh()
		eventually(t, "the new leader", func() bool {
			newLeader, newer, err := c.PartitionLeader(topic, 1)
			return err == nil && newLeader == 0 && newer > epoch
		})
		leader, epoch, err = c.PartitionLeader(topic, 0)
		require.NoError(t, err)
		require.Equal(t, []int32{-1, -1}, []int32{leader, epoch}, "the leader of an unused partition is unknown")
		require.NoError(t, c.ProduceSync(t.Context(), kgo.StringRecord("b")).FirstErr())
		leader, _, err = c.PartitionLeader(topic, 0)
		require.NoError(t, err)
		require.Zero(t, leader, "producing makes the leader known")
	})
}
