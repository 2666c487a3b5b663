package rcconsumer_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
)

// blockRebalanceOpts returns options for a member that uses
// kgo.BlockRebalanceOnPoll and records its callbacks in log.
func blockRebalanceOpts(log *callbackLog, opts ...kgo.Opt) []kgo.Opt {
	return inGroup(append(append(opts, log.options()...), kgo.BlockRebalanceOnPoll(),
		rcconsumer.OnPartitionsCallbackBlocked(func(context.Context, *rcconsumer.Consumer) { log.add("blocked", map[string][]int32{"": {0}}) }))...)
}

func TestCallbacksWaitForAllowRebalance(t *testing.T) {
	forEachBalancer(t, 2, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		var log callbackLog
		env.produce(topic, 0, "a")
		c := env.consumer(blockRebalanceOpts(&log, opts...)...)
		require.Len(t, c.PollFetches(t.Context()).Records(), 1)
		require.Equal(t, []string{"assigned"}, log.kinds())
		other := env.join(nil, opts...)
		time.Sleep(20 * time.Second)
		require.Equal(t, []string{"assigned", "blocked"}, log.kinds(), "the rebalance must be blocked")
		require.Empty(t, other.consumed())
		c.AllowRebalance()
		eventually(t, "the rebalance", func() bool { return len(log.partitions("revoked")) > 0 })
		go func() {
			for !c.PollFetches(context.Background()).IsClientClosed() {
				c.AllowRebalance()
			}
		}()
		waitForBalance(t, 2, c, other.Consumer)
	})
}

func TestEmptyPollsDoNotBlockRebalance(t *testing.T) {
	forEachBalancer(t, 2, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		var log callbackLog
		c := env.consumer(blockRebalanceOpts(&log, opts...)...)
		eventually(t, "the assignment", func() bool { return len(assignment(c)) == 2 })
		requireEmptyPoll(t, c, time.Second)     // a poll that times out
		require.Empty(t, c.PollFetches(noWait)) // a non-blocking poll
		env.produce(topic, 0, "a")              // for a poll that finds only paused records
		c.PauseFetchPartitions(map[string][]int32{topic: {0}})
		requireEmptyPoll(t, c, time.Second)
		other := env.join(nil, opts...)
		waitForBalance(t, 2, c, other.Consumer) // without a poll or AllowRebalance
		require.NotContains(t, log.kinds(), "blocked")
	})
}

func TestGroupErrorDoesNotBlockRebalance(t *testing.T) {
	forEachBalancer(t, 2, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		var log callbackLog
		c := env.consumer(blockRebalanceOpts(&log, opts...)...)
		eventually(t, "the assignment", func() bool { return len(assignment(c)) == 2 })
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat, kmsg.ConsumerGroupHeartbeat}, Err: kerr.GroupAuthorizationFailed, TopLevel: true})
		var session *kgo.ErrGroupSession
		e := pollError(t, c)
		require.ErrorAs(t, e.Err, &session)
		require.ErrorIs(t, e.Err, kerr.GroupAuthorizationFailed)
		require.Equal(t, []any{"", int32(0)}, []any{e.Topic, e.Partition})
		require.Equal(t, []int32{0, 1}, log.partitions("lost"))
		requireEmptyPoll(t, c, 20*time.Second) // the error is returned only once
		other := env.join(nil, opts...)
		waitForBalance(t, 2, c, other.Consumer)
		require.NotContains(t, log.kinds(), "blocked")
	})
}

func TestRevokeDiscardsBufferedRecords(t *testing.T) {
	forEachBalancer(t, 2, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		var revoking atomic.Bool
		late := make(chan int, 1)
		env.produce(topic, 0, "a", "b")
		env.produce(topic, 1, "c", "d")
		c := env.consumer(inGroup(append(opts, rcconsumer.OnPartitionsRevoked(func(_ context.Context, c *rcconsumer.Consumer, revoked map[string][]int32) {
			if len(revoked) > 0 && revoking.CompareAndSwap(false, true) {
				n := 0
				for range 20 {
					c.PollFetches(noWait).EachRecord(func(r *kgo.Record) {
						for _, p := range revoked[r.Topic] {
							if p == r.Partition {
								n++
							}
						}
					})
					time.Sleep(100 * time.Millisecond)
				}
				late <- n
			}
		}))...)...)
		eventually(t, "records", func() bool {
			ps := c.Positions()[topic]
			return ps[0].HighWatermark == 2 && ps[1].HighWatermark == 2
		})
		other := env.join(nil, opts...)
		require.Zero(t, <-late)
		eventually(t, "the other member to consume", func() bool { return len(other.consumed()) > 0 })
	})
}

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
