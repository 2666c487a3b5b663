package audit_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func withOneRecord(t *testing.T, test func(t *testing.T, c *kafkatest.Cluster, topic string)) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic := c.Topic(t, kafkatest.TopicConfig{})
		c.Produce(t, topic, 0, kafkatest.Values("a"))
		test(t, c, topic)
	})
}

func TestWaitForAQuotaIsNoStall(t *testing.T) {
	withOneRecord(t, func(t *testing.T, c *kafkatest.Cluster, topic string) {
		c.ThrottleFetches(10, 10*time.Second) // longer than the timeout
		options := audit.Options{OnStall: func(_ audit.Window, err error) { t.Errorf("stall: %v", err) }}
		result := audit.Run(t.Context(), c.Client(t), whole(topic), options)[0]
		require.Equal(t, audit.Pass, result.Verdict, result.Undecided)
	})
}

func TestQuotaThatAllowsNothingIsInconclusive(t *testing.T) {
	withOneRecord(t, func(t *testing.T, c *kafkatest.Cluster, topic string) {
		c.ThrottleFetches(1000, 10*time.Second)
		result := audit.Run(t.Context(), c.Client(t), whole(topic), audit.Options{})[0]
		require.Equal(t, audit.Inconclusive, result.Verdict)
		require.Contains(t, result.Undecided[0], "consumer_byte_rate")
	})
}

// ListOffsets v1 has no isolation level, so its offset is not the LSO.
func TestListOffsetsWithoutIsolationIsInconclusive(t *testing.T) {
	withOneRecord(t, func(t *testing.T, c *kafkatest.Cluster, topic string) {
		versions := kversion.Stable()
		versions.SetMaxKeyVersion(kmsg.ListOffsets.Int16(), 1)
		result := audit.Run(t.Context(), c.Client(t, kgo.MaxVersions(versions)), whole(topic), audit.Options{})[0]
		require.Equal(t, audit.Inconclusive, result.Verdict)
		require.Contains(t, result.Undecided[0], "too old")
	})
}

func TestNoLeaderEpochIsSentToKafka23(t *testing.T) {
	withOneRecord(t, func(t *testing.T, c *kafkatest.Cluster, topic string) {
		withEpoch := c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Count: -1, Observe: true, When: func(req kmsg.Request) bool {
			return req.(*kmsg.FetchRequest).Topics[0].Partitions[0].CurrentLeaderEpoch >= 0
		}})
		result := audit.Run(t.Context(), c.Client(t, kgo.MaxVersions(kversion.V2_3_0())), whole(topic), audit.Options{})[0]
		require.Equal(t, audit.Pass, result.Verdict, result.Undecided)
		require.Zero(t, withEpoch.Hits())
	})
}
