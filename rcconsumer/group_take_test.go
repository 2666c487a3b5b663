package rcconsumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// OnPartitionsRevoked may commit the records that a poll has collected. The
// callback must therefore wait until a slowly decoding poll has returned them.
func TestRevokeWaitsForActivePoll(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		var revoked time.Time
		c := env.consumer(inGroup(kgo.Balancers(kgo.RangeBalancer()), kgo.DisableAutoCommit(), kgo.WithDecompressor(slowCodec{}),
			rcconsumer.OnPartitionsRevoked(func(ctx context.Context, c *rcconsumer.Consumer, _ map[string][]int32) {
				revoked = time.Now()
				_ = c.CommitUncommittedOffsets(ctx)
			}))...)
		values := make([]string, 100) // enough to be worth compressing
		for i := range values {
			values[i] = "the same again and again"
		}
		for p := range int32(2) {
			env.produce(topic, p, values...)
			eventually(t, "the records", func() bool { return c.BufferedFetchRecords() == int64(p+1)*100 })
		}
		time.AfterFunc(3*time.Second, c.ForceRebalance) // while the second batch is decoded
		fs := c.PollFetches(t.Context())
		returned := time.Now()
		require.NotEmpty(t, fs.Records())
		eventually(t, "the rebalance", func() bool { return env.committed(0) >= 0 })
		require.False(t, revoked.Before(returned), "the callback ran %v before the poll returned", returned.Sub(revoked))
	})
}
