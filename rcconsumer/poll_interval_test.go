package rcconsumer_test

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

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// kgo keeps heartbeating when the application stops polling. Source: KIP-62
// (max.poll.interval.ms).
func TestMaxPollIntervalReleasesPartitionsUntilNextPoll(t *testing.T) {
	ForEachBalancer(t, 2, func(t *testing.T, env *Env, opts []kgo.Opt) {
		for p := range int32(2) {
			env.Produce(Topic, p, "a", "b", "c", "d")
		}
		var log CallbackLog
		stuck := env.Consumer(InGroup(append(append(opts, log.Options()...),
			rcconsumer.MaxPollInterval(10*time.Second), kgo.BlockRebalanceOnPoll())...)...)
		require.Len(t, stuck.PollRecords(t.Context(), 3).Records(), 3)
		require.NoError(t, stuck.CommitUncommittedOffsets(t.Context()))
		stuck.AllowRebalance()
		require.Len(t, stuck.PollRecords(t.Context(), 1).Records(), 1) // not committed, and no AllowRebalance
		hung := time.Now()

		other := env.Join(nil, opts...)
		time.Sleep(9 * time.Second)
		require.Empty(t, other.Consumed(), "partitions must not move before MaxPollInterval expires")
		RequireConsumed(t, []string{"a", "b", "c", "d"}, other)
		Eventually(t, "the whole log to be consumed", func() bool { return len(other.Consumed()) >= 5 })
		require.Len(t, other.Consumed(), 8-3, "the new owner must start at the committed offset")
		require.Less(t, time.Since(hung), 30*time.Second)
		require.Empty(t, Assignment(stuck))
		require.ElementsMatch(t, []int32{0, 1}, log.Partitions("lost"))
		require.Empty(t, log.Partitions("revoked"))
		require.ErrorIs(t, CommitError(stuck, 1), kerr.RebalanceInProgress, "a stale commit must not rewind the new owner's offset")
		time.Sleep(time.Minute)
		require.Empty(t, Assignment(stuck))

		var late *rcconsumer.PollIntervalError
		e := PollError(t, stuck)
		require.ErrorAs(t, e.Err, &late)
		require.Equal(t, []any{"", int32(-1)}, []any{e.Topic, e.Partition})
		require.Equal(t, rcconsumer.PollIntervalError{Interval: 10 * time.Second, Since: hung}, *late)
		go Poll(stuck, Timeout)
		WaitForBalance(t, 2, stuck, other.Consumer)
		require.Empty(t, other.PollErrors())
	})
}

func TestPollDuringLostCallbackRejoins(t *testing.T) {
	ForEachBalancer(t, 1, func(t *testing.T, env *Env, opts []kgo.Opt) {
		env.Produce(Topic, 0, "a")
		var losing atomic.Bool
		c := env.Consumer(InGroup(append(opts, rcconsumer.MaxPollInterval(2*time.Second),
			rcconsumer.OnPartitionsLost(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
				losing.Store(true)
				time.Sleep(5 * time.Second)
			}))...)...)
		ReadOffsets(t, c, 1)
		Eventually(t, "the loss to be detected", losing.Load)
		var late *rcconsumer.PollIntervalError
		require.ErrorAs(t, PollError(t, c).Err, &late)
		require.Equal(t, []int64{0}, ReadOffsets(t, c, 1), "the uncommitted record must be redelivered")
	})
}

func TestPollsWithinMaxPollIntervalKeepPartitions(t *testing.T) {
	ForEachBalancer(t, 1, func(t *testing.T, env *Env, opts []kgo.Opt) {
		var log CallbackLog
		c := env.Consumer(InGroup(append(append(opts, log.Options()...), rcconsumer.MaxPollInterval(2*time.Second))...)...)
		RequireEmptyPoll(t, c, 10*time.Second) // time spent inside a poll is excluded
		for range 5 {
			time.Sleep(1900 * time.Millisecond)
			require.NoError(t, c.PollFetches(NoWait).Err())
		}
		require.Equal(t, []CallbackCall{{"assigned", map[string][]int32{Topic: {0}}}}, log.All())
	}, "cooperative", "KIP-848")
}

func TestMaxPollIntervalIsFatalForRegexMember(t *testing.T) {
	ForEachBalancer(t, 1, func(t *testing.T, env *Env, opts []kgo.Opt) {
		env.Produce(Topic, 0, "a", "b")
		opts = append(opts, kgo.ConsumeRegex(), kgo.ConsumeTopics("^t$"))
		stuck := env.Consumer(InGroup(append(opts, rcconsumer.MaxPollInterval(2*time.Second))...)...)
		ReadOffsets(t, stuck, 2)
		other := env.Join(nil, opts...)
		RequireConsumed(t, []string{"a", "b"}, other)
		for range 2 {
			var late *rcconsumer.PollIntervalError
			require.ErrorAs(t, PollError(t, stuck).Err, &late)
			require.True(t, late.Left)
			require.ErrorContains(t, late, "has left its group permanently")
		}
		require.Error(t, CommitError(stuck, 1))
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
	ForEachBalancer(t, 1, func(t *testing.T, env *Env, opts []kgo.Opt) {
		env.Produce(Topic, 0, "a")
		var delay atomic.Int64
		link := env.NewLink()
		link.SetDelay(func(r rctest.Request) time.Duration {
			if r.Key() != kmsg.Metadata {
				return 0
			}
			return time.Duration(delay.Swap(0))
		})
		c := env.Consumer(InGroup(append(opts, ManualCommit, rcconsumer.MaxPollInterval(2*time.Second), link.Option())...)...)
		Read(t, c, 1)
		env.Sleep(1500 * time.Millisecond)
		delay.Store(int64(4 * time.Second))
		c.Kgo().ForceMetadataRefresh()
		env.Sleep(time.Second)
		c.ForceRebalance()
		env.Sleep(time.Second)
		var late *rcconsumer.PollIntervalError
		require.ErrorAs(t, PollError(t, c).Err, &late)
		Drain(c)
		Poll(c, 20*time.Second)
		env.Produce(Topic, 0, "b")
		Eventually(t, "the next record", func() bool { return slices.Contains(Drain(c), "b") })
		require.Empty(t, c.Health().Reasons)
	})
}

func TestSubscriptionChangesWaitForTheRejoin(t *testing.T) {
	ForEachBalancer(t, 1, func(t *testing.T, env *Env, opts []kgo.Opt) {
		for _, name := range []string{"added", "purged"} {
			require.NoError(t, env.CreateTopic(name, 1, nil))
		}
		env.Produce(Topic, 0, "a")
		c := env.Consumer(InGroup(append(opts, ManualCommit, kgo.ConsumeTopics(Topic, "purged"), rcconsumer.MaxPollInterval(5*time.Second))...)...)
		Read(t, c, 1)
		env.Sleep(20 * time.Second)
		c.AddConsumeTopics(Topic, "added")
		c.PurgeTopicsFromConsuming("purged")
		env.Sleep(20 * time.Second)
		require.Empty(t, Assignment(c))
		env.Produce("added", 0, "b")
		CollectRecords(t, c, 2)
		require.Equal(t, []string{"added", Topic}, c.GetConsumeTopics())
		require.Empty(t, c.Health().Reasons)
	})
}
