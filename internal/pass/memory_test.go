package pass_test

import (
	"encoding/binary"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/internal/pass"
)

func liveHeap() int64 {
	runtime.GC()
	runtime.GC() // the second collection empties sync.Pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestIdleScannerStaysSmall(t *testing.T) {
	batch := batchtest.Data(0, 0).Txn(7).Bytes()
	for _, batches := range []int64{3_000, 30_000, 100_000} {
		before := liveHeap()
		var records []byte
		for offset := range batches {
			binary.BigEndian.PutUint64(batch, uint64(offset))
			records = append(records, batch...)
		}
		records = append(records, batchtest.Abort(batches, 7).Bytes()...)
		s := new(pass.Scanner)
		res := s.Scan(pass.Options{}, records, nil)
		require.Equal(t, batches, res.Counts.AbortedBatches)
		require.Len(t, res.Anomalies, 1)
		require.Less(t, liveHeap()-before, int64(512<<10), "%d batches", batches)
		runtime.KeepAlive(s)
	}
}
