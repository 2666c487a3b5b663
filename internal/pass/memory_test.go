//go:build !race

// The race detector makes these tests slow. .ci/run runs them without it.

package pass_test

import (
	"encoding/binary"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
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
			require.Less(t, allocated(func() { _, err = decode(d, tt.res) }), uint64(size+overhead))
			require.NoError(t, err)
			require.InDelta(t, size, reported, 100)

			d.MaxBatchBytes = size
			require.Less(t, allocated(func() { _, err = decode(d, tt.res) }), uint64(overhead))
			require.True(t, pass.IsTooLarge(err))
		})
	}
}

// smallBatches returns batches of one record with two headers. Every nth is compressed, unless n is 0.
func smallBatches(batches, n int64) pass.Result {
	var l batchtest.Log
	for offset := range batches {
		r := batchtest.At(offset)
		r.Value = make([]byte, 4000)
		r.Headers = []kmsg.Header{{Key: "a", Value: batchtest.Value(offset)}, {Key: "b"}}
		b := batchtest.Data(offset, offset).With(r)
		if n > 0 && offset%n == 0 {
			b = b.Codec(batchtest.LZ4Bare)
		}
		l = append(l, b)
	}
	return scan(pass.Options{}, l)
}

func TestSmallBatchesShareAllocations(t *testing.T) {
	const batches = 100
	res, d := smallBatches(batches, 0), new(pass.Decoder)
	want, err := decode(d, res)
	require.NoError(t, err)
	alone := d.Size()

	got, size := make([]*kgo.Record, 0, batches), int64(0)
	require.EqualValues(t, 8, testing.AllocsPerRun(1, func() { // four slabs of records, and four of headers
		got = got[:0]
		size = 0
		d.Expect(batches)
		for _, k := range res.Kept {
			got, err = d.Append(got, k)
			size += d.Size()
		}
	}))
	require.NoError(t, err)
	require.Equal(t, want, got)
	require.InDelta(t, batches*alone, size, batches, "no slab has room to spare; the values differ by a byte")
}

func TestRetainedRecordOfACompressedBatchKeepsOnlyItsBatch(t *testing.T) {
	const batches, every = 1000, 10
	before := liveHeap()
	d := new(pass.Decoder)
	d.Expect(batches)
	records, err := decode(d, smallBatches(batches, every))
	require.NoError(t, err)
	for i := range records {
		require.Equal(t, batchtest.Value(int64(i)), records[i].Headers[0].Value)
		if i%every != 0 {
			records[i] = nil
		}
	}
	require.Less(t, liveHeap()-before, int64(1<<20), "the response has 3.6 MB, and the retained values 0.4 MB")
	runtime.KeepAlive(records)
	runtime.KeepAlive(d)
}

func TestUncompressedBatchesShareNoSlabWithACompressedOne(t *testing.T) {
	res, d := smallBatches(4, 2), new(pass.Decoder)
	d.Expect(4)
	var slabBytes []int64
	for _, k := range res.Kept {
		_, err := d.Append(nil, k)
		require.NoError(t, err)
		slabBytes = append(slabBytes, d.Size()-int64(len(res.Kept[1].Batch.Payload())))
	}
	one := slabBytes[0]
	require.Equal(t, []int64{one, 3 * one, one, 0}, slabBytes)
}

func TestReleasedDecoderKeepsNoSlab(t *testing.T) {
	res, d := smallBatches(2, 0), pass.NewDecoder("t", 0)
	d.Expect(2)
	_, err := d.Append(nil, res.Kept[0])
	require.NoError(t, err)
	d.Release()

	// No other test runs now, so d is still unused.
	_, err = d.Append(nil, res.Kept[1])
	require.NoError(t, err)
	require.Greater(t, d.Size(), int64(len(res.Kept[1].Batch.Payload())), "the batch has its own slab")
}
