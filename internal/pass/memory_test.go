//go:build !race

// The race detector makes these tests slow. .ci/run runs them without it.

package pass_test

import (
	"encoding/binary"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/sizetest"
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

func TestScanOfManyBatchesReusesScratch(t *testing.T) {
	const batches = 100_000
	batch := batchtest.Data(0, 0).Bytes()
	var records []byte
	for offset := range uint64(batches) {
		binary.BigEndian.PutUint64(batch, offset)
		records = append(records, batch...)
	}
	var s pass.Scanner
	o := pass.Options{Offset: batches} // keep no batch, since Result.Kept allocates
	require.Zero(t, testing.AllocsPerRun(5, func() { s.Scan(o, records, nil) }))
}

// The internal/codec tests cover each codec. This test covers each Decoder path.
func TestLargeBatchIsAllocatedOnce(t *testing.T) {
	const size, overhead = 48 << 20, 40 << 20
	r := batchtest.Record{Value: make([]byte, size)}
	v2 := scan(pass.Options{}, batchtest.Log{batchtest.Data(0, 0).With(r).Codec(batchtest.LZ4Bare)})
	v1 := scan(pass.Options{}, batchtest.Log{batchtest.MessageV1(0, 0).With(r).Codec(batchtest.LZ4Bare)})
	for name, tt := range map[string]struct {
		res   pass.Result
		pools []kgo.Pool
	}{"v2": {res: v2}, "pools": {v2, []kgo.Pool{&bytesPool{}}}, "v1": {res: v1}} {
		t.Run(name, func(t *testing.T) {
			var err error
			var reported int
			d := &pass.Decoder{Pools: tt.pools, Read: func(m kgo.FetchBatchMetrics) { reported = m.UncompressedBytes }}
			require.Less(t, sizetest.Allocated(func() { _, err = decode(d, tt.res) }), uint64(size+overhead))
			require.NoError(t, err)
			require.InDelta(t, size, reported, 100)

			d.MaxBatchBytes = size
			require.Less(t, sizetest.Allocated(func() { _, err = decode(d, tt.res) }), uint64(overhead))
			require.True(t, pass.IsTooLarge(err))
		})
	}
}
