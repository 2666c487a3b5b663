package model_test

import (
	"math"
	"os"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/testkit/batchtest"
)

// FuzzResponse parses arbitrary bytes and runs the rules on the result.
// Allocations must be proportional to the input, except for decompression, which
// has a separate limit.
func FuzzResponse(f *testing.F) {
	scenarios, err := batchtest.Load(os.DirFS("../../../testdata/scenarios"))
	require.NoError(f, err)
	for _, s := range scenarios {
		f.Add(s.Records)
	}
	f.Add(batchtest.Data(0, 0).OverrideLastOffsetDelta(math.MaxInt32 - 1).OverrideCount(math.MaxInt32).Bytes())
	f.Add(batchtest.Data(0, 0).Codec(batchtest.Zstd).OverrideLastOffsetDelta(math.MaxInt32 - 1).OverrideCount(math.MaxInt32).Bytes())
	f.Add(batchAtMaxOffset().Bytes())
	f.Fuzz(func(t *testing.T, raw []byte) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		batches, tail, parseErr := model.Parse(raw)
		runtime.ReadMemStats(&after)
		require.LessOrEqual(t, after.TotalAlloc-before.TotalAlloc, uint64(64<<10+100*len(raw)), "bytes allocated by Parse")
		read := tail
		for i := range batches {
			read += len(batches[i].Raw)
		}
		require.LessOrEqual(t, read, len(raw))
		require.Equal(t, parseErr == nil, read == len(raw))
		for i := range batches {
			readRecords(t, &batches[i])
		}
		runAllRules(batches)
	})
}

func readRecords(t *testing.T, b *model.Batch) {
	records, err := b.Records()
	last := b.Base - 1
	for _, r := range records {
		require.Greater(t, r.Offset, last)
		require.LessOrEqual(t, r.Offset, b.Last)
		last = r.Offset
	}
	if err == nil {
		require.Len(t, records, int(b.Count))
	}
	offsets, _ := b.Offsets()
	require.LessOrEqual(t, len(offsets), int(b.Count))
}

// runAllRules verifies that no rule panics on the batches.
func runAllRules(batches []model.Batch) {
	if len(batches) == 0 {
		return
	}
	end := batches[len(batches)-1].Last + 1
	l := model.NewLog(partition, batches[0].Base, end, batches)
	v := &model.FetchObservation{
		Partition: partition, Isolation: model.ReadCommitted, Version: 17, FetchOffset: batches[0].Base, Quiescent: true,
		LastStableOffset: end, HighWatermark: end, Batches: batches, AbortedTxns: []model.AbortedTxn{{ProducerID: batches[0].ProducerID, FirstOffset: batches[0].Base}},
	}
	violatedRules(v, l)
	model.CheckMarkerEpoch(l)
	_ = l.String()
}
