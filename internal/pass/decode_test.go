package pass_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/sizetest"
)

func TestDecodeFillsEveryField(t *testing.T) {
	b := batchtest.Data(5, 6).Txn(7).Epoch(3).LeaderEpoch(9).Codec(batchtest.LZ4).With(
		batchtest.Record{
			Offset: 5, Timestamp: 1_700_000_000_123, Key: []byte("k"), Value: []byte("v"),
			Headers: []kmsg.Header{{Key: "a", Value: []byte("x")}, {Key: "", Value: nil}, {Key: "a", Value: []byte{}}},
		},
		batchtest.Record{Offset: 6, Timestamp: 1_700_000_000_000, Value: []byte{}},
	)
	res := scan(pass.Options{KeepControl: true}, batchtest.Log{b, batchtest.Commit(7, 7)})
	got, err := decode(&pass.Decoder{Topic: "t", Partition: 3}, res)
	require.NoError(t, err)
	attrs := func(control bool, codec kgo.CompressionCodecType) kgo.RecordAttrs {
		return kgo.NewRecordAttrs(kgo.RecordAttrsOpts{Codec: codec, Transactional: true, Control: control})
	}
	require.Equal(t, []*kgo.Record{
		{
			Topic: "t", Partition: 3, Offset: 5, Timestamp: time.UnixMilli(1_700_000_000_123),
			Key: []byte("k"), Value: []byte("v"), Attrs: attrs(false, kgo.CodecLz4),
			Headers:    []kgo.RecordHeader{{Key: "a", Value: []byte("x")}, {}, {Key: "a", Value: []byte{}}},
			ProducerID: 7, ProducerEpoch: 3, LeaderEpoch: 9,
		},
		{
			Topic: "t", Partition: 3, Offset: 6, Timestamp: time.UnixMilli(1_700_000_000_000),
			Value: []byte{}, Attrs: attrs(false, kgo.CodecLz4),
			ProducerID: 7, ProducerEpoch: 3, LeaderEpoch: 9,
		},
		{
			Topic: "t", Partition: 3, Offset: 7, Timestamp: time.UnixMilli(batchtest.Timestamp(7)),
			Key: batchtest.ControlKey(batchtest.TypeCommit), Value: batchtest.EndMarker(0), Attrs: attrs(true, kgo.CodecNone),
			ProducerID: 7,
		},
	}, got)
}

func TestDecodeLogAppendTime(t *testing.T) {
	got, err := decode(&pass.Decoder{}, scan(pass.Options{}, batchtest.Log{batchtest.Data(0, 1).LogAppendTime(1234)}))
	require.NoError(t, err)
	for _, r := range got {
		require.EqualValues(t, 1234, r.Timestamp.UnixMilli())
		require.EqualValues(t, 1, r.Attrs.TimestampType())
	}
}

func TestDecodeDropsRecordsBelowFetchOffset(t *testing.T) {
	for _, c := range []batchtest.Codec{batchtest.None, batchtest.Zstd} {
		res := scan(pass.Options{Offset: 3}, batchtest.Log{batchtest.Data(0, 5).Codec(c), batchtest.Data(6, 6)})
		got, err := decode(&pass.Decoder{}, res)
		require.NoError(t, err)
		require.Equal(t, []int64{3, 4, 5, 6}, offsets(got))
	}
	res := scan(pass.Options{Offset: 4}, batchtest.Log{batchtest.Data(0, 5).Keep(0, 3)})
	got, err := decode(&pass.Decoder{}, res)
	require.NoError(t, err)
	require.Empty(t, got)
	require.EqualValues(t, 6, res.Next)
}

// The batch needs more than one slab.
func TestDecodeLargeBatch(t *testing.T) {
	const n = 5_000
	res := scan(pass.Options{Offset: 1_500}, batchtest.Log{batchtest.Data(0, n-1)})
	got, err := decode(&pass.Decoder{}, res)
	require.NoError(t, err)
	require.Len(t, got, n-1_500)
	for i, r := range got {
		require.EqualValues(t, 1_500+i, r.Offset)
		require.Equal(t, batchtest.Key(r.Offset), r.Key)
	}
}

func TestDecodeErrorLeavesDestinationUnchanged(t *testing.T) {
	good, last := batchtest.Data(0, 1), batchtest.Data(2, 4)
	for name, bad := range map[string]batchtest.Batch{
		"last record":        last.InjectFault(batchtest.FaultBody, 2),
		"count far too high": last.OverrideCount(1 << 30),
		"count one too high": last.OverrideCount(4),
		"count one too low":  last.OverrideCount(2),
		"trailing bytes":     last.Trailing(1),
		"payload":            last.Codec(batchtest.Zstd).Payload([]byte("no zstd")),
		"codec":              last.Codec(5),
		"payload missing":    last.Codec(batchtest.Gzip).Payload([]byte{}),
	} {
		for _, pools := range [][]kgo.Pool{nil, {&recordPool{}}} {
			t.Run(name, func(t *testing.T) {
				d := &pass.Decoder{Topic: "t", Pools: pools}
				res := scan(pass.Options{}, batchtest.Log{good, bad})
				require.NoError(t, res.Err)
				dst := make([]*kgo.Record, 0, 100)
				dst, err := d.Append(dst, res.Kept[0])
				require.NoError(t, err)
				after, err := d.Append(dst, res.Kept[1])
				require.Error(t, err)
				base, lastOffset := pass.BatchOffsets(err)
				require.EqualValues(t, 2, base)
				require.EqualValues(t, 4, lastOffset)
				require.False(t, pass.IsTooLarge(err))
				require.Equal(t, []int64{0, 1}, offsets(after))
				for _, r := range after[:cap(after)][2:] {
					require.Nil(t, r, "spare capacity must not hold records of the corrupt batch")
				}
				if name == "codec" {
					require.ErrorIs(t, err, batchdecode.ErrUnsupported)
				} else {
					require.ErrorIs(t, err, batchdecode.ErrCorrupt)
				}
			})
		}
	}
}

// This also covers the pooled path, where kgo's decoder would otherwise allocate
// a 160-byte record per payload byte.
func TestInflatedCountDoesNotDriveAllocation(t *testing.T) {
	b := batchtest.Data(0, 0).Size(1 << 20)
	for name, bad := range map[string]batchtest.Batch{
		"count exceeds the payload size": b.OverrideCount(1<<31 - 1).OverrideLastOffsetDelta(1<<31 - 1),
		"count equals the payload size":  b.OverrideCount(1 << 20).OverrideLastOffsetDelta(1 << 20),
		"count fits the payload size":    b.OverrideCount(1 << 20 / 8).OverrideLastOffsetDelta(1 << 20),
		"compressed":                     b.Codec(batchtest.Zstd).OverrideCount(1 << 17).OverrideLastOffsetDelta(1 << 20),
	} {
		for _, pools := range [][]kgo.Pool{nil, {&recordPool{}}} {
			t.Run(name, func(t *testing.T) {
				res := scan(pass.Options{}, batchtest.Log{bad})
				require.NoError(t, res.Err)
				d := &pass.Decoder{Pools: pools}
				var err error
				used := sizetest.Allocated(func() { _, err = d.Append(nil, res.Kept[0]) })
				require.ErrorIs(t, err, batchdecode.ErrCorrupt)
				require.Less(t, used, uint64(6<<20))
			})
		}
	}
}

func TestSizeHintIsBoundedByPayload(t *testing.T) {
	for _, tt := range []struct {
		name string
		e    batchtest.Entry
		want int
	}{
		{"correct count", batchtest.Data(0, 9), 10},
		{"correct count, compressed", batchtest.Data(0, 9).Codec(batchtest.LZ4), 10},
		{"empty payload", batchtest.Data(0, 9).Payload([]byte{}).OverrideCount(1 << 30), 0},
		{"small payload", batchtest.Data(0, 9).Payload(make([]byte, 70)).OverrideCount(1 << 30), 10},
		{"small compressed payload", batchtest.Data(0, 9).Codec(batchtest.LZ4).Payload(make([]byte, 70)).OverrideCount(1 << 30), 70},
		{"large payload", batchtest.Data(0, 9).Payload(make([]byte, 1<<20)).OverrideCount(1 << 30), 1024},
		{"legacy message", batchtest.MessageV1(0, 9).Codec(batchtest.Gzip), 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			res := scan(pass.Options{}, batchtest.Log{tt.e})
			require.Len(t, res.Kept, 1)
			require.Equal(t, tt.want, res.Kept[0].SizeHint())
		})
	}
}

func TestDecodeLimit(t *testing.T) {
	b := batchtest.Data(0, 9).Size(1000)
	plain := len(b.Bytes()) - batchdecode.HeaderLen
	for _, c := range batchtest.Codecs() {
		for _, pools := range [][]kgo.Pool{nil, {&recordPool{}}} {
			res := scan(pass.Options{}, batchtest.Log{b.Codec(c)})
			d := &pass.Decoder{Pools: pools, MaxBatchBytes: plain}
			got, err := decode(d, res)
			require.NoError(t, err, "%s: the limit is inclusive", c)
			require.Len(t, got, 10)
			d.MaxBatchBytes--
			_, err = decode(d, res)
			if c == batchtest.None {
				require.NoError(t, err, "the limit does not apply to uncompressed batches")
				continue
			}
			require.ErrorIs(t, err, batchdecode.ErrTooLarge, "%s", c)
			require.True(t, pass.IsTooLarge(err))
		}
	}
}

type countingDecompressor struct {
	kgo.Decompressor
	calls int
}

func (n *countingDecompressor) Decompress(src []byte, c kgo.CompressionCodecType) ([]byte, error) {
	n.calls++
	return n.Decompressor.Decompress(src, c)
}

// Aborted batches are never decompressed.
func TestCustomDecompressorRunsOncePerKeptBatch(t *testing.T) {
	l := batchtest.Log{
		batchtest.Data(0, 1).Codec(batchtest.Zstd),
		batchtest.Data(2, 3).Codec(batchtest.Zstd).Txn(7),
		batchtest.Abort(4, 7),
		batchtest.MessageV1(5, 6).Codec(batchtest.Gzip),
	}
	for _, pools := range [][]kgo.Pool{nil, {&recordPool{}}} {
		n := &countingDecompressor{Decompressor: kgo.DefaultDecompressor()}
		res := scan(pass.Options{}, l, 7, 2)
		require.Zero(t, n.calls)
		got, err := decode(&pass.Decoder{Custom: n, Pools: pools}, res)
		require.NoError(t, err)
		require.Equal(t, []int64{0, 1, 5, 6}, offsets(got))
		require.Equal(t, 2, n.calls)
	}
}

func TestDecodeLegacyMessages(t *testing.T) {
	l := batchtest.Log{
		batchtest.MessageV0(0, 0), batchtest.MessageV0(1, 3).Codec(batchtest.Gzip),
		batchtest.MessageV1(4, 4), batchtest.MessageV1(5, 9).Codec(batchtest.LZ4).Keep(5, 7, 9),
	}
	got, err := decode(&pass.Decoder{Topic: "t"}, scan(pass.Options{Offset: 2}, l))
	require.NoError(t, err)
	require.Equal(t, []int64{2, 3, 4, 5, 7, 9}, offsets(got))
	for _, r := range got {
		require.Equal(t, batchtest.Value(r.Offset), r.Value)
		require.EqualValues(t, -1, r.LeaderEpoch)
	}
	res := scan(pass.Options{}, batchtest.Log{batchtest.MessageV1(4, 4).Flip(-1)})
	_, err = decode(&pass.Decoder{}, res)
	require.ErrorIs(t, err, batchdecode.ErrCorrupt, "decoding must verify a legacy CRC")
}

// Appending to a key or value must not overwrite the bytes that follow it.
func TestDecodeSlicesHaveNoSpareCapacity(t *testing.T) {
	for _, c := range batchtest.Codecs() {
		b := batchtest.Data(0, 3).Codec(c).Each(func(r batchtest.Record) batchtest.Record {
			r.Headers = []kmsg.Header{{Key: "h", Value: []byte("x")}}
			return r
		})
		got, err := decode(&pass.Decoder{}, scan(pass.Options{}, batchtest.Log{b}))
		require.NoError(t, err)
		for _, r := range got {
			require.Equal(t, len(r.Key), cap(r.Key))
			require.Equal(t, len(r.Value), cap(r.Value))
			require.Equal(t, len(r.Headers[0].Value), cap(r.Headers[0].Value))
		}
	}
}

func TestSkipCRCAppliesToLegacyMessages(t *testing.T) {
	const crcAt = 12
	l := batchtest.Log{batchtest.MessageV0(0, 0).Flip(crcAt), batchtest.MessageV1(1, 2).Codec(batchtest.Snappy).Flip(crcAt)}
	want, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{DisableCRCValidation: true}, l.Partition(nil), kgo.DefaultDecompressor(), nil)
	got, err := decode(&pass.Decoder{}, scan(pass.Options{SkipCRC: true}, l))
	require.NoError(t, err)
	require.Len(t, got, 3)
	require.Equal(t, want.Records, got)
}
