package codec

import (
	"bytes"
	"encoding/binary"
	"io"

	"github.com/pierrec/lz4/v4"
)

// The lz4 frame header: magic, flags, block descriptor, optional content size.
const (
	lz4Magic         = 0x184D2204
	lz4FlagsAt       = 4
	lz4ContentSizeAt = 6
	lz4ContentSize   = 1 << 3 // flag bit set if the content size is present
)

type lz4Reader struct {
	inner *lz4.Reader
	src   bytes.Reader
}

func (r *lz4Reader) Read(p []byte) (int, error) { return r.inner.Read(p) }

func (r *lz4Reader) rewind() error {
	r.inner.Reset(&r.src)
	_, err := r.src.Seek(0, io.SeekStart)
	return err
}

// decompressLZ4 creates a reader per call, because a reused reader would let
// linked blocks in a corrupt frame reference data from an earlier batch. The
// reader is small, and the lz4 package pools its buffers.
func (d *Decompressor) decompressLZ4(dst, src []byte, limit int) ([]byte, error) {
	declared := lz4DeclaredSize(src)
	if declared > uint64(limit) {
		return nil, tooLarge(limit)
	}
	r := &lz4Reader{inner: lz4.NewReader(nil)}
	r.src.Reset(src)
	defer r.inner.Reset(nil) // returns the buffers to the pool
	return d.readAll(dst, r, sizeHint(declared, src, limit), limit)
}

// lz4DeclaredSize returns the content size that the first frame declares, or 0 if it
// is absent. The reader verifies it.
func lz4DeclaredSize(src []byte) uint64 {
	if len(src) < lz4ContentSizeAt+8 || binary.LittleEndian.Uint32(src) != lz4Magic || src[lz4FlagsAt]&lz4ContentSize == 0 {
		return 0
	}
	return binary.LittleEndian.Uint64(src[lz4ContentSizeAt:])
}
