package consume

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/txns"
)

func TestBlockedPartitionIsReportedOnlyAfterAChange(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic, producer := c.Topic(t, kafkatest.TopicConfig{}), c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "app"})
		var stderr strings.Builder
		b := newBlockedReporter(cli.NewApp(nil, io.Discard, &stderr), c.Client(t), readSpec{})
		report := func() string {
			stderr.Reset()
			b.report(t.Context(), []txns.TopicPartition{{Topic: topic}})
			return stderr.String()
		}
		producer.Produce(t, topic, 0, kafkatest.Values("a"))
		require.Contains(t, report(), `"app"`)
		require.Empty(t, report())

		producer.Commit(t)
		producer.Produce(t, topic, 0, kafkatest.Values("b"))
		require.Contains(t, report(), `"app"`, "another LSO")

		c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeProducers}, Err: kerr.TopicAuthorizationFailed, Count: -1})
		require.NotEmpty(t, report(), "another verdict")
		require.Empty(t, report())
	})
}
