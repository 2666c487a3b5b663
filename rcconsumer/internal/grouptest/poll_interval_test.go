package grouptest

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// kgo keeps heartbeating when the application stops polling. Source: KIP-62
// (max.poll.interval.ms).
func TestMaxPollIntervalReleasesPartitionsUntilNextPoll(t *testing.T) {
	kafkatest.Slow(t)
	rctest.ForEachBalancer(t, 2, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		for p := range int32(2) {
			env.Produce(rctest.Topic, p, "a", "b", "c", "d")
		}
		var log rctest.CallbackLog
		stuck := env.Consumer(rctest.InGroup(append(append(opts, log.Options()...),
			rcconsumer.MaxPollInterval(10*time.Second), kgo.BlockRebalanceOnPoll())...)...)
		require.Len(t, stuck.PollRecords(t.Context(), 3).Records(), 3)
		require.NoError(t, stuck.CommitUncommittedOffsets(t.Context()))
		stuck.AllowRebalance()
		require.Len(t, stuck.PollRecords(t.Context(), 1).Records(), 1) // not committed, and no AllowRebalance
		hung := time.Now()

		other := env.Join(nil, opts...)
		time.Sleep(9 * time.Second)
		require.Empty(t, other.Consumed(), "partitions must not move before MaxPollInterval expires")
		rctest.RequireConsumed(t, []string{"a", "b", "c", "d"}, other)
		rctest.Eventually(t, "the whole log to be consumed", func() bool { return len(other.Consumed()) >= 5 })
		require.Len(t, other.Consumed(), 8-3, "the new owner must start at the committed offset")
		require.Less(t, time.Since(hung), 30*time.Second)
		require.Empty(t, rctest.Assignment(stuck))
		require.ElementsMatch(t, []int32{0, 1}, log.Partitions("lost"))
		require.Empty(t, log.Partitions("revoked"))
		require.ErrorIs(t, rctest.CommitError(stuck, 1), kerr.RebalanceInProgress, "a stale commit must not rewind the new owner's offset")
		time.Sleep(time.Minute)
		require.Empty(t, rctest.Assignment(stuck))

		var late *rcconsumer.PollIntervalError
		e := rctest.PollError(t, stuck)
		require.ErrorAs(t, e.Err, &late)
		require.Equal(t, []any{"", int32(-1)}, []any{e.Topic, e.Partition})
		require.Equal(t, rcconsumer.PollIntervalError{Interval: 10 * time.Second, Since: hung}, *late)
		go rctest.Poll(stuck, rctest.Timeout)
		rctest.WaitForBalance(t, 2, stuck, other.Consumer)
		require.Empty(t, other.PollErrors())
	})
}

func TestPollDuringLostCallbackRejoins(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		env.Produce(rctest.Topic, 0, "a")
		var losing atomic.Bool
		c := env.Consumer(rctest.InGroup(append(opts, rcconsumer.MaxPollInterval(2*time.Second),
			rcconsumer.OnPartitionsLost(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
				losing.Store(true)
				time.Sleep(5 * time.Second)
			}))...)...)
		rctest.ReadOffsets(t, c, 1)
		rctest.Eventually(t, "the loss to be detected", losing.Load)
		var late *rcconsumer.PollIntervalError
		require.ErrorAs(t, rctest.PollError(t, c).Err, &late)
		require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1), "the uncommitted record must be redelivered")
	})
}

func TestPollsWithinMaxPollIntervalKeepPartitions(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		var log rctest.CallbackLog
		c := env.Consumer(rctest.InGroup(append(append(opts, log.Options()...), rcconsumer.MaxPollInterval(2*time.Second))...)...)
		rctest.RequireEmptyPoll(t, c, 10*time.Second) // time spent inside a poll is excluded
		for range 5 {
			time.Sleep(1900 * time.Millisecond)
			require.NoError(t, c.PollFetches(rctest.NoWait).Err())
		}
		require.Equal(t, []rctest.CallbackCall{{Kind: "assigned", Partitions: map[string][]int32{rctest.Topic: {0}}}}, log.All())
	}, "cooperative", "KIP-848")
}

func TestMaxPollIntervalIsFatalForRegexMember(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		env.Produce(rctest.Topic, 0, "a", "b")
		opts = append(opts, kgo.ConsumeRegex(), kgo.ConsumeTopics("^t$"))
		stuck := env.Consumer(rctest.InGroup(append(opts, rcconsumer.MaxPollInterval(2*time.Second))...)...)
		rctest.ReadOffsets(t, stuck, 2)
		other := env.Join(nil, opts...)
		rctest.RequireConsumed(t, []string{"a", "b"}, other)
		for range 2 {
			var late *rcconsumer.PollIntervalError
			require.ErrorAs(t, rctest.PollError(t, stuck).Err, &late)
			require.True(t, late.Left)
			require.ErrorContains(t, late, "has left its group permanently")
		}
		require.Error(t, rctest.CommitError(stuck, 1))
		require.EqualValues(t, 1, len(env.GroupInfo("g").Members))
	}, "range", "cooperative", "KIP-848")
}

func TestMaxPollIntervalValidation(t *testing.T) {
	_, err := rcconsumer.New(kgo.SeedBrokers("127.0.0.1:1"), rcconsumer.MaxPollInterval(time.Second))
	require.ErrorContains(t, err, "MaxPollInterval")
	_, err = rcconsumer.New(kgo.SeedBrokers("127.0.0.1:1"), kgo.ConsumerGroup("g"), rcconsumer.MaxPollInterval(time.Second-1))
	require.ErrorContains(t, err, "MaxPollInterval")
}

// kgo applies a purge only between its Metadata requests, so a rebalance and a poll can
// both come first.
func TestMaxPollIntervalRejoinsAfterADelayedPurge(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		env.Produce(rctest.Topic, 0, "a")
		var delay atomic.Int64
		link := env.NewLink()
		link.SetDelay(func(r testnet.Request) time.Duration {
			if r.Key() != kmsg.Metadata {
				return 0
			}
			return time.Duration(delay.Swap(0))
		})
		c := env.Consumer(rctest.InGroup(append(opts, rctest.ManualCommit, rcconsumer.MaxPollInterval(2*time.Second), link.Option())...)...)
		rctest.Read(t, c, 1)
		env.Sleep(1500 * time.Millisecond)
		delay.Store(int64(4 * time.Second))
		c.Kgo().ForceMetadataRefresh()
		env.Sleep(time.Second)
		c.ForceRebalance()
		env.Sleep(time.Second)
		var late *rcconsumer.PollIntervalError
		require.ErrorAs(t, rctest.PollError(t, c).Err, &late)
		rctest.Drain(c)
		rctest.Poll(c, 20*time.Second)
		env.Produce(rctest.Topic, 0, "b")
		rctest.Eventually(t, "the next record", func() bool { return slices.Contains(rctest.Drain(c), "b") })
		require.Empty(t, c.Health().Reasons)
	})
}

// Under KIP-848, kgo revokes a purged topic only at the response to a heartbeat.
func TestPartitionsAreLostEvenIfAPollPrecedesTheirRevocation(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		env.Produce(rctest.Topic, 0, "a")
		var lost atomic.Bool
		link := env.NewLink()
		c := env.Consumer(rctest.InGroup(append(opts, rctest.ManualCommit, rcconsumer.MaxPollInterval(2*time.Second), link.Option(),
			rcconsumer.OnPartitionsLost(func(context.Context, *rcconsumer.Consumer, map[string][]int32) { lost.Store(true) }))...)...)
		rctest.Read(t, c, 1)
		link.SetDelay(func(r testnet.Request) time.Duration {
			if r.Key() != kmsg.ConsumerGroupHeartbeat {
				return 0
			}
			return 3 * time.Second
		})
		env.Sleep(2100 * time.Millisecond)
		var late *rcconsumer.PollIntervalError
		require.ErrorAs(t, rctest.PollError(t, c).Err, &late)
		require.False(t, lost.Load(), "the poll must come first")
		require.Equal(t, []int64{0}, rctest.ReadOffsets(t, c, 1))
		require.True(t, lost.Load())
	}, "KIP-848")
}

func TestSubscriptionChangesWaitForTheRejoin(t *testing.T) {
	rctest.ForEachBalancer(t, 1, func(t *testing.T, env *rctest.Env, opts []kgo.Opt) {
		for _, name := range []string{"added", "purged"} {
			require.NoError(t, env.CreateTopic(name, 1, nil))
		}
		env.Produce(rctest.Topic, 0, "a")
		c := env.Consumer(rctest.InGroup(append(opts, rctest.ManualCommit, kgo.ConsumeTopics(rctest.Topic, "purged"), rcconsumer.MaxPollInterval(5*time.Second))...)...)
		rctest.Read(t, c, 1)
		env.Sleep(20 * time.Second)
		c.AddConsumeTopics(rctest.Topic, "added")
		c.PurgeTopicsFromConsuming("purged")
		env.Sleep(20 * time.Second)
		require.Empty(t, rctest.Assignment(c))
		env.Produce("added", 0, "b")
		rctest.CollectRecords(t, c, 2)
		require.Equal(t, []string{"added", rctest.Topic}, c.GetConsumeTopics())
		require.Empty(t, c.Health().Reasons)
	})
}

func TestPurgeLetsNoLostPartitionBeCommitted(t *testing.T) {
	rctest.WithSerialEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
		env.Produce(rctest.Topic, 0, "a", "b")
		lost, markLost := context.WithCancel(t.Context())
		defer markLost()
		c := env.Consumer(rctest.InGroup(kgo.DisableAutoCommit(), rcconsumer.MaxPollInterval(2*time.Second),
			rcconsumer.OnPartitionsLost(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
				markLost()
				time.Sleep(5 * time.Second) // of virtual time, during which the partition is lost but not closed
			}))...)
		records := rctest.Read(t, c, 2)
		<-lost.Done()

		c.PurgeTopicsFromConsuming(rctest.Topic)
		require.ErrorIs(t, c.CommitRecords(t.Context(), records...), kerr.RebalanceInProgress)
		env.Sleep(10 * time.Second)
		require.EqualValues(t, -1, env.Committed(0))
	})
}
