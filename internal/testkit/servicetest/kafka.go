// Package servicetest runs services, and their PostgreSQL servers, as processes that a test can kill.
package servicetest

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// Await waits for a condition, for up to a minute.
func Await(t testing.TB, description string, condition func() bool) {
	t.Helper()
	kafkatest.Wait(t, description, func(context.Context) (string, bool) { return "", condition() })
}

// EachCluster runs a test on kfake and on real Kafka, with topics of one partition. The examples have
// fixed names, so the test gets its own broker.
func EachCluster(t *testing.T, topics []string, test func(*testing.T, *kafkatest.Cluster)) {
	ownBroker := map[string]string{"broker.rack": kafkatest.Name(t)} // tests share brokers that have equal settings
	kafkatest.Each(t, kafkatest.Config{Settings: ownBroker}, func(t *testing.T, c *kafkatest.Cluster) {
		for _, topic := range topics {
			_, err := c.Admin().CreateTopic(t.Context(), 1, 1, nil, topic)
			require.NoError(t, err)
			c.WaitLeader(t, topic, 0, kafkatest.AnyLeader)
		}
		test(t, c)
	})
}

// AwaitNoLag waits until a group has committed the end of each partition that has had records.
func AwaitNoLag(t testing.TB, c *kafkatest.Cluster, group, topic string) {
	t.Helper()
	kafkatest.Wait(t, "a lag of 0", func(ctx context.Context) (string, bool) {
		ends, err := c.Admin().ListEndOffsets(ctx, topic)
		if err != nil || ends.Error() != nil {
			return fmt.Sprint(err, ends.Error()), false
		}
		commits, err := c.Admin().FetchOffsets(ctx, group)
		for p, end := range ends[topic] {
			if at := commits[topic][p].At; at != end.Offset {
				return fmt.Sprintf("partition %d is at %d of %d (%v)", p, at, end.Offset, err), false
			}
		}
		return "", true
	})
}

// Values reads the committed values of a topic of one partition, with kgo.
func Values(t testing.TB, c *kafkatest.Cluster, topic string) (values []string) {
	end := c.WaitEndOffsets(t, topic, 1)[0]
	client := c.Client(t, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
	defer client.Close()
	for next := int64(0); next < end; {
		fetches := client.PollFetches(t.Context())
		require.NoError(t, fetches.Err())
		for r := range fetches.RecordsAll() {
			next = r.Offset + 1
			if !r.Attrs.IsControl() {
				values = append(values, string(r.Value))
			}
		}
	}
	return values
}
