package abortset

import (
	"maps"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/testseed"
)

func TestProducerTableMatchesAMap(t *testing.T) {
	for _, seed := range testseed.Series(t, 200) {
		r := rand.New(rand.NewPCG(seed, 0))
		ids := []int64{0, math.MaxInt64}
		for range r.IntN(60) {
			ids = append(ids, r.Int64N(100)*1000)
		}
		var table producerTable[int32]
		model := map[int64]int32{}
		for step := range int32(300) {
			id := ids[r.IntN(len(ids))]
			want, has := model[id]
			switch op := r.IntN(100); {
			case op < 55:
				value, isNew := table.add(id)
				require.Equal(t, !has, isNew)
				require.Equal(t, want, *value)
				*value = step
				model[id] = step
			case op < 96:
				value, found := table.remove(id)
				require.Equal(t, has, found)
				require.Equal(t, want, value)
				delete(model, id)
			case op < 99:
				table.retain(func(v *int32) bool { return *v%2 == 0 })
				maps.DeleteFunc(model, func(_ int64, v int32) bool { return v%2 != 0 })
			default:
				table.clear()
				clear(model)
			}

			got := map[int64]int32{}
			for _, id := range append(ids, -1) {
				if value, found := table.get(id); found {
					got[id] = value
				}
			}
			require.True(t, maps.Equal(model, got), "seed %d: got %v, want %v", seed, got, model)
			require.Equal(t, len(model), table.len)
			require.LessOrEqual(t, 2*table.len, len(table.slots))
		}
	}
}

// Brokers give out IDs in blocks of 1,000.
func TestProducerTableSpreadsRegularIDs(t *testing.T) {
	for _, step := range []int64{1, 16, 1000, 1 << 16, 1 << 32, 1 << 50} {
		var table producerTable[int32]
		const producers = 4096
		for i := range int64(producers) {
			table.add(i * step)
		}
		probes := 0
		for i, slot := range table.slots {
			if slot.key != 0 {
				probes += (i - table.home(slot.key)) & (len(table.slots) - 1)
			}
		}
		require.Less(t, probes, 2*producers, "IDs that are %d apart; random ones need half a further probe each", step)
	}
}
