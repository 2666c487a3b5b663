package offsettest

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
)

// The consumer is patient with slow brokers. That must not hide a leader that then hangs.
func TestLeaderThatHangsIsLeftAfterEarlierDelays(t *testing.T) {
	t.Parallel()
	const election = 2 * time.Second
	pause := func(d time.Duration) func(*kafkatest.Cluster, *testnet.Link) {
		return func(_ *kafkatest.Cluster, link *testnet.Link) {
			until := time.Now().Add(d)
			link.SetDelay(func(testnet.Request) time.Duration { return max(0, time.Until(until)) })
			time.Sleep(d + time.Second)
		}
	}
	for name, test := range map[string]struct {
		before func(*kafkatest.Cluster, *testnet.Link)
		within time.Duration
	}{
		"none":    {pause(0), election + 2*time.Second},
		"a pause": {pause(8 * time.Second), election + 2*time.Second},
		"an outage": {func(c *kafkatest.Cluster, _ *testnet.Link) {
			ends := []func(){c.Silence(0), c.Silence(1), c.Silence(2)}
			time.Sleep(25 * time.Second)
			for _, end := range ends {
				end()
			}
			time.Sleep(6 * time.Second)
		}, election + 2*time.Second},
		"a slow leader": {func(c *kafkatest.Cluster, link *testnet.Link) {
			link.SetDelay(func(r testnet.Request) time.Duration {
				if r.Address == c.Addrs()[0] {
					return 7 * time.Second
				}
				return 0
			})
			time.Sleep(time.Minute)
		}, 11 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
				topic := c.Topic(t, kafkatest.TopicConfig{Partitions: 1})
				require.NoError(t, c.Fake().MoveTopicPartition(topic, 0, 0))
				link := testnet.NewLink(c.Dial)
				consumer, err := rcconsumer.New(append(c.Options(), link.Option(), kgo.ConsumeTopics(topic), kgo.FetchMaxWait(time.Second/2))...)
				require.NoError(t, err)
				defer consumer.Close()
				time.Sleep(20 * time.Second)
				test.before(c, link)

				ctx, cancel := context.WithTimeout(t.Context(), test.within)
				defer cancel()
				defer c.Silence(0)()
				time.Sleep(election)
				require.NoError(t, c.Fake().MoveTopicPartition(topic, 0, 1))
				c.Produce(t, topic, 0, kafkatest.Values("a"))
				require.Equal(t, 1, consumer.PollFetches(ctx).NumRecords())
			})
		})
	}
}

// startWithHangingRequests starts a member whose first requests with a key get no response.
func startWithHangingRequests(t *testing.T, c *kafkatest.Cluster, key kmsg.Key, count int32) (*rcconsumer.Consumer, *testnet.Link) {
	topic := c.Topic(t, kafkatest.TopicConfig{Partitions: 1})
	link := testnet.NewLink(c.Dial)
	var sent atomic.Int32
	link.SetDelay(func(r testnet.Request) time.Duration {
		if r.Key() == key && sent.Add(1) <= count {
			return time.Hour
		}
		return 0
	})
	consumer, err := rcconsumer.New(append(c.Options(), link.Option(), kgo.ConsumeTopics(topic), kgo.ConsumerGroup("g"))...)
	require.NoError(t, err)
	t.Cleanup(consumer.Close)
	return consumer, link
}

func TestMemberIsNotReadyWhileKgoWaitsForMetadata(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
		consumer, _ := startWithHangingRequests(t, c, kmsg.Metadata, 2) // the consumer repeats its own after a second
		time.Sleep(8 * time.Second)
		health := consumer.Health()
		require.False(t, health.Ready)
		require.Contains(t, strings.Join(health.Reasons, "\n"), "has not joined")
		time.Sleep(time.Minute)
		require.True(t, consumer.Health().Ready)
	})
}

func TestKgoRetriesItsFirstCoordinatorLookupUndisturbed(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, c *kafkatest.Cluster) {
		consumer, link := startWithHangingRequests(t, c, kmsg.FindCoordinator, 2)
		time.Sleep(5 * time.Second)
		before := link.Traffic()
		time.Sleep(10 * time.Second)
		require.Equal(t, 2, link.Traffic().Requests[kmsg.FindCoordinator])
		require.Equal(t, before.Requests[kmsg.Metadata], link.Traffic().Requests[kmsg.Metadata])
		time.Sleep(time.Minute)
		require.True(t, consumer.Health().Ready)
	})
}
