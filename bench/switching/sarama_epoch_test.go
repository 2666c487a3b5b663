//go:build confluent

package switching

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// Sarama commits the leader epoch that it has found in the group, whatever the epoch of its records.
func TestMixedGroupRepeatsRecordsAfterSaramaAndALeaderChange(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 2})
	tp := &topic{cluster: c, name: c.Topic(t, kafkatest.TopicConfig{Replication: 1}), group: kafkatest.Name(t)}
	consumeOne := func(run client) {
		offset := c.Produce(t, tp.name, 0, kafkatest.Values("a"))
		defer tp.join(t, run).stop()
		kafkatest.Wait(t, "the commit", func(ctx context.Context) (string, bool) {
			commits, _ := c.Admin().FetchOffsets(ctx, tp.group)
			return fmt.Sprint(commits), commits[tp.name][0].At == offset+1
		})
	}
	consumeOne(ourClient(kgo.AutoCommitMarks()))
	brokers, err := c.Admin().ListBrokers(t.Context())
	require.NoError(t, err)
	other := brokers[0].NodeID
	if other == c.Partition(t, tp.name, 0).Leader {
		other = brokers[1].NodeID
	}
	c.Reassign(t, tp.name, 0, []int32{other})
	consumeOne(saramaClient(sarama.NewConfig()))

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	firstOffset := func(poll func(context.Context) kgo.Fetches) int64 {
		for ctx.Err() == nil {
			if records := poll(ctx).Records(); len(records) > 0 {
				return records[0].Offset
			}
		}
		return -1
	}
	opts := append(c.Options(), kgo.ConsumerGroup(tp.group), kgo.ConsumeTopics(tp.name), kgo.DisableAutoCommit())
	control := c.Client(t, opts...)
	require.EqualValues(t, 1, firstOffset(control.PollFetches))
	control.Close()

	ours, err := rcconsumer.New(opts...)
	require.NoError(t, err)
	defer ours.Close()
	require.EqualValues(t, 1, firstOffset(ours.PollFetches))
	require.EqualValues(t, 1, ours.Metrics().LossEvents[rcconsumer.LossTruncated])
}
