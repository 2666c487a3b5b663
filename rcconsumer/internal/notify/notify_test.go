package notify

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/testkit/bubble"
)

func TestSleepEndsOnSignalTimeoutOrCancel(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		wake, start := make(chan struct{}, 1), time.Now()
		Signal(wake)
		Signal(wake)
		contexts.SleepUnless(t.Context(), time.Hour, wake)
		require.Zero(t, time.Since(start))

		contexts.SleepUnless(t.Context(), time.Second, wake)
		require.Equal(t, time.Second, time.Since(start), "two signals cause one wakeup")

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		contexts.SleepUnless(ctx, time.Hour, nil)
		require.Equal(t, time.Second, time.Since(start))
	})
}

func TestBroadcastWakesOnlyCurrentWaiters(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var b Broadcaster
		first, second := b.Wait(), b.Wait()
		b.Broadcast()
		<-first
		<-second
		select {
		case <-b.Wait():
			t.Fatal("an earlier broadcast woke a new waiter")
		default:
		}
	})
}

func TestWaitersAreSignalledOnce(t *testing.T) {
	var waiters Waiters
	wake := make(chan struct{}, 1)
	waiters.Add(wake)
	waiters.Signal()
	require.Len(t, wake, 1)
	Clear(wake)
	waiters.Signal()
	require.Empty(t, wake)
}
