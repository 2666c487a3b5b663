package batchdecode

import "strconv"

// Codec is a batch's compression type, stored in attribute bits 0-2.
type Codec uint8

// The codecs that Kafka defines.
const (
	CodecNone   Codec = 0
	CodecGzip   Codec = 1
	CodecSnappy Codec = 2
	CodecLZ4    Codec = 3
	CodecZstd   Codec = 4
)

const codecMask = 0x07

// String returns Kafka's name for the codec, or its number if it is unknown.
func (c Codec) String() string {
	switch c {
	case CodecNone:
		return "none"
	case CodecGzip:
		return "gzip"
	case CodecSnappy:
		return "snappy"
	case CodecLZ4:
		return "lz4"
	case CodecZstd:
		return "zstd"
	default:
		return strconv.Itoa(int(c))
	}
}

// A Decompressor decompresses the records of a batch.
type Decompressor interface {
	// Decompress returns the decompressed contents of src. Records alias the
	// result, so the implementation must not reuse it. Decompress must not modify
	// src or trust a size declared in src when allocating. If the output would
	// exceed limit bytes, it must return an error that wraps [ErrTooLarge].
	//
	// Errors that wrap neither ErrTooLarge nor [ErrUnsupported] are reported as
	// [ErrCorrupt].
	Decompress(c Codec, src []byte, limit int) ([]byte, error)
}

// DefaultDecompressLimit is the default maximum size in bytes of a batch's
// decompressed records (1 GiB).
const DefaultDecompressLimit = 1 << 30
