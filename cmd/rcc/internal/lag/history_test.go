package lag

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHistoryBoundsTheAgeOfEachOffset(t *testing.T) {
	const collections, perCollection = 3000, 10
	start := time.Now()
	at := func(i int64) time.Time { return start.Add(time.Duration(i) * 30 * time.Second) }
	var h history
	for i := range int64(collections) {
		h.observe(i*perCollection, i*perCollection, at(i))
	}
	require.Len(t, h.points, maxPoints)
	now := at(collections - 1)
	for i := int64(1); i < collections; i++ { // the offset became readable between i-1 and i
		seconds, tolerance := h.age(i*perCollection-1, false, now)
		require.LessOrEqual(t, seconds, now.Sub(at(i)).Seconds())
		require.GreaterOrEqual(t, seconds+tolerance, now.Sub(at(i-1)).Seconds())
		require.LessOrEqual(t, tolerance, max(30, seconds/2))
	}

	h.forgetBelow((collections - 1) * perCollection)
	require.Len(t, h.points, 1, "a group that has caught up needs none but the latest")
}
