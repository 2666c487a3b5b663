package grouptest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// awaitReady returns as soon as possible, so that a start that is still unknown would show.
func awaitReady(t *testing.T, c *rcconsumer.Consumer) {
	t.Helper()
	tick := time.NewTicker(100 * time.Microsecond)
	defer tick.Stop()
	for deadline := time.Now().Add(rctest.Timeout); !c.Health().Ready; <-tick.C {
		require.True(t, time.Now().Before(deadline), "not ready: %v", c.Health().Reasons)
	}
}

// awaitCoordinators waits until a group can get a new topic. Before that, a first assignment under KIP-848 is empty.
func awaitCoordinators(t *testing.T, cluster *kafkatest.Cluster, topic string) {
	c := consumerOf(t, cluster, kgo.ServerSideBalancer(), kgo.ConsumerGroup(kafkatest.Name(t)), kgo.ConsumeTopics(topic))
	defer c.Close()
	kafkatest.Wait(t, "an assignment", func(context.Context) (string, bool) { return "", len(c.Positions()) > 0 })
}

func TestRealRecordThatIsWrittenOnceReadyIsNotSkipped(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{"range", "KIP-848", "no group"} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, cluster *kafkatest.Cluster) {
				const partitions = 20
				topic := cluster.Topic(t, kafkatest.TopicConfig{Partitions: partitions})
				awaitCoordinators(t, cluster, topic)
				link := testnet.NewLink(cluster.Dial)
				link.SetShape(testnet.Shape{RoundTrip: 50 * time.Millisecond}) // the writes are faster than the lookup
				opts := []kgo.Opt{kgo.ConsumeTopics(topic), rctest.StartAtEnd, link.Option()}
				if balancer := rctest.BalancerOpts[protocol]; balancer != nil {
					opts = append(opts, balancer[0], kgo.ConsumerGroup(kafkatest.Name(t)))
				}
				c := consumerOf(t, cluster, opts...)
				awaitReady(t, c)
				for p := range int32(partitions) {
					cluster.Produce(t, topic, p, kafkatest.Values("new"))
				}
				require.Len(t, rctest.Read(t, c, partitions), partitions)
			})
		})
	}
}

func TestUnknownStartDelaysReadinessOnlyOnce(t *testing.T) {
	failLookups := func(env *rctest.Env) {
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Err: kerr.LeaderNotAvailable, Count: -1})
	}
	t.Run("for at most 5 s", func(t *testing.T) {
		rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
			failLookups(env)
			c := env.Consumer(kgo.ConsumeTopics(rctest.Topic), rctest.StartAtEnd)
			env.Sleep(4900 * time.Millisecond)
			require.Contains(t, rctest.Causes(c.Health()), rcconsumer.CauseStarting)
			env.Sleep(200 * time.Millisecond)
			require.True(t, c.Health().Ready)
		})
	})
	t.Run("not for a later partition", func(t *testing.T) {
		rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
			c := env.Consumer(rctest.StartAt(0))
			awaitReady(t, c)
			failLookups(env)
			c.AddConsumePartitions(map[string]map[int32]kgo.Offset{rctest.Topic: {1: kgo.NewOffset().AtEnd()}})
			env.Sleep(time.Second)
			require.True(t, c.Health().Ready)
		})
	})
}
