package subscription

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestPausedPartitionsMatchASet(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var pauses Pauses
		model := make(map[int32]bool)
		for range 20 {
			ids, paused := rapid.SliceOf(rapid.Int32Range(0, 9)).Draw(t, "ids"), rapid.Bool().Draw(t, "paused")
			pauses.SetPartitions(map[string][]int32{"t": ids}, paused)
			for _, id := range ids {
				model[id] = paused
			}
			maps.DeleteFunc(model, func(_ int32, paused bool) bool { return !paused })

			require.Equal(t, slices.Sorted(maps.Keys(model)), pauses.Partitions()["t"])
			require.Equal(t, len(model) == 0, pauses.Empty())
			require.Equal(t, model[5], pauses.IsPaused("t", 5))
			clear(pauses.Partitions()["t"]) // the caller owns the result
		}
	})
}

// A worker pauses thousands of partitions one by one, and each pause returns all of them.
func TestListOfManyPausedPartitionsIsOneCopy(t *testing.T) {
	var pauses Pauses
	for id := range int32(5000) {
		pauses.SetPartitions(map[string][]int32{"t": {id}}, true)
	}
	require.LessOrEqual(t, testing.AllocsPerRun(10, func() { pauses.Partitions() }), 3.0)
}
