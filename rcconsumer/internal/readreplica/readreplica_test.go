package readreplica

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var start = time.Unix(1000, 0)

func TestFollowerExpires(t *testing.T) {
	var s State
	require.False(t, s.Is(0) || s.Expired(start))
	s.Select(0, 2*IdleTimeout, start)
	s.Behind(start)
	s.Behind(start.Add(time.Second))
	require.Equal(t, start, s.BehindSince())
	require.True(t, s.Expired(start.Add(IdleTimeout)))

	s.Current(start.Add(IdleTimeout + time.Second))
	require.Zero(t, s.BehindSince())
	require.False(t, s.Expired(start.Add(2*IdleTimeout-1)))
	require.False(t, s.Expired(start.Add(2*IdleTimeout)), "the partition has not had its turn")
	s.Served()
	require.True(t, s.Expired(start.Add(2*IdleTimeout)))
}

func TestFailuresSuspendFollowers(t *testing.T) {
	var s State
	for _, step := range []struct{ at, suspension time.Duration }{{0, minBackoff}, {time.Minute, 2 * minBackoff}, {time.Hour, minBackoff}} {
		now := start.Add(step.at)
		s.Select(1, time.Hour, now)
		s.Fail(now)
		require.False(t, s.Is(1))
		require.True(t, s.Suspended(now.Add(step.suspension-1)))
		require.False(t, s.Suspended(now.Add(step.suspension)))
	}
}
