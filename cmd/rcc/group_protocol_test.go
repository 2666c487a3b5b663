package main

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestSuggestedStrategyJoinsTheGroup(t *testing.T) {
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic := c.Topic(t, kafkatest.TopicConfig{Partitions: 2})
		for _, balancer := range []kgo.GroupBalancer{kgo.RangeBalancer(), kgo.RoundRobinBalancer()} {
			group := topic + "-" + balancer.ProtocolName()
			c.Client(t, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.Balancers(balancer), kgo.HeartbeatInterval(100*time.Millisecond))
			kafkatest.Wait(t, "a stable group", func(ctx context.Context) (string, bool) {
				groups, _ := c.Admin().DescribeGroups(ctx, group)
				return groups[group].State, groups[group].State == "Stable"
			})
			args := []string{topic, "-g", group, "-b", c.Addrs()[0]}
			property := "partition.assignment.strategy=" + balancer.ProtocolName()

			rejected := startConsume(t, args...)
			require.Equal(t, cli.ExitError, rejected.exitCode(t))
			require.Regexp(t, "INCONSISTENT_GROUP_PROTOCOL.*\nrcc: .* -X "+property+"\n$", rejected.errs.String())
			require.NotContains(t, rejected.errs.String(), "kgo.")

			member := startConsume(t, append(args, "-X", property)...)
			member.waitForStderr(t, "rcc: assigned: "+topic)
			member.interrupt(t)
		}
	})
}
