package protocol

import (
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/testkit/batchtest"
)

// An undecodable batch is indexed at its base offset and the produced offsets,
// regardless of the range in its header.
func TestUndecodableBatchIndexIsBounded(t *testing.T) {
	raw := batchtest.Data(3, 3).Payload([]byte("nothing to read")).OverrideLastOffsetDelta(math.MaxInt32 - 1).Bytes()
	batches, _, problem := model.Parse(raw)
	require.Nil(t, problem)
	sent := []sentBatch{
		{model.ProduceBatch{Values: [][]byte{[]byte("before")}}, 2},
		{model.ProduceBatch{Values: [][]byte{[]byte("a"), []byte("b")}}, 1 << 20},
	}
	at := indexByOffset(batches, sent)
	require.ElementsMatch(t, []int64{3, 1 << 20, 1<<20 + 1}, slices.Collect(maps.Keys(at)))
	require.Contains(t, sent[0].diff(at), "no record at offset 2")
	require.Contains(t, sent[1].diff(at), "undecodable records at offset 1048576")
}
