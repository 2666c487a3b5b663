package grouptest

import (
	"context"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/txns"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// kfake does not flag these topics as internal, just as an assignment of KIP-848 does not.
func TestPatternHidesEachInternalTopic(t *testing.T) {
	rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		for _, internal := range []string{"__share_group_state", "__mirror_state"} {
			require.NoError(t, env.CreateTopic(internal, 1, nil))
			env.Produce(internal, 0, "internal")
		}
		c := env.JoinedConsumer(kgo.ServerSideBalancer(), kgo.ConsumeRegex(), kgo.ConsumeTopics(".*"))
		require.Equal(t, []string{rctest.Topic}, slices.Collect(maps.Keys(c.Positions())))
	})
}

func TestRealPatternReadsNoInternalTopic(t *testing.T) {
	t.Parallel()
	cluster := kafkatest.Real(t, kafkatest.Config{})
	topic := cluster.Topic(t, kafkatest.TopicConfig{})
	producer := cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: kafkatest.Name(t)})
	producer.Produce(t, topic, 0, kafkatest.Values("a"))
	producer.Commit(t)

	for _, protocol := range []string{"range", "KIP-848"} {
		t.Run(protocol, func(t *testing.T) {
			var mu sync.Mutex
			seen := make(map[string]bool) // by the callbacks
			note := func(topics []string) {
				mu.Lock()
				defer mu.Unlock()
				for _, topic := range topics {
					seen[topic] = true
				}
			}
			onChange := func(_ context.Context, _ *rcconsumer.Consumer, changed map[string][]int32) {
				note(slices.Collect(maps.Keys(changed)))
			}
			group := kafkatest.Name(t)
			c := consumerOf(t, cluster, rctest.BalancerOpts[protocol][0], kgo.ConsumerGroup(group), kgo.ConsumeRegex(),
				kgo.ConsumeTopics("^"+topic+"$", "transaction_state"), rcconsumer.OnPartitionsAssigned(onChange), rcconsumer.OnPartitionsRevoked(onChange),
				rctest.AdjustOffsets(func(starts map[string]map[int32]kgo.Offset) { note(slices.Collect(maps.Keys(starts))) }))
			require.Equal(t, topic, rctest.Read(t, c, 1)[0].Topic)
			if protocol == "KIP-848" {
				kafkatest.Wait(t, "the broker to assign its own topic", func(context.Context) (string, bool) {
					return "", slices.Contains(c.Kgo().GetConsumeTopics(), txns.StateTopic)
				})
			}

			// A second member takes some of the partitions, so the first must have been assigned all of them.
			other := consumerOf(t, cluster, rctest.BalancerOpts[protocol][0], kgo.ConsumerGroup(group), kgo.ConsumeRegex(),
				kgo.ConsumeTopics("^"+topic+"$", "transaction_state"))
			awaitReady(t, other)
			other.Close()
			require.Equal(t, []string{topic}, c.GetConsumeTopics())
			require.NotContains(t, c.Positions(), txns.StateTopic)
			c.Close()
			require.Equal(t, map[string]bool{topic: true}, seen)
		})
		t.Run(protocol+", named in full", func(t *testing.T) {
			c := consumerOf(t, cluster, rctest.BalancerOpts[protocol][0], kgo.ConsumerGroup(kafkatest.Name(t)), kgo.ConsumeTopics(txns.StateTopic))
			require.Equal(t, txns.StateTopic, c.PollRecords(t.Context(), 1).Records()[0].Topic)
		})
	}
}
