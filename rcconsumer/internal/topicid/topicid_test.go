package topicid

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var (
	old, recreated = ID{1}, ID{2}
	start          = time.Unix(1000, 0)
)

func TestAnotherIDNeedsEvidence(t *testing.T) {
	var tr Tracker
	require.Equal(t, First, tr.Observe(old, start))
	for range maxMismatches - 1 {
		require.Equal(t, Unsure, tr.Observe(recreated, start))
	}
	require.True(t, tr.Suspect())
	require.Equal(t, Recreated, tr.Observe(recreated, start))

	tr.FetchSucceeded(false, start)
	require.False(t, tr.Suspect(), "the leader accepted the old ID")
	tr.FetchFailed(false, true)
	require.Equal(t, Recreated, tr.Observe(recreated, start))
	tr.Replace(recreated, start)
	require.False(t, tr.Suspect())
	require.Equal(t, recreated, tr.ID())
}

func TestFetchByNameConfirmsNothing(t *testing.T) {
	var tr Tracker
	tr.FetchSucceeded(true, start)
	require.False(t, tr.Unguarded() || tr.Unconfirmed(start), "the cluster has no IDs to verify")

	tr.Observe(old, start)
	require.False(t, tr.Verify(recreated, start))
	tr.FetchSucceeded(true, start.Add(time.Second))
	require.True(t, tr.Unguarded())
	require.True(t, tr.Unconfirmed(start))
	require.True(t, tr.BlocksFetch())
	require.Equal(t, Same, tr.Observe(old, start))
	require.False(t, tr.BlocksFetch())
}
