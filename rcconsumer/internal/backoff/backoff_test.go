package backoff

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/bubble"
)

func TestExponential(t *testing.T) {
	for attempt, want := range map[int]time.Duration{0: 1, 1: 1, 2: 2, 4: 8, 5: 10, 1000: 10} {
		require.Equal(t, want*time.Second, Exponential(attempt, time.Second, 10*time.Second), "attempt %d", attempt)
	}
}

func TestLogLimiterSuppressesRepeats(t *testing.T) {
	var l LogLimiter
	now := time.Now()
	require.True(t, l.Allow(io.EOF, now))
	require.False(t, l.Allow(io.EOF, now.Add(time.Second-1)))
	require.True(t, l.Allow(io.EOF, now.Add(time.Second)))
	require.True(t, l.Allow(io.ErrClosedPipe, now.Add(time.Second)))
}

func TestThrottleDelaysOnlyItsBroker(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var throttles Throttles
		start := time.Now()
		throttles.Record(1, time.Minute)
		throttles.Record(1, time.Second)
		require.Equal(t, time.Minute, throttles.Remaining(1, start), "the longer throttle applies")
		throttles.Acquire(t.Context(), 2, false)()
		require.Zero(t, time.Since(start))
		throttles.Acquire(t.Context(), 1, false)()
		require.Equal(t, time.Minute, time.Since(start))
	})
}

func TestUrgentRequestGoesFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var throttles Throttles
		throttles.Record(1, time.Second)
		release := throttles.Acquire(t.Context(), 1, false)
		order := make(chan bool, 2)
		for _, urgent := range []bool{false, true} {
			go func() {
				defer throttles.Acquire(t.Context(), 1, urgent)()
				order <- urgent
			}()
			synctest.Wait()
		}
		require.Empty(t, order, "only one request may be in flight")
		release()
		require.True(t, <-order)
		require.False(t, <-order)
	})
}
