package rctest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/rcconsumer"
)

// Timeout limits waits for an expected event. In a synctest bubble it takes
// no real time and is unaffected by machine load.
const Timeout = time.Minute

// LongIdle outlasts two periods of the longest timers, such as MetadataMaxAge and
// BlockedAfter. Idle virtual time is not free, because Fetch requests continue.
const LongIdle = 11 * time.Minute

// Eventually waits until a condition holds.
func Eventually(t *testing.T, desc string, condition func() bool) {
	t.Helper()
	for began := time.Now(); !condition(); pause(began, time.Millisecond) {
		require.True(t, time.Since(began) < Timeout, "timed out after %v waiting for %s", Timeout, desc)
	}
}

// pause separates the checks of a wait. It grows with the wait, because on virtual time the checks are its whole cost.
func pause(began time.Time, least time.Duration) { time.Sleep(max(least, time.Since(began)/200)) }

// EventuallyWithin is like [Eventually], with a custom timeout.
func EventuallyWithin(t *testing.T, limit time.Duration, desc string, condition func() bool) {
	t.Helper()
	for began := time.Now(); !condition(); pause(began, 10*time.Millisecond) {
		require.True(t, time.Since(began) < limit, "timed out after %v waiting for %s", limit, desc)
	}
}

// WaitForPosition waits, without polling, until the position equals next.
func WaitForPosition(t *testing.T, c *rcconsumer.Consumer, next int64) {
	t.Helper()
	Eventually(t, "the position", func() bool { return Position(c).Next == next })
}

// WaitForSignal waits up to Timeout to receive from signal.
func WaitForSignal(t *testing.T, desc string, signal <-chan struct{}) {
	t.Helper()
	select {
	case <-signal:
	case <-time.After(Timeout):
		require.Fail(t, "timed out", desc)
	}
}

// CancelledContext returns a context that is already cancelled.
func CancelledContext() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// OneSecondContext returns a context that expires in one second.
func OneSecondContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	t.Cleanup(cancel)
	return ctx
}

// RequireStillWaiting requires that no result arrives within d.
func RequireStillWaiting(t *testing.T, done <-chan error, d time.Duration) {
	t.Helper()
	select {
	case err := <-done:
		require.Fail(t, "the wait returned early", "%v", err)
	case <-time.After(d):
	}
}

// WaitResult returns the result of a wait.
func WaitResult(t *testing.T, done <-chan error, within time.Duration) error {
	t.Helper()
	select {
	case err := <-done:
		return err
	case <-time.After(within):
		require.Fail(t, "the wait did not return")
		return nil
	}
}
