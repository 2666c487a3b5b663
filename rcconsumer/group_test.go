package rcconsumer_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// inGroup returns the options to consume [topic] in the test group, followed by
// opts.
func inGroup(opts ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{kgo.ConsumerGroup("g"), kgo.ConsumeTopics(topic)}, opts...)
}

// committed returns the test group's committed offset, or -1 if there is none.
func (env *testEnv) committed(partition int32) int64 {
	if g := env.GroupInfo("g"); g != nil {
		if c, ok := g.Commits[topic][partition]; ok {
			return c.Offset
		}
	}
	return -1
}

func TestGroupCommitsThroughMarkers(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.beginTxn(topic, 0, "a", "b")(true)
		c := env.consumer(inGroup()...)
		require.Equal(t, []int64{0, 1}, readOffsets(t, c, 2))
		requireEmptyPoll(t, c, 10*time.Second)
		require.EqualValues(t, 3, position(c).Committed)
		require.EqualValues(t, 3, env.committed(0))
	})
}

// Each iteration of Records acts as a poll. A record becomes committable at the
// next iteration or poll.
func TestRecordsAutoCommitsPerRecord(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a", "b", "c", "d")
		c := env.consumer(inGroup(kgo.AutoCommitInterval(time.Second))...)
		for r, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			time.Sleep(2 * time.Second)
			require.Equal(t, r.Offset, max(env.committed(0), 0), "the current record must not be committed")
			if r.Offset == 2 {
				break
			}
		}
		time.Sleep(2 * time.Second)
		require.EqualValues(t, 2, env.committed(0), "breaking out of the loop must not commit the last record")
		require.Equal(t, []int64{3}, offsets(c.PollFetches(t.Context())))
		time.Sleep(2 * time.Second)
		require.EqualValues(t, 3, env.committed(0))
		c.Close()
		require.EqualValues(t, 3, env.committed(0))
	})
}

// With BlockRebalanceOnPoll, each record that Records yields blocks rebalances
// until the next AllowRebalance.
func TestRecordsBlocksRebalance(t *testing.T) {
	withEnv(t, 1, 2, func(t *testing.T, env *testEnv) {
		env.produce(topic, 0, "a", "b", "c")
		env.produce(topic, 1, "a", "b", "c")
		var revoked atomic.Int32
		c := env.consumer(inGroup(kgo.BlockRebalanceOnPoll(), rcconsumer.OnPartitionsRevoked(
			func(context.Context, *rcconsumer.Consumer, map[string][]int32) { revoked.Add(1) }))...)
		n := 0
		for _, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			if n++; n == 1 {
				env.consumer(inGroup()...) // triggers a rebalance
				time.Sleep(10 * time.Second)
				require.Zero(t, revoked.Load())
				c.AllowRebalance()
				eventually(t, "the rebalance", func() bool { return revoked.Load() > 0 })
				continue
			}
			before := revoked.Load()
			c.ForceRebalance()
			time.Sleep(10 * time.Second)
			require.Equal(t, before, revoked.Load(), "the second record must block the rebalance")
			break
		}
		c.AllowRebalance()
	})
}
