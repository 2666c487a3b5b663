package kgocompare

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
)

const (
	slowFrom = time.Minute // after the member has joined
	slowFor  = 10 * time.Minute
)

// slowCluster is a cluster in which the coordinator, which also leads the partition, becomes slow.
type slowCluster struct {
	Brokers int
	All     bool // the other brokers are as slow
	Delay   time.Duration
	Varies  bool // each delay is drawn between 0 and Delay
	Missing bool // a second topic does not exist, so both clients keep requesting metadata
}

// link returns a link on which a slow broker handles the requests of a connection one at a time, as Kafka does.
func (s slowCluster) link(c *kafkatest.Cluster, coordinator string) *testnet.Link {
	from := time.Now().Add(slowFrom)
	return testnet.NewLink(func(ctx context.Context, network, address string) (net.Conn, error) {
		connection, random := testnet.NewLink(c.Dial), rand.New(rand.NewPCG(1, 0))
		var busyUntil time.Time
		connection.SetDelay(func(testnet.Request) time.Duration {
			if time.Now().Before(from) || !s.All && address != coordinator {
				return 0
			}
			delay := s.Delay
			if s.Varies {
				delay = time.Duration(random.Int64N(int64(delay)))
			}
			wait := max(0, time.Until(busyUntil)) + delay
			busyUntil = time.Now().Add(wait)
			return wait
		})
		return connection.Dial(ctx, network, address)
	})
}

// run polls as a group member, and returns how often it lost its partitions.
func (s slowCluster) run(t *testing.T, useKgo bool) (losses int32, traffic testnet.Traffic) {
	kafkatest.Virtual(t, kafkatest.Config{Nodes: s.Brokers}, func(t *testing.T, c *kafkatest.Cluster) {
		const group = "slow"
		topics := []string{c.Topic(t, kafkatest.TopicConfig{Partitions: 1})}
		coordinator := c.Fake().CoordinatorFor(group)
		require.NoError(t, c.Fake().MoveTopicPartition(topics[0], 0, coordinator))
		c.Produce(t, topics[0], 0, kafkatest.Values("a"))
		if s.Missing {
			topics = append(topics, "missing")
		}
		link := s.link(c, c.Addrs()[coordinator])
		opts := append(c.Options(), link.Option(), kgo.ConsumeTopics(topics...), kgo.ConsumerGroup(group))
		var lost atomic.Int32
		var poll func(context.Context) kgo.Fetches
		if useKgo {
			onLost := kgo.OnPartitionsLost(func(context.Context, *kgo.Client, map[string][]int32) { lost.Add(1) })
			poll = c.Client(t, append(opts, onLost)...).PollFetches
		} else {
			onLost := rcconsumer.OnPartitionsLost(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { lost.Add(1) })
			consumer, err := rcconsumer.New(append(opts, onLost)...)
			require.NoError(t, err)
			defer consumer.Close()
			poll = consumer.PollFetches
		}
		ctx, cancel := context.WithTimeout(t.Context(), slowFrom+slowFor)
		defer cancel()
		records := 0
		for ctx.Err() == nil {
			records += poll(ctx).NumRecords()
		}
		require.Positive(t, records)
		losses = lost.Load()
		traffic = link.Traffic()
	})
	return losses, traffic
}

// slowClusters returns each combination of conditions.
func slowClusters() (all []slowCluster) {
	for _, s := range []slowCluster{{Brokers: 1}, {Brokers: 3}, {Brokers: 3, All: true}} {
		for _, s.Delay = range []time.Duration{2 * time.Second, 4 * time.Second, 6 * time.Second} {
			for _, s.Varies = range []bool{false, true} {
				for _, s.Missing = range []bool{false, true} {
					// Five requests can then be queued before a heartbeat, which is about the session timeout.
					if saturated := s.Missing && !s.Varies && s.Delay > 4*time.Second; !saturated {
						all = append(all, s)
					}
				}
			}
		}
	}
	return all
}

func TestMemberKeepsItsSessionOnSlowBrokers(t *testing.T) {
	for _, s := range slowClusters() {
		t.Run(fmt.Sprintf("%+v", s), func(t *testing.T) {
			kafkatest.SlowCase(t, 10)
			t.Parallel()
			losses, ours := s.run(t, false)
			assert.Zero(t, losses)
			if !kgotest.IsTested() {
				return
			}
			kgoLosses, kgos := s.run(t, true)
			assert.Zero(t, kgoLosses)
			// The consumer needs metadata beside the kgo client that is its group member, and verifies
			// topic IDs while Fetch responses are rare.
			limit := 3*kgos.Requests[kmsg.Metadata] + int(slowFor/(10*time.Second))
			assert.LessOrEqual(t, ours.Requests[kmsg.Metadata], limit, "Metadata requests")
		})
	}
}
