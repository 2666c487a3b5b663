package linklimit

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLimitFollowsTheLink(t *testing.T) {
	const mib, base = 1 << 20, 16 * time.Second
	var l Limit
	for i, step := range []struct {
		apply    func()
		maxBytes int64
		timeout  time.Duration
	}{
		{func() { l.Received(mib, time.Second, base) }, math.MaxInt32, base},
		{func() { l.TimedOut(64*mib, true) }, 16 * mib, base},
		{func() { l.TimedOut(16*mib, false) }, 4 * mib, base},
		{func() { l.TimedOut(4*mib, true) }, mib, 2 * base},
		{func() { l.Received(mib, base, 2*base) }, mib, 2 * base},
		{func() { l.Received(0, time.Second, 2*base) }, mib, base},
		{func() { l.Received(0, time.Second, base) }, mib, base},
		{func() { l.Received(mib, time.Second, base) }, 2 * mib, base},
		{func() { l.TimedOut(1, false) }, minBytes, base},
	} {
		step.apply()
		require.Equal(t, step.maxBytes, l.MaxBytes(), "step %d", i)
		require.Equal(t, step.timeout, l.Timeout(base), "step %d", i)
	}
}
