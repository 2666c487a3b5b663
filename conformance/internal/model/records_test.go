package model_test

import (
	"bytes"
	"encoding/binary"
	"math"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/testkit/batchtest"
)

func TestRecordsDecodesEveryCodec(t *testing.T) {
	for _, c := range batchtest.Codecs() {
		t.Run(c.String(), func(t *testing.T) {
			got, tail, parseErr := model.Parse(batchtest.Data(5, 7).Codec(c).Bytes())
			require.Nil(t, parseErr)
			require.Zero(t, tail)
			records, err := got[0].Records()
			require.NoError(t, err)
			require.Len(t, records, 3)
			for i, r := range records {
				want := batchtest.At(5 + int64(i))
				require.Equal(t, model.Record{Offset: want.Offset, Timestamp: want.Timestamp, Key: want.Key, Value: want.Value}, r)
			}
		})
	}
}

func TestLogAppendTime(t *testing.T) {
	got, _, parseErr := model.Parse(batchtest.Data(0, 1).LogAppendTime(7).Bytes())
	require.Nil(t, parseErr)
	records, err := got[0].Records()
	require.NoError(t, err)
	require.EqualValues(t, 7, records[0].Timestamp)
	require.EqualValues(t, 7, records[1].Timestamp)
}

func TestEncodeRoundTrip(t *testing.T) {
	now := time.UnixMilli(1_700_000_000_000)
	for _, codec := range []kgo.CompressionCodec{
		kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
	} {
		w := model.ProduceBatch{
			ProducerID: 7, Epoch: 3, BaseSequence: 5, Transactional: true, Codec: codec, Timestamp: now,
			Values: [][]byte{[]byte("a"), nil, bytes.Repeat([]byte("c"), 1000)}, Keys: [][]byte{nil, []byte("k"), nil},
		}
		raw, err := w.Encode()
		require.NoError(t, err)
		got, tail, parseErr := model.Parse(raw)
		require.Nil(t, parseErr)
		require.Zero(t, tail)
		require.Len(t, got, 1)
		b := got[0]
		require.True(t, b.CRCValid && b.Transactional() && !b.Control())
		require.EqualValues(t, 7, b.ProducerID)
		require.EqualValues(t, 3, b.Epoch)
		require.EqualValues(t, 5, b.BaseSequence)
		require.EqualValues(t, 2, b.Last)
		records, err := b.Records()
		require.NoError(t, err)
		for i, r := range records {
			require.Equal(t, model.Record{Offset: int64(i), Timestamp: now.UnixMilli(), Key: w.Keys[i], Value: w.Values[i]}, r)
		}
	}
}

// A small payload can expand to gigabytes. Records must reject it without
// allocating the decompressed size.
func TestDecompressionBombsAreRejected(t *testing.T) {
	const limit, size = 16 << 20, 1 << 30
	plain := make([]byte, limit+1)
	for _, c := range []batchtest.Codec{batchtest.Gzip, batchtest.LZ4, batchtest.Snappy, batchtest.Xerial, batchtest.Zstd, batchtest.ZstdStream} {
		t.Run(c.String(), func(t *testing.T) {
			payload := c.Compress(plain)
			if c != batchtest.Snappy && c != batchtest.Xerial { // the other formats allow concatenated frames
				payload = bytes.Repeat(payload, size/limit)
			}
			raw := batchtest.Data(0, 0).Codec(c).Payload(payload).Bytes()
			got, _, parseErr := model.Parse(raw)
			require.Nil(t, parseErr)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			_, err := got[0].Records()
			runtime.ReadMemStats(&after)
			require.ErrorIs(t, err, kgo.ErrMaxDecompress)
			// The bound leaves room for a growing buffer to be reallocated several
			// times.
			require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(size), "bytes allocated")
		})
	}
}

// batchAtMaxOffset returns a batch at offset math.MaxInt64.
func batchAtMaxOffset() batchtest.Batch {
	return batchtest.Data(0, 0).Set(0, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff)
}

// Parse must reject these headers before any code allocates or loops based on
// their values.
func TestParseRejectsImpossibleHeaders(t *testing.T) {
	for _, c := range []struct {
		name  string
		batch batchtest.Batch
		want  string
	}{
		{"count exceeds the batch size", batchtest.Data(0, 0).OverrideLastOffsetDelta(math.MaxInt32 - 1).OverrideCount(math.MaxInt32), "header declares 2147483647 records in 19 bytes"},
		{"count exceeds the decompression limit", batchtest.Data(0, 0).Codec(batchtest.Zstd).OverrideLastOffsetDelta(math.MaxInt32 - 1).OverrideCount(math.MaxInt32), "header declares 2147483647 records in 16777216 bytes"},
		{"next offset overflows", batchAtMaxOffset(), "invalid last offset delta 0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, _, parseErr := model.Parse(c.batch.Bytes())
			require.Empty(t, got)
			require.NotNil(t, parseErr)
			require.Equal(t, c.want, parseErr.Reason)
		})
	}
}

// Parse cannot verify the record count of a compressed batch, so Offsets must
// return only the records that are present.
func TestOffsetsDecodesCompressedBatches(t *testing.T) {
	got, _, parseErr := model.Parse(batchtest.Data(5, 7).Codec(batchtest.Zstd).OverrideLastOffsetDelta(999_999).OverrideCount(1_000_000).Bytes())
	require.Nil(t, parseErr)
	offsets, err := got[0].Offsets()
	require.Error(t, err)
	require.Equal(t, []int64{5, 6, 7}, offsets)
}

// The largest header count that fits in the record is accepted. One more is
// rejected before the headers are allocated.
func TestRecordHeaderCountLimit(t *testing.T) {
	const size = 1 << 20
	record := func(headers int64) []byte {
		body := []byte{0, 0, 0, 1, 1} // attributes, deltas, no key, no value
		body = binary.AppendVarint(body, headers)
		body = append(body, make([]byte, size)...) // headers with an empty key and value
		return append(binary.AppendVarint(nil, int64(len(body))), body...)
	}
	read := func(headers int64) ([]model.Record, error) {
		got, _, parseErr := model.Parse(batchtest.Data(0, 0).Payload(record(headers)).Bytes())
		require.Nil(t, parseErr)
		return got[0].Records()
	}
	records, err := read(size / 2)
	require.NoError(t, err)
	require.Len(t, records[0].Headers, size/2)
	_, err = read(size/2 + 1)
	require.ErrorContains(t, err, "header count exceeds the record size")
}
