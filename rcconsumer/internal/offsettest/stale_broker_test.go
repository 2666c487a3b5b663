package offsettest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// slowBesideStale delays the Metadata responses of a broker, while the other does not know the topic.
func slowBesideStale(c *kafkatest.Cluster, link *testnet.Link, slow int32, topic string) (end func()) {
	address := c.Addrs()[slow]
	link.SetDelay(func(r testnet.Request) time.Duration {
		if r.Key() == kmsg.Metadata && r.Address == address {
			return 9 * time.Second
		}
		return 0
	})
	stale := c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Nodes: []int32{1 - slow}, Topic: topic, Err: kerr.UnknownTopicOrPartition, Count: -1})
	return func() {
		stale.Remove()
		link.SetDelay(nil)
	}
}

func TestStaleBrokerDoesNotEndASession(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 2}, func(t *testing.T, c *kafkatest.Cluster) {
		e := rctest.NewETL(t, c, kgo.MaxVersions(kversion.V3_9_0()))
		node := c.Fake().CoordinatorFor(e.Group)
		require.NoError(t, c.Fake().MoveTopicPartition(e.In, 0, node))
		e.Copy("abc")
		end := slowBesideStale(c, e.Link, node, e.In)
		e.Fail(kmsg.TxnOffsetCommit, kerr.UnknownTopicOrPartition, 1) // in case a Fetch has just confirmed the topic ID
		e.RequireEnd(kgo.TryCommit, false, nil)
		end()
		e.Copy("abc")
		e.RequireCommit()
		e.RequireOutput("abc")
	})
}

func TestStaleBrokerDoesNotMakeACommitObsolete(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{Nodes: 2}, func(t *testing.T, c *kafkatest.Cluster) {
		topic, link := c.Topic(t, kafkatest.TopicConfig{}), testnet.NewLink(c.Dial)
		c.Produce(t, topic, 0, kafkatest.Values("a"))
		consumer, err := rcconsumer.New(append(c.Options(), link.Option(), kgo.MaxVersions(kversion.V3_9_0()),
			kgo.ConsumerGroup("g"), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())...)
		require.NoError(t, err)
		defer consumer.Close()
		records := rctest.Read(t, consumer, 1)
		time.Sleep(time.Second) // the topic ID needs a new confirmation
		defer slowBesideStale(c, link, c.Fake().CoordinatorFor("g"), topic)()
		require.ErrorIs(t, consumer.CommitRecords(t.Context(), records...), kerr.CoordinatorNotAvailable)
	})
}
