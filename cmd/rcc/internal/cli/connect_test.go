package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestDialSkipsUnresponsiveSeed(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		frozen, err := c.Listen()
		require.NoError(t, err)
		defer frozen.Close()
		a, seeds := NewApp(nil, nil, nil), append([]string{frozen.Addr().String()}, c.Addrs()...)
		client, err := a.Dial(t.Context(), seeds, append(c.Options(), a.ClientOptions("test", seeds)...))
		require.NoError(t, err)
		client.Close()
	})
}
