package rcconsumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/rcconsumer"
)

// testTimeout limits waits for an expected event. In a synctest bubble it takes
// no real time and is unaffected by machine load.
const testTimeout = time.Minute

// longIdle outlasts two periods of the longest timers, such as MetadataMaxAge and
// BlockedAfter. Idle virtual time is not free, because Fetch requests continue.
const longIdle = 11 * time.Minute

// eventually waits until a condition holds.
func eventually(t *testing.T, desc string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); !condition(); time.Sleep(time.Millisecond) {
		require.True(t, time.Now().Before(deadline), "timed out after %v waiting for %s", testTimeout, desc)
	}
}

// eventuallyWithin is like eventually, with a custom timeout.
func eventuallyWithin(t *testing.T, limit time.Duration, desc string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(limit); !condition(); time.Sleep(10 * time.Millisecond) {
		require.True(t, time.Now().Before(deadline), "timed out after %v waiting for %s", limit, desc)
	}
}

// waitForPosition waits, without polling, until the position equals next.
func waitForPosition(t *testing.T, c *rcconsumer.Consumer, next int64) {
	t.Helper()
	eventually(t, "the position", func() bool { return position(c).Next == next })
}

// waitForSignal waits up to testTimeout to receive from signal.
func waitForSignal(t *testing.T, desc string, signal <-chan struct{}) {
	t.Helper()
	select {
	case <-signal:
	case <-time.After(testTimeout):
		require.Fail(t, "timed out", desc)
	}
}

func cancelledContext() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

func oneSecondContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	t.Cleanup(cancel)
	return ctx
}

// targets returns a WaitStable target for partition 0 of [topic].
func targets(target int64) map[string]map[int32]int64 {
	return map[string]map[int32]int64{topic: {0: target}}
}

// startWaitStable calls WaitStable in a goroutine and returns a channel for the
// result.
func startWaitStable(c *rcconsumer.Consumer, ctx context.Context, want map[string]map[int32]int64) <-chan error { //nolint:revive // mirrors c.WaitStable(ctx, ...)
	done := make(chan error, 1)
	go func() { done <- c.WaitStable(ctx, want) }()
	return done
}

// requireStillWaiting requires that WaitStable does not return within d.
func requireStillWaiting(t *testing.T, done <-chan error, d time.Duration) {
	t.Helper()
	select {
	case err := <-done:
		require.Fail(t, "WaitStable returned early", "%v", err)
	case <-time.After(d):
	}
}

// waitResult waits for WaitStable to return, and returns its error.
func waitResult(t *testing.T, done <-chan error, within time.Duration) error {
	t.Helper()
	select {
	case err := <-done:
		return err
	case <-time.After(within):
		require.Fail(t, "WaitStable did not return")
		return nil
	}
}
