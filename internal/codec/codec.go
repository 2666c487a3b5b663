// Package codec decompresses the records of a Kafka batch, using
// klauspost/compress and pierrec/lz4.
//
// [New] returns the built-in decompressor, and [FromKgo] adapts a kgo
// decompressor. Both implement [batchdecode.Decompressor].
//
// Input that is empty, truncated or followed by other bytes is corrupt. As in
// Kafka, concatenated gzip members, zstd or lz4 frames, and xerial streams are
// accepted. Kafka's gzip reader also ignores bytes after the last member, but no
// producer is known to write any.
package codec

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"example.com/readcommitted/batchdecode"
)

// maxHintRatio is the highest compression ratio for which a declared size is
// preallocated. Above it, buffers are allocated as output is produced.
const maxHintRatio = 32

var errEmpty = errors.New("compressed data is empty")

// Decompressor supports all of Kafka's codecs and pools their state. It is safe
// for concurrent use.
type Decompressor struct {
	gzip    pool[gzipReader]
	zstd    *zstdDecoders
	scratch pool[[]byte]
}

var _ batchdecode.Decompressor = (*Decompressor)(nil)

// New returns a Decompressor. It does not need to be closed.
func New() *Decompressor {
	return &Decompressor{zstd: newZstdDecoders()}
}

// Decompress returns the decompressed contents of src in a new slice, or src
// itself for [batchdecode.CodecNone]. limit is the maximum output size in bytes;
// if it is 0 or less, [batchdecode.DefaultDecompressLimit] applies.
//
// The error wraps [batchdecode.ErrTooLarge] if the output exceeds limit,
// [batchdecode.ErrUnsupported] for an unknown codec, and
// [batchdecode.ErrCorrupt] otherwise. If the format declares the total size, it
// is checked against limit before allocating.
//
// Source: org.apache.kafka.common.compress.
func (d *Decompressor) Decompress(c batchdecode.Codec, src []byte, limit int) ([]byte, error) {
	out, err := d.DecompressInto(nil, c, src, limit)
	return slices.Clip(out), err
}

// DecompressInto is like [Decompressor.Decompress], but if the output fits in
// cap(dst) it returns dst[:n] with its capacity intact. It may overwrite all of
// dst's capacity even if the output does not fit.
func (d *Decompressor) DecompressInto(dst []byte, c batchdecode.Codec, src []byte, limit int) ([]byte, error) {
	if c == batchdecode.CodecNone {
		return src, nil
	}
	if limit <= 0 {
		limit = batchdecode.DefaultDecompressLimit
	}
	limit = min(limit, math.MaxInt-zstdMaxBlock-zstdSlack) // keep later additions from overflowing
	out, err := d.decompress(dst[:0], c, src, limit)
	if err == nil {
		return out, nil
	}
	if !errors.Is(err, batchdecode.ErrTooLarge) && !errors.Is(err, batchdecode.ErrUnsupported) {
		err = fmt.Errorf("%w: %w", batchdecode.ErrCorrupt, err)
	}
	return nil, fmt.Errorf("%s: %w", c, err)
}

func (d *Decompressor) decompress(dst []byte, c batchdecode.Codec, src []byte, limit int) ([]byte, error) {
	if len(src) == 0 {
		return nil, errEmpty
	}
	switch c {
	case batchdecode.CodecGzip:
		return d.decompressGzip(dst, src, limit)
	case batchdecode.CodecSnappy:
		return decompressSnappy(dst, src, limit)
	case batchdecode.CodecLZ4:
		return d.decompressLZ4(dst, src, limit)
	case batchdecode.CodecZstd:
		return d.decompressZstd(dst, src, limit)
	default:
		return nil, fmt.Errorf("%w: codec number %d", batchdecode.ErrUnsupported, uint8(c))
	}
}

// tooLarge returns the error for output that exceeds limit.
func tooLarge(limit int) error {
	return fmt.Errorf("%w of %d bytes", batchdecode.ErrTooLarge, limit)
}

// sizeHint returns the declared size if it is safe to preallocate, and 0 otherwise.
func sizeHint(declared uint64, src []byte, limit int) int {
	if declared > uint64(min(limit, maxSinglePass)) || declared > uint64(len(src))*maxHintRatio {
		return 0
	}
	return int(declared)
}
