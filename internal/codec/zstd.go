package codec

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"
)

// Constants of the zstd format (RFC 8878).
const (
	zstdMaxBlock       = 128 << 10
	zstdBlockHeaderLen = 3
	zstdChecksumLen    = 4
	zstdBlockRaw       = 0
	zstdBlockRLE       = 1
	zstdBlockReserved  = 3
)

// minZstdBuffer is the minimum initial buffer size for output of unknown size.
const minZstdBuffer = 1 << 20

// maxZstdTrial is the largest buffer tried for output that may exceed
// maxSinglePass. A failed attempt costs up to three times the buffer size,
// because the decoder reallocates a full buffer before it reports the overflow.
const maxZstdTrial = 8 << 20

// maxZstdCountWindow is the largest window that countZstd allocates. It matches
// compression level 22 and libzstd's default limit for streams.
const maxZstdCountWindow = 128 << 20

var errZstdOverflow = errors.New("zstd output does not fit the buffer")

// zstdSlack is extra output capacity that lets the decoder use its fast path.
const zstdSlack = 64

// zstdSize holds the size information in the frame and block headers.
type zstdSize struct {
	bound  uint64 // upper bound on the decompressed size
	exact  bool   // every frame declares its content size
	window uint64 // largest window of any frame
}

// decompressZstd decodes directly into the result if the frames declare their
// content size. Other frames, such as the Java producer's, are decoded into dst
// if they fit. Otherwise they are decoded into a scratch buffer and copied, or
// measured first if they are large.
func (d *Decompressor) decompressZstd(dst, src []byte, limit int) ([]byte, error) {
	size, err := measureZstd(src, uint64(limit))
	switch {
	case err != nil:
		return nil, err
	case size.exact && size.bound > uint64(limit):
		return nil, tooLarge(limit)
	case size.exact, size.bound <= uint64(min(cap(dst), limit)):
		return d.decodeZstd(dst, src, int(size.bound))
	}
	if room := min(cap(dst), limit); room > 0 {
		// A full buffer has no distinct error, so any failure takes the general path.
		if out, err := d.zstd.decodeAll(src, dst[:0:room]); err == nil && (len(out) == 0 || &out[0] == &dst[:1][0]) {
			return dst[:len(out)], nil
		}
	}
	maxSize := int(min(size.bound, uint64(limit)))
	large := maxSize > maxSinglePass
	if large {
		maxSize = maxZstdTrial
	}
	out, err := d.growZstd(dst, src, size.bound, maxSize)
	switch {
	case !errors.Is(err, errZstdOverflow):
		return out, err
	case !large:
		return nil, tooLarge(limit)
	}
	n, err := countZstd(src, size, limit)
	if err != nil {
		return nil, err
	}
	return d.decodeZstd(dst, src, n)
}

// decodeZstd decodes a source whose output is at most size bytes. The output
// serves as the window, so no other large buffer is needed.
func (d *Decompressor) decodeZstd(dst, src []byte, size int) ([]byte, error) {
	if dst == nil || cap(dst) < size {
		if size > maxScratch {
			// A frame that understates its size fails one block too late. Leave
			// room for that block, or the decoder would copy the whole buffer.
			size += zstdMaxBlock
		}
		dst = make([]byte, 0, size+zstdSlack)
	}
	return d.zstd.decodeAll(src, dst)
}

// growZstd decodes into scratch buffers of increasing size and copies the
// output, to dst if it fits. It returns errZstdOverflow if the output exceeds
// maxSize.
//
// The decoder has no distinct error for a full buffer, so if the blocks could
// hold more data, every error except a checksum mismatch is treated as an
// overflow.
func (d *Decompressor) growZstd(dst, src []byte, bound uint64, maxSize int) ([]byte, error) {
	slot := d.scratch.get()
	buf := *slot
	defer func() { d.putScratch(slot, buf) }()
	for bufSize := max(minZstdBuffer, min(len(src), maxSize)*8); ; bufSize *= 8 {
		bufSize = min(bufSize, maxSize)
		buf = reserve(buf, bufSize+zstdSlack)
		out, err := d.zstd.decodeAll(src, buf[:0:bufSize+zstdSlack])
		full := err != nil && !errors.Is(err, zstd.ErrCRCMismatch)
		switch {
		case full && bufSize < maxSize:
			continue
		case full && bound > uint64(maxSize), len(out) > maxSize:
			return nil, errZstdOverflow
		case err != nil:
			return nil, err
		case dst == nil || cap(dst) < len(out):
			return bytes.Clone(out), nil
		default:
			return append(dst, out...), nil
		}
	}
}

// countZstd returns the size of the output while holding only one window of it.
// If the window is too large for that, the bound from the block headers is used
// as the size.
func countZstd(src []byte, size zstdSize, limit int) (int, error) {
	if size.window > maxZstdCountWindow {
		if size.bound > uint64(limit) {
			return 0, fmt.Errorf("%w: up to %d bytes with a window of %d", tooLarge(limit), size.bound, size.window)
		}
		return int(size.bound), nil
	}
	// This decoder is not reused because it would keep its window.
	z, err := zstd.NewReader(bytes.NewReader(src), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return 0, err
	}
	defer z.Close()
	r := limitedReader{r: z, limit: limit}
	err = r.discard(make([]byte, zstdMaxBlock))
	return r.total, err
}

// measureZstd reads the frame and block headers without decoding. It rejects a
// declared content size that exceeds limit or the capacity of the frame's
// blocks, so that such a size is never allocated.
func measureZstd(src []byte, limit uint64) (zstdSize, error) {
	size := zstdSize{exact: true}
	for len(src) > 0 {
		var h zstd.Header
		rest, err := h.DecodeAndStrip(src)
		if err != nil {
			return size, err
		}
		if h.Skippable {
			if uint64(h.SkippableSize) > uint64(len(rest)) {
				return size, io.ErrUnexpectedEOF
			}
			src = rest[h.SkippableSize:]
			continue
		}
		if h.HasFCS && h.FrameContentSize > limit {
			return size, tooLarge(int(limit))
		}
		var blocks uint64
		if blocks, src, err = measureZstdBlocks(rest, &h); err != nil {
			return size, err
		}
		switch {
		case !h.HasFCS:
			size.exact = false
		case h.FrameContentSize > blocks:
			return size, fmt.Errorf("frame declares %d bytes, but its blocks hold at most %d", h.FrameContentSize, blocks)
		default:
			blocks = h.FrameContentSize
		}
		size.bound += blocks
		size.window = max(size.window, h.WindowSize)
		if h.SingleSegment {
			size.window = max(size.window, h.FrameContentSize)
		}
	}
	return size, nil
}

// measureZstdBlocks returns an upper bound on a frame's decompressed size, and
// the bytes after the frame.
func measureZstdBlocks(b []byte, h *zstd.Header) (bound uint64, rest []byte, err error) {
	for last := false; !last; {
		if len(b) < zstdBlockHeaderLen {
			return 0, nil, io.ErrUnexpectedEOF
		}
		header := int(b[0]) | int(b[1])<<8 | int(b[2])<<16
		last = header&1 == 1
		size := header >> 3
		decoded := uint64(header >> 3)
		switch header >> 1 & 3 {
		case zstdBlockRaw:
		case zstdBlockRLE:
			size = 1
		case zstdBlockReserved:
			return 0, nil, errors.New("reserved zstd block type")
		default:
			decoded = zstdMaxBlock
		}
		b = b[zstdBlockHeaderLen:]
		if size > len(b) {
			return 0, nil, io.ErrUnexpectedEOF
		}
		b = b[size:]
		bound += min(decoded, zstdMaxBlock)
	}
	if h.HasCheckSum {
		if len(b) < zstdChecksumLen {
			return 0, nil, io.ErrUnexpectedEOF
		}
		b = b[zstdChecksumLen:]
	}
	return bound, b, nil
}
