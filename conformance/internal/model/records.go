package model

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync"

	"github.com/klauspost/compress/zstd"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/kgovalue"
)

// Record is a decoded record.
type Record struct {
	Offset    int64
	Timestamp int64 // Unix milliseconds
	Key       []byte
	Value     []byte
	Headers   []kmsg.Header
}

// maxDecompressed limits the decompressed size of a batch, in bytes. The
// checker's own batches are much smaller. Decoding small records or headers can
// take up to 20 times their encoded size in memory.
const maxDecompressed = 16 << 20

// Records decodes the records and verifies that their offsets ascend within the
// batch's range. Keys and values alias Raw or the decompressed data.
func (b *Batch) Records() ([]Record, error) {
	raw := b.Raw[batchHeaderSize:]
	if b.Codec() != 0 {
		plain, err := decompress(raw, b.Codec())
		if err != nil {
			return nil, err
		}
		raw = plain
	}
	records := make([]Record, 0, min(int(b.Count), len(raw)/minRecordSize))
	minOffset := b.Base
	for i := range b.Count {
		record, rest, err := nextRecord(raw)
		if err != nil {
			return records, fmt.Errorf("record %d: %w", i, err)
		}
		offset := b.Base + int64(record.OffsetDelta)
		if offset < minOffset || offset > b.Last {
			return records, fmt.Errorf("record %d: offset %d is outside %d..%d", i, offset, minOffset, b.Last)
		}
		minOffset = offset + 1
		timestamp := b.BaseTimestamp + record.TimestampDelta64
		if b.LogAppendTime() {
			timestamp = b.MaxTimestamp
		}
		records = append(records, Record{
			Offset:    offset,
			Timestamp: timestamp,
			Key:       record.Key, Value: record.Value, Headers: record.Headers,
		})
		raw = rest
	}
	if len(raw) > 0 {
		return records, fmt.Errorf("%d bytes after the last record", len(raw))
	}
	return records, nil
}

// Offsets returns the record offsets in ascending order. It skips decoding for
// an uncompressed batch without compaction gaps. A compressed batch is always
// decoded, because a few bytes can declare millions of records.
func (b *Batch) Offsets() ([]int64, error) {
	if b.Codec() == 0 && int64(b.Count) == b.Last-b.Base+1 {
		offsets := make([]int64, b.Count)
		for i := range offsets {
			offsets[i] = b.Base + int64(i)
		}
		return offsets, nil
	}
	records, err := b.Records()
	offsets := make([]int64, len(records))
	for i, r := range records {
		offsets[i] = r.Offset
	}
	return offsets, err
}

func nextRecord(raw []byte) (record kmsg.Record, rest []byte, err error) {
	size, n := binary.Varint(raw)
	if n <= 0 || size < 0 || size > int64(len(raw)-n) {
		return record, nil, errors.New("invalid record length")
	}
	end := n + int(size)
	if headerCountTooLarge(raw[n:end]) {
		return record, nil, errors.New("header count exceeds the record size")
	}
	if err := record.UnsafeReadFrom(raw[:end]); err != nil {
		return record, nil, err
	}
	return record, raw[end:], nil
}

// minRecordHeaderSize is one byte each for the key length and the value length.
const minRecordHeaderSize = 2

// headerCountTooLarge reports whether a record body, excluding its length
// prefix, declares more headers than could fit in it. The check is needed
// because kmsg allocates all headers before reading any. Other errors are left
// to kmsg.
func headerCountTooLarge(body []byte) bool {
	next := func() int64 {
		v, n := binary.Varint(body)
		body = body[max(n, 0):]
		return v
	}
	body = body[min(1, len(body)):] // attributes
	next()                          // timestamp delta
	next()                          // offset delta
	for range 2 {                   // key and value
		length := next()
		body = body[min(max(length, 0), int64(len(body))):]
	}
	count := next()
	return count > int64(len(body)/minRecordHeaderSize)
}

// decompressor is taken from a kgo client, which is the only way to get one with
// a size limit. The client never connects.
var decompressor = sync.OnceValue(func() kgo.Decompressor {
	client, err := kgo.NewClient(kgo.MaxDecompressBatchBytes(maxDecompressed))
	if err != nil {
		panic(err) // unreachable: the only option is a valid constant
	}
	defer client.Close()
	return kgovalue.WithDecompressor.Of(client) // wire.FromKgo has verified its type
})

func decompress(raw []byte, codec int8) (plain []byte, err error) {
	if kind := kgo.CompressionCodecType(codec); kind == kgo.CodecZstd {
		plain, err = decompressZstd(raw)
	} else {
		plain, err = decompressor().Decompress(raw, kind)
	}
	if err != nil {
		return nil, fmt.Errorf("codec %d: %w", codec, err)
	}
	return plain, nil
}

// decompressZstd uses a decoder of its own. kgo pools zstd decoders and closes them
// in a finalizer, and both are fatal for a decoder created in a synctest bubble.
func decompressZstd(raw []byte) ([]byte, error) {
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderLowmem(true), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxDecompressed))
	if err != nil {
		return nil, err
	}
	defer decoder.Close()
	plain, err := decoder.DecodeAll(raw, nil)
	if errors.Is(err, zstd.ErrDecoderSizeExceeded) {
		return nil, fmt.Errorf("%w: %w", kgo.ErrMaxDecompress, err)
	}
	return plain, err
}
