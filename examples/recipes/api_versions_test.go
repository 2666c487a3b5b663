package recipes

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
)

func TestOlderAPIVersionsReachesABrokerThatDropsNewOnes(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.Produce(t, topic, 0, batchOf("ab"))
		f.Fake().ControlKey(kmsg.ApiVersions.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			f.Fake().KeepControl()
			if req.GetVersion() <= 2 {
				return nil, nil, false
			}
			return nil, errors.New("drop the connection"), true
		})
		require.Error(t, f.Client(t).Ping(t.Context()), "without the option")

		c, err := rcconsumer.New(append(f.Options(), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), olderAPIVersions())...)
		require.NoError(t, err)
		defer c.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		fetches := c.PollFetches(ctx)
		require.NoError(t, fetches.Err())
		require.Equal(t, 2, fetches.NumRecords())
	})
}
