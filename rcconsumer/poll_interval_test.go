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
	forEachBalancer(t, 2, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		for p := range int32(2) {
			env.produce(topic, p, "a", "b", "c", "d")
		}
		var log callbackLog
		stuck := env.consumer(inGroup(append(append(opts, log.options()...),
			rcconsumer.MaxPollInterval(10*time.Second), kgo.BlockRebalanceOnPoll())...)...)
		require.Len(t, stuck.PollRecords(t.Context(), 3).Records(), 3)
		require.NoError(t, stuck.CommitUncommittedOffsets(t.Context()))
		stuck.AllowRebalance()
		require.Len(t, stuck.PollRecords(t.Context(), 1).Records(), 1) // not committed, and no AllowRebalance
		hung := time.Now()

		other := env.join(nil, opts...)
		time.Sleep(9 * time.Second)
		require.Empty(t, other.consumed(), "partitions must not move before MaxPollInterval expires")
		requireConsumed(t, []string{"a", "b", "c", "d"}, other)
		eventually(t, "the whole log to be consumed", func() bool { return len(other.consumed()) >= 5 })
		require.Len(t, other.consumed(), 8-3, "the new owner must start at the committed offset")
		require.Less(t, time.Since(hung), 30*time.Second)
		require.Empty(t, assignment(stuck))
		require.ElementsMatch(t, []int32{0, 1}, log.partitions("lost"))
		require.Empty(t, log.partitions("revoked"))
		require.ErrorIs(t, commitError(stuck, 1), kerr.RebalanceInProgress, "a stale commit must not rewind the new owner's offset")
		time.Sleep(time.Minute)
		require.Empty(t, assignment(stuck))

		var late *rcconsumer.PollIntervalError
		e := pollError(t, stuck)
		require.ErrorAs(t, e.Err, &late)
		require.Equal(t, []any{"", int32(-1)}, []any{e.Topic, e.Partition})
		require.Equal(t, rcconsumer.PollIntervalError{Interval: 10 * time.Second, Since: hung}, *late)
		go poll(stuck, testTimeout)
		waitForBalance(t, 2, stuck, other.Consumer)
		require.Empty(t, other.pollErrors())
	})
}

func TestPollDuringLostCallbackRejoins(t *testing.T) {
	forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		env.produce(topic, 0, "a")
		var losing atomic.Bool
		c := env.consumer(inGroup(append(opts, rcconsumer.MaxPollInterval(2*time.Second),
			rcconsumer.OnPartitionsLost(func(context.Context, *rcconsumer.Consumer, map[string][]int32) {
				losing.Store(true)
				time.Sleep(5 * time.Second)
			}))...)...)
		readOffsets(t, c, 1)
		eventually(t, "the loss to be detected", losing.Load)
		var late *rcconsumer.PollIntervalError
		require.ErrorAs(t, pollError(t, c).Err, &late)
		require.Equal(t, []int64{0}, readOffsets(t, c, 1), "the uncommitted record must be redelivered")
	})
}

func TestPollsWithinMaxPollIntervalKeepPartitions(t *testing.T) {
	forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		var log callbackLog
		c := env.consumer(inGroup(append(append(opts, log.options()...), rcconsumer.MaxPollInterval(2*time.Second))...)...)
		requireEmptyPoll(t, c, 10*time.Second) // time spent inside a poll is excluded
		for range 5 {
			time.Sleep(1900 * time.Millisecond)
			require.NoError(t, c.PollFetches(noWait).Err())
		}
		require.Equal(t, []callbackCall{{"assigned", map[string][]int32{topic: {0}}}}, log.all())
	}, "cooperative", "KIP-848")
}

func TestMaxPollIntervalIsFatalForRegexMember(t *testing.T) {
	forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		env.produce(topic, 0, "a", "b")
		opts = append(opts, kgo.ConsumeRegex(), kgo.ConsumeTopics("^t$"))
		stuck := env.consumer(inGroup(append(opts, rcconsumer.MaxPollInterval(2*time.Second))...)...)
		readOffsets(t, stuck, 2)
		other := env.join(nil, opts...)
		requireConsumed(t, []string{"a", "b"}, other)
		for range 2 {
			var late *rcconsumer.PollIntervalError
			require.ErrorAs(t, pollError(t, stuck).Err, &late)
			require.True(t, late.Left)
			require.ErrorContains(t, late, "has left its group permanently")
		}
		require.Error(t, commitError(stuck, 1))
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
	forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		env.produce(topic, 0, "a")
		var delay atomic.Int64
		link := env.newLink()
		link.SetDelay(func(r rctest.Request) time.Duration {
			if r.Key() != kmsg.Metadata {
				return 0
			}
			return time.Duration(delay.Swap(0))
		})
		c := env.consumer(inGroup(append(opts, manualCommit, rcconsumer.MaxPollInterval(2*time.Second), link.Option())...)...)
		read(t, c, 1)
		env.sleep(1500 * time.Millisecond)
		delay.Store(int64(4 * time.Second))
		c.Kgo().ForceMetadataRefresh()
		env.sleep(time.Second)
		c.ForceRebalance()
		env.sleep(time.Second)
		var late *rcconsumer.PollIntervalError
		require.ErrorAs(t, pollError(t, c).Err, &late)
		drain(c)
		poll(c, 20*time.Second)
		env.produce(topic, 0, "b")
		eventually(t, "the next record", func() bool { return slices.Contains(drain(c), "b") })
		require.Empty(t, c.Health().Reasons)
	})
}

func TestSubscriptionChangesWaitForTheRejoin(t *testing.T) {
	forEachBalancer(t, 1, func(t *testing.T, env *testEnv, opts []kgo.Opt) {
		for _, name := range []string{"added", "purged"} {
			require.NoError(t, env.CreateTopic(name, 1, nil))
		}
		env.produce(topic, 0, "a")
		c := env.consumer(inGroup(append(opts, manualCommit, kgo.ConsumeTopics(topic, "purged"), rcconsumer.MaxPollInterval(5*time.Second))...)...)
		read(t, c, 1)
		env.sleep(20 * time.Second)
		c.AddConsumeTopics(topic, "added")
		c.PurgeTopicsFromConsuming("purged")
		env.sleep(20 * time.Second)
		require.Empty(t, assignment(c))
		env.produce("added", 0, "b")
		collectRecords(t, c, 2)
		require.Equal(t, []string{"added", topic}, c.GetConsumeTopics())
		require.Empty(t, c.Health().Reasons)
	})
}
