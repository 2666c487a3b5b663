package rcconsumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer"
)

// An unclean election can lose a transaction marker, which is never rewritten.
// The consumer then stays at the LSO and reports how long it has been stuck.
// Source: KAFKA-20716.
func TestStuckLSOIsReportedWithAge(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 0), batchtest.Data(1, 1).Txn(1), batchtest.Data(2, 2))
		env.update(func() { stub.lso = 1 })
		c := env.consumer(startAt(0), rcconsumer.ReturnOnProgress())
		require.Equal(t, []int64{0}, readOffsets(t, c, 1))
		eventually(t, "the consumer to catch up", func() bool { return position(c).CaughtUp() })
		for poll(c, time.Second) == nil { // drain pending progress notifications
			continue
		}
		requireEmptyPoll(t, c, time.Hour)
		l := lagOf(c)
		require.Equal(t, []int64{1, 1, 3}, []int64{l.Next, l.LastStableOffset, l.HighWatermark})
		require.Zero(t, l.ReadableLag())
		require.Zero(t, l.OldestUnread, "no readable record is pending")
		require.Equal(t, int64(2), l.HeldBack())
		require.InDelta(t, time.Hour.Seconds(), time.Since(l.StableSince).Seconds(), 5)
		require.Less(t, time.Since(l.UpdatedAt), 5*time.Second)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorContains(t, c.WaitStable(ctx, targets(3)), "topic t partition 0: last stable offset 1, target 3")
	})
}

// A delayed Produce request can open a transaction that only an administrator
// can abort. Sources: KAFKA-14884, KAFKA-18957.
func TestHangingTransactionBlocksUntilAborted(t *testing.T) {
	withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
		stub := env.stub(0, batchtest.Data(0, 0).Txn(1), batchtest.Abort(1, 1), batchtest.Data(2, 2).Txn(1), batchtest.Data(3, 99), batchtest.Abort(100, 1))
		env.update(func() { stub.lso, stub.hw, stub.aborted = 2, 100, batchtest.Aborted(1, 0) })
		c := env.consumer(startAt(0))
		waitForPosition(t, c, 2)
		requireEmptyPoll(t, c, 10*time.Minute)
		require.Equal(t, int64(98), position(c).HeldBack())
		since := position(c).StableSince
		require.Greater(t, time.Since(since), 9*time.Minute)
		done := startWaitStable(c, t.Context(), targets(101))
		env.update(func() { stub.lso, stub.hw, stub.aborted = 101, 101, batchtest.Aborted(1, 2) })
		require.Equal(t, offsetRange(3, 99), readOffsets(t, c, 97))
		require.NoError(t, waitResult(t, done, time.Second))
		waitForPosition(t, c, 101)
		require.Zero(t, position(c).HeldBack())
		require.True(t, position(c).StableSince.After(since))
	})
}
