package grouptest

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
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// blockRebalanceOpts returns options for a member that uses
// kgo.BlockRebalanceOnPoll and records its callbacks in log.
func blockRebalanceOpts(log *rctest.CallbackLog, opts ...kgo.Opt) []kgo.Opt {
	return rctest.InGroup(append(append(opts, log.Options()...), kgo.BlockRebalanceOnPoll(),
		rcconsumer.OnPartitionsCallbackBlocked(func(context.Context, *rcconsumer.Consumer) { log.Add("blocked", map[string][]int32{"": {0}}) }))...)
}

func TestCallbacksWaitForAllowRebalance(t *testing.T) {
	rctest.ForEachBalancer(t, 2, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		var log rctest.CallbackLog
		env.Produce(rctest.Topic, 0, "a")
		c := env.Consumer(blockRebalanceOpts(&log, opts...)...)
		// As in kgo, the start of a poll can briefly block the first callback too.
		rctest.Eventually(t, "the assignment", func() bool { return len(log.Kinds()) > 0 })
		require.Len(t, c.PollFetches(t.Context()).Records(), 1)
		require.Equal(t, []string{"assigned"}, log.Kinds())
		other := env.Join(nil, opts...)
		time.Sleep(20 * time.Second)
		require.Equal(t, []string{"assigned", "blocked"}, log.Kinds(), "the rebalance must be blocked")
		require.Empty(t, other.Consumed())
		c.AllowRebalance()
		rctest.Eventually(t, "the rebalance", func() bool { return len(log.Partitions("revoked")) > 0 })
		go func() {
			for !c.PollFetches(context.Background()).IsClientClosed() {
				c.AllowRebalance()
			}
		}()
		rctest.WaitForBalance(t, 2, c, other.Consumer)
	})
}

func TestEmptyPollsDoNotBlockRebalance(t *testing.T) {
	rctest.ForEachBalancer(t, 2, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		var log rctest.CallbackLog
		c := env.Consumer(blockRebalanceOpts(&log, opts...)...)
		rctest.Eventually(t, "the assignment", func() bool { return len(rctest.Assignment(c)) == 2 })
		rctest.RequireEmptyPoll(t, c, time.Second)     // a poll that times out
		require.Empty(t, c.PollFetches(rctest.NoWait)) // a non-blocking poll
		env.Produce(rctest.Topic, 0, "a")              // for a poll that finds only paused records
		c.PauseFetchPartitions(map[string][]int32{rctest.Topic: {0}})
		rctest.RequireEmptyPoll(t, c, time.Second)
		other := env.Join(nil, opts...)
		rctest.WaitForBalance(t, 2, c, other.Consumer) // without a poll or AllowRebalance
		require.NotContains(t, log.Kinds(), "blocked")
	})
}

func TestGroupErrorDoesNotBlockRebalance(t *testing.T) {
	rctest.ForEachBalancer(t, 2, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		var log rctest.CallbackLog
		c := env.Consumer(blockRebalanceOpts(&log, opts...)...)
		rctest.Eventually(t, "the assignment", func() bool { return len(rctest.Assignment(c)) == 2 })
		env.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat, kmsg.ConsumerGroupHeartbeat}, Err: kerr.GroupAuthorizationFailed, TopLevel: true})
		var session *kgo.ErrGroupSession
		e := rctest.PollError(t, c)
		require.ErrorAs(t, e.Err, &session)
		require.ErrorIs(t, e.Err, kerr.GroupAuthorizationFailed)
		require.Equal(t, []any{"", int32(0)}, []any{e.Topic, e.Partition})
		require.Equal(t, []int32{0, 1}, log.Partitions("lost"))
		rctest.RequireEmptyPoll(t, c, 20*time.Second) // the error is returned only once
		other := env.Join(nil, opts...)
		rctest.WaitForBalance(t, 2, c, other.Consumer)
		require.NotContains(t, log.Kinds(), "blocked")
	})
}

func TestRevokeDiscardsBufferedRecords(t *testing.T) {
	rctest.ForEachBalancer(t, 2, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		var revoking atomic.Bool
		late := make(chan int, 1)
		env.Produce(rctest.Topic, 0, "a", "b")
		env.Produce(rctest.Topic, 1, "c", "d")
		c := env.Consumer(rctest.InGroup(append(opts, rcconsumer.OnPartitionsRevoked(func(_ context.Context, c *rcconsumer.Consumer, revoked map[string][]int32) {
			if len(revoked) > 0 && revoking.CompareAndSwap(false, true) {
				n := 0
				for range 20 {
					c.PollFetches(rctest.NoWait).EachRecord(func(r *kgo.Record) {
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
		rctest.Eventually(t, "records", func() bool {
			ps := c.Positions()[rctest.Topic]
			return ps[0].HighWatermark == 2 && ps[1].HighWatermark == 2
		})
		other := env.Join(nil, opts...)
		require.Zero(t, <-late)
		rctest.Eventually(t, "the other member to consume", func() bool { return len(other.Consumed()) > 0 })
	})
}

// OnPartitionsRevoked may commit the records that a poll has collected. The
// callback must therefore wait until a slowly decoding poll has returned them.
func TestRevokeWaitsForActivePoll(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		var revoked time.Time
		c := env.Consumer(rctest.InGroup(kgo.Balancers(kgo.RangeBalancer()), kgo.DisableAutoCommit(), kgo.WithDecompressor(rctest.SlowCodec{}),
			rcconsumer.OnPartitionsRevoked(func(ctx context.Context, c *rcconsumer.Consumer, _ map[string][]int32) {
				revoked = time.Now()
				_ = c.CommitUncommittedOffsets(ctx)
			}))...)
		values := make([]string, 100) // enough to be worth compressing
		for i := range values {
			values[i] = "the same again and again"
		}
		for p := range int32(2) {
			env.Produce(rctest.Topic, p, values...)
			rctest.Eventually(t, "the records", func() bool { return c.BufferedFetchRecords() == int64(p+1)*100 })
		}
		time.AfterFunc(3*time.Second, c.ForceRebalance) // while the second batch is decoded
		fs := c.PollFetches(t.Context())
		returned := time.Now()
		require.NotEmpty(t, fs.Records())
		rctest.Eventually(t, "the rebalance", func() bool { return env.Committed(0) >= 0 })
		require.False(t, revoked.Before(returned), "the callback ran %v before the poll returned", returned.Sub(revoked))
	})
}

// With BlockRebalanceOnPoll, each record that Records yields blocks rebalances
// until the next AllowRebalance.
func TestRecordsBlocksRebalance(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b", "c")
		env.Produce(rctest.Topic, 1, "a", "b", "c")
		var revoked atomic.Int32
		c := env.Consumer(rctest.InGroup(kgo.BlockRebalanceOnPoll(), rcconsumer.OnPartitionsRevoked(
			func(context.Context, *rcconsumer.Consumer, map[string][]int32) { revoked.Add(1) }))...)
		n := 0
		for _, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			n++
			if n == 1 {
				env.Consumer(rctest.InGroup()...) // triggers a rebalance
				time.Sleep(10 * time.Second)
				require.Zero(t, revoked.Load())
				c.AllowRebalance()
				rctest.Eventually(t, "the rebalance", func() bool { return revoked.Load() > 0 })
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

func TestRecordsBlocksRebalanceAgainWithinABatch(t *testing.T) {
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b", "c")
		c := env.JoinedConsumer(kgo.BlockRebalanceOnPoll())
		defer c.AllowRebalance()
		for r, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			if r.Offset == 1 {
				break
			}
			c.AllowRebalance()
		}
		env.Consumer(rctest.InGroup()...)
		env.Sleep(10 * time.Second)
		require.Len(t, c.Positions()[rctest.Topic], 2)
	})
}
