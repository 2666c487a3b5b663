package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// startTail returns once a read without an end has chosen its partitions.
func startTail(t *testing.T, c *kafkatest.Cluster, args string) *consumeRun {
	t.Helper()
	m := startConsume(t, append(strings.Fields(args), "-b", c.Addrs()[0], "-f", "%v ", "-X", "metadata.max.age.ms=100")...)
	m.waitForStderr(t, "reading at ")
	return m
}

// addPartition writes the values to a new partition. They are a day old, so a start by time would skip them.
func addPartition(t *testing.T, c *kafkatest.Cluster, topic string, partition int32, values ...string) {
	t.Helper()
	results, err := c.Admin().UpdatePartitions(t.Context(), int(partition)+1, topic)
	require.NoError(t, err)
	require.NoError(t, results.Error())
	c.WaitLeader(t, topic, partition, kafkatest.AnyLeader)
	batch := kafkatest.Values(values...)
	batch.Timestamp = time.Now().Add(-24 * time.Hour).UnixMilli()
	c.Produce(t, topic, partition, batch)
}

func TestTailReadsAnAddedPartitionFromItsLogStart(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	kafkatest.Each(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		for _, start := range []string{"--from start", "--from end", "--from -1", "--from 2", "--from @-1h", "--last 1"} {
			t.Run(start, func(t *testing.T) {
				t.Parallel()
				topic := c.Topic(t, kafkatest.TopicConfig{})
				m := startTail(t, c, topic+" -n 4 "+start)
				addPartition(t, c, topic, 1, "a", "b", "c")
				m.waitForRecords(t, 3)
				addPartition(t, c, topic, 2, "d", "e")
				require.Equal(t, cli.ExitOK, m.exitCode(t), &m.errs)
				require.Equal(t, "a b c d ", m.out.String())
				require.Contains(t, m.errs.String(), "added: "+topic+"/1 from its log start\n")
				require.Contains(t, m.errs.String(), "3 partitions: 4 records delivered")
			})
		}
	})
}

func TestTailFollowsOnlyWholeTopics(t *testing.T) {
	t.Parallel()
	c := kafkatest.Fake(t, kafkatest.Config{})
	part, whole := c.Topic(t, kafkatest.TopicConfig{}), c.Topic(t, kafkatest.TopicConfig{})
	m := startTail(t, c, part+"/0 "+whole)
	addPartition(t, c, part, 1, "unwanted")
	addPartition(t, c, whole, 1, "wanted")
	m.waitForRecords(t, 1)
	m.interrupt(t)
	require.Equal(t, "wanted ", m.out.String())
	require.NotContains(t, m.errs.String(), part+"/1")
}

func TestFailureDelaysOnlyItsOwnAddedPartitions(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]kfake.Fault{
		"of a topic":     {Keys: []kmsg.Key{kmsg.Metadata}, Err: kerr.LeaderNotAvailable},
		"of a partition": {Keys: []kmsg.Key{kmsg.ListOffsets}, Partitions: []int32{1}, Err: kerr.NotLeaderForPartition},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := kafkatest.Fake(t, kafkatest.Config{})
			failing, healthy := c.Topic(t, kafkatest.TopicConfig{}), c.Topic(t, kafkatest.TopicConfig{})
			m := startTail(t, c, failing+" "+healthy+" --from end -n 2")
			fault.Topic = failing
			fault.Count = -1
			handle := c.Fake().Fault(fault)
			_, err := c.Admin().UpdatePartitions(t.Context(), 2, failing)
			require.NoError(t, err)
			kafkatest.Wait(t, "the failure", func(context.Context) (string, bool) { return m.errs.String(), handle.Hits() >= 2 })

			addPartition(t, c, healthy, 1, "first")
			m.waitForRecords(t, 1)
			handle.Remove()
			c.Produce(t, failing, 1, kafkatest.Values("second"))
			require.Equal(t, cli.ExitOK, m.exitCode(t), &m.errs)
			require.Equal(t, "first second ", m.out.String())
		})
	}
}
