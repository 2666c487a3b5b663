package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// commitAsSink has the metadata that TestRealTagAndEpochAreStable in rcpostgres pins.
func (g *newGroup) commitAsSink(topic string) {
	var commits kadm.Offsets
	commits.Add(kadm.Offset{Topic: topic, Partition: 1, At: 1, LeaderEpoch: -1, Metadata: "rcpostgres;kgo-1234"})
	require.EventuallyWithT(g.t, func(t *assert.CollectT) {
		require.NoError(t, g.cluster.Admin().CommitAllOffsets(g.t.Context(), g.name, commits))
	}, 20*time.Second, 50*time.Millisecond)
}

func (g *newGroup) fetchCommits() kadm.OffsetResponses {
	commits, err := g.cluster.Admin().FetchOffsets(g.t.Context(), g.name)
	require.NoError(g.t, err)
	return commits
}

// refusedAsSinks returns a group that a sink has committed, once rcc has refused it.
func refusedAsSinks(t *testing.T, c *kafkatest.Cluster) *newGroup {
	g := &newGroup{t: t, cluster: c, name: c.Topic(t, kafkatest.TopicConfig{Partitions: 2}), protocol: groupProtocols["cooperative"]}
	g.produce("a", "b")
	g.commitAsSink(g.name)
	before := g.fetchCommits()

	m := g.start("-e stable")
	require.Equal(t, cli.ExitError, m.exitCode(t))
	require.Contains(t, m.errs.String(), "belongs to a PostgreSQL sink of topic "+g.name)
	require.Empty(t, m.out.String())
	require.Equal(t, before, g.fetchCommits())
	return g
}

func TestSinksGroupIsRefusedOnlyIfACommitWouldStopIt(t *testing.T) {
	t.Parallel()
	c := kafkatest.Fake(t, fastHeartbeats())
	g := refusedAsSinks(t, c)
	require.Equal(t, []string{"a", "b", "b"}, g.read("-e stable -X enable.auto.commit=false"))

	shared := &newGroup{t: t, cluster: c, name: c.Topic(t, kafkatest.TopicConfig{Partitions: 2}), protocol: g.protocol}
	shared.produce("c")
	shared.commitAsSink(g.name)
	require.Equal(t, []string{"c", "c"}, shared.read("-e stable"), "the sink has another topic")
}

func TestRealHintFreesTheGroupOfAFormerSink(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Tools: true})
	g := refusedAsSinks(t, c)
	out, err := c.Local().Tool(t.Context(), "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
		"--bootstrap-server", c.Addrs()[0], "--group", g.name, "--topic", g.name+":1", "--reset-offsets", "--to-current", "--execute")
	require.NoError(t, err, out)
	require.Equal(t, []string{"a", "b", "b"}, g.read("-e stable"))
}
