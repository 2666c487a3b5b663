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

// kinds returns the kind of each call that had partitions.
func (l *callbackLog) kinds() (kinds []string) {
	for _, c := range l.all() {
		kinds = append(kinds, c.kind)
	}
	return kinds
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
