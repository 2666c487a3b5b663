package pass_test

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
)

// recordPool counts the record slices that are taken and returned.
type recordPool struct{ recordGets, recordPuts int }

func (p *recordPool) GetRecords(n int) []kgo.Record { p.recordGets++; return make([]kgo.Record, n) }
func (p *recordPool) PutRecords([]kgo.Record)       { p.recordPuts++ }

// bytesPool also counts the decompression buffers that are returned.
type bytesPool struct {
	recordPool
	bytesPuts int
}

func (*bytesPool) GetDecompressBytes([]byte, kgo.CompressionCodecType) []byte { return nil }
func (p *bytesPool) PutDecompressBytes([]byte)                                { p.bytesPuts++ }

func TestPooledDecodeMatchesUnpooled(t *testing.T) {
	l := batchtest.Log{
		batchtest.Data(0, 2).Codec(batchtest.Snappy), batchtest.Data(3, 4).Txn(7), batchtest.Abort(5, 7),
		batchtest.Data(6, 9).Txn(7).LogAppendTime(1234).Keep(6, 8), batchtest.Commit(10, 7),
	}
	for _, control := range []bool{false, true} {
		res := scan(pass.Options{Offset: 1, KeepControl: control}, l, 7, 3)
		want, err := decode(&pass.Decoder{Topic: "t", Partition: 2}, res)
		require.NoError(t, err)
		got, err := decode(&pass.Decoder{Topic: "t", Partition: 2, Pools: []kgo.Pool{&recordPool{}}}, res)
		require.NoError(t, err)
		for _, r := range got {
			r.Context = nil // references the pool
		}
		require.Equal(t, want, got)
	}
}

// Recycling the last record of a batch returns the batch's memory. Dropped
// batches take no memory from the pools.
func TestRecycleReturnsMemoryToPools(t *testing.T) {
	l := batchtest.Log{
		batchtest.Data(0, 2).Codec(batchtest.LZ4), batchtest.Data(3, 4).Txn(7).Codec(batchtest.LZ4), batchtest.Abort(5, 7),
		batchtest.Data(6, 6),
	}
	p := &bytesPool{}
	got, err := decode(&pass.Decoder{Pools: []kgo.Pool{p}}, scan(pass.Options{Offset: 1}, l, 7, 3))
	require.NoError(t, err)
	require.Equal(t, []int64{1, 2, 6}, offsets(got))
	require.Equal(t, 2, p.recordGets)

	got[0].Recycle()
	require.Zero(t, p.recordPuts, "one record of the batch is still in use")
	got[1].Recycle()
	require.Equal(t, 1, p.recordPuts)
	require.Equal(t, 1, p.bytesPuts)
	got[2].Recycle()
	require.Equal(t, 2, p.recordPuts)
	require.Equal(t, 1, p.bytesPuts, "the last batch was not compressed")
}

func TestCorruptBatchTakesNoPooledRecords(t *testing.T) {
	for name, bad := range map[string]batchtest.Batch{
		"count":   batchtest.Data(0, 3).OverrideCount(5),
		"record":  batchtest.Data(0, 3).InjectFault(batchtest.FaultLength, 3),
		"payload": batchtest.Data(0, 3).Codec(batchtest.Gzip).Payload([]byte("no gzip")),
	} {
		t.Run(name, func(t *testing.T) {
			p := &recordPool{}
			_, err := decode(&pass.Decoder{Pools: []kgo.Pool{p}}, scan(pass.Options{}, batchtest.Log{bad}))
			require.Error(t, err)
			require.Zero(t, p.recordGets)
		})
	}
}

func TestRecycleWithoutPoolsDoesNothing(t *testing.T) {
	got, err := decode(&pass.Decoder{Topic: "t"}, scan(pass.Options{}, batchtest.Log{batchtest.Data(0, 1)}))
	require.NoError(t, err)
	before := *got[0]
	got[0].Recycle()
	require.Equal(t, before, *got[0])
}

// checkedPool counts buffers and checks that they come back zeroed.
type checkedPool struct {
	recordPool
	t          *testing.T
	size       int
	gets, puts int
}

func (p *checkedPool) GetDecompressBytes([]byte, kgo.CompressionCodecType) []byte {
	p.gets++
	return make([]byte, p.size)
}

func (p *checkedPool) PutDecompressBytes(b []byte) {
	p.puts++
	require.GreaterOrEqual(p.t, cap(b), p.size)
	require.Equal(p.t, cap(b), bytes.Count(b[:cap(b)], []byte{0}))
}

func TestPoolsAreBalancedOnEveryPath(t *testing.T) {
	type testCase struct {
		entry   batchtest.Entry
		from    int64
		limit   int
		records int
		fails   bool
	}
	cases := map[string]testCase{
		"empty output": {entry: batchtest.Data(0, 3).Codec(batchtest.Snappy).Payload([]byte{0}), fails: true},
	}
	for _, c := range []batchtest.Codec{batchtest.Gzip, batchtest.Snappy, batchtest.Xerial, batchtest.LZ4Bare, batchtest.Zstd, batchtest.ZstdStream} {
		b, name := batchtest.Data(0, 3).Codec(c), c.String()+"/"
		cases[name+"whole"] = testCase{entry: b, records: 4}
		cases[name+"partial"] = testCase{entry: b, from: 2, records: 2}
		cases[name+"compacted"] = testCase{entry: b.Keep(0), from: 2}
		cases[name+"skipped"] = testCase{entry: b, from: 4}
		cases[name+"too large"] = testCase{entry: b, limit: 10, fails: true}
		cases[name+"bad payload"] = testCase{entry: b.Payload([]byte("not compressed")), fails: true}
		cases[name+"bad count"] = testCase{entry: b.OverrideCount(1000), fails: true}
		cases[name+"bad record"] = testCase{entry: b.InjectFault(batchtest.FaultLength, 3), fails: true}
		if c != batchtest.Zstd && c != batchtest.ZstdStream {
			cases[name+"v0"] = testCase{entry: batchtest.MessageV0(0, 3).Codec(c), records: 4}
			cases[name+"v1"] = testCase{entry: batchtest.MessageV1(0, 3).Codec(c), records: 4}
		}
	}
	for name, tt := range cases {
		k := scan(pass.Options{}, batchtest.Log{tt.entry}).Kept[0]
		k.From = tt.from
		for _, size := range []int{1, 4096} {
			for _, custom := range []bool{false, true} {
				if custom && tt.limit > 0 {
					continue
				}
				t.Run(fmt.Sprintf("%s/size=%d/custom=%t", name, size, custom), func(t *testing.T) {
					p, second := &checkedPool{t: t, size: size}, &checkedPool{t: t}
					var got, want kgo.FetchBatchMetrics
					d := pass.Decoder{Pools: []kgo.Pool{p, second}, MaxBatchBytes: tt.limit, Read: func(m kgo.FetchBatchMetrics) { got = m }}
					if custom {
						d.Custom = kgo.DefaultDecompressor(p)
					}
					records, err := d.Append(nil, k)
					require.Equal(t, tt.fails, err != nil, "%v", err)
					require.Len(t, records, tt.records)
					for _, r := range records {
						require.Equal(t, batchtest.Value(r.Offset), r.Value)
						r.Recycle()
					}
					require.Equal(t, p.gets, p.puts)
					require.Equal(t, p.recordGets, p.recordPuts)
					require.Zero(t, second.gets+second.puts+second.recordGets+second.recordPuts)
					if tt.records > 0 {
						rp := batchtest.Log{batchtest.Raw(k.Batch.Bytes())}.Partition(nil)
						kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{}, rp, kgo.DefaultDecompressor(), func(m kgo.FetchBatchMetrics) { want = m })
						require.Equal(t, want, got)
					}
				})
			}
		}
	}
}

// The documentation of kgo.MaxDecompressBatchBytes exempts custom decompressors.
func TestLimitDoesNotApplyToCustomDecompressor(t *testing.T) {
	res := scan(pass.Options{}, batchtest.Log{batchtest.Data(0, 3).Codec(batchtest.Snappy)})
	for _, pools := range [][]kgo.Pool{nil, {&recordPool{}}} {
		got, err := decode(&pass.Decoder{Custom: kgo.DefaultDecompressor(), MaxBatchBytes: 1, Pools: pools}, res)
		require.NoError(t, err)
		require.Len(t, got, 4)
	}
}
