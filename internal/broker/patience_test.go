package broker_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/broker"
)

func TestPatienceFollowsRecentDelays(t *testing.T) {
	const s = time.Second
	var p broker.Patience
	now := time.Now()
	require.Equal(t, s, p.Limit(now))
	for i, step := range []struct{ after, delay, want time.Duration }{
		{0, -s, s}, // before the max wait had ended
		{s, 20 * s, s},
		{29 * s, s / 10, s},
		{s, 3 * s, s}, // the pause is forgotten
		{s, 3 * s, 6 * s},
		{20 * s, 2 * s, 6 * s}, // still slow, which renews the limit
		{20 * s, s, 6 * s},
		{10 * s, s / 10, s},
		{s, 20 * s, s},
		{s, 20 * s, 8 * s},
	} {
		now = now.Add(step.after)
		p.Observe(step.delay, now)
		require.Equal(t, step.want, p.Limit(now), "step %d", i)
	}
	require.Equal(t, s, p.Limit(now.Add(30*s)), "without a later response")
}
