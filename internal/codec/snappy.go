package codec

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/klauspost/compress/s2"
)

// xerialMagic starts the Java client's snappy framing. It is followed by two
// int32 versions and then by chunks, each a big-endian int32 length and a raw
// block. No valid raw block starts with these bytes, because its first element
// would be a back-reference.
const xerialMagic = "\x82SNAPPY\x00"

const (
	xerialHeaderLen = len(xerialMagic) + 8
	xerialLengthLen = 4

	// maxSnappyRatio is snappy's maximum compression ratio: 3 bytes encode a
	// 64-byte copy.
	maxSnappyRatio = 22
)

var errXerial = errors.New("malformed xerial framing")

func decompressSnappy(dst, src []byte, limit int) ([]byte, error) {
	if bytes.HasPrefix(src, []byte(xerialMagic)) {
		return decompressXerial(dst, src, limit)
	}
	size, err := snappySize(src, limit, limit)
	if err != nil {
		return nil, err
	}
	return s2.Decode(reserve(dst, size), src)
}

// snappySize returns the decompressed size that a raw block declares. remaining
// is the unused part of limit.
func snappySize(block []byte, remaining, limit int) (int, error) {
	size, err := s2.DecodedLen(block)
	switch {
	case errors.Is(err, s2.ErrTooLarge), err == nil && size > remaining:
		return 0, tooLarge(limit)
	case err != nil:
		return 0, err
	case size > len(block)*maxSnappyRatio:
		return 0, fmt.Errorf("block of %d bytes cannot decompress to the declared %d", len(block), size)
	}
	return size, nil
}

// decompressXerial sums the declared chunk sizes first, so that it allocates
// once.
func decompressXerial(dst, src []byte, limit int) ([]byte, error) {
	total := 0
	for rest := src; len(rest) > 0; {
		block, next, err := nextXerial(rest)
		if err != nil {
			return nil, err
		}
		if block != nil {
			size, err := snappySize(block, limit-total, limit)
			if err != nil {
				return nil, err
			}
			total += size
		}
		rest = next
	}
	out := reserve(dst, total)
	for rest := src; len(rest) > 0; {
		block, next, err := nextXerial(rest)
		if err != nil {
			return nil, err
		}
		if block != nil {
			// out has enough capacity, so Decode writes directly into it.
			chunk, err := s2.Decode(out[len(out):], block)
			if err != nil {
				return nil, err
			}
			out = out[:len(out)+len(chunk)]
		}
		rest = next
	}
	return out, nil
}

// nextXerial returns the first block in b and the remaining bytes. If b starts
// with a stream header, which can repeat in concatenated streams, block is nil.
func nextXerial(b []byte) (block, rest []byte, err error) {
	if bytes.HasPrefix(b, []byte(xerialMagic)) {
		if len(b) < xerialHeaderLen {
			return nil, nil, errXerial
		}
		return nil, b[xerialHeaderLen:], nil
	}
	if len(b) < xerialLengthLen {
		return nil, nil, errXerial
	}
	size := int(int32(binary.BigEndian.Uint32(b)))
	b = b[xerialLengthLen:]
	if size < 0 || size > len(b) {
		return nil, nil, errXerial
	}
	return b[:size:size], b[size:], nil
}
