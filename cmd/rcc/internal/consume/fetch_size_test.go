package consume

import (
	"io"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// Any kgo.FetchMaxPartitionBytes among the default options would turn it off.
func TestDefaultOptionsAllowReadAhead(t *testing.T) {
	a := cli.NewApp(nil, io.Discard, io.Discard)
	require.NoError(t, a.LoadConfig())
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		ranges := []offsetRange{{topic: c.Topic(t, kafkatest.TopicConfig{}), until: 1}}
		consumer, err := rcconsumer.New(slices.Concat(a.ClientOptions("consume", c.Addrs()), c.Options(), readerOptions(readSpec{}, ranges, false))...)
		require.NoError(t, err)
		defer consumer.Close()
		require.Equal(t, rcconsumer.DefaultReadAheadConnections, consumer.OptValue(rcconsumer.ReadAheadConnections))
	})
}
