package codec

import (
	"bytes"
	"encoding/binary"
	"io"

	"github.com/klauspost/compress/gzip"
)

// minGzip is the size of an empty gzip member: a 10-byte header, a 2-byte block
// and an 8-byte trailer.
const minGzip = 20

type gzipReader struct {
	inner gzip.Reader
	src   bytes.Reader
}

func (r *gzipReader) Read(p []byte) (int, error) { return r.inner.Read(p) }

func (r *gzipReader) rewind() error {
	if _, err := r.src.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return r.inner.Reset(&r.src)
}

func (d *Decompressor) decompressGzip(dst, src []byte, limit int) ([]byte, error) {
	if len(src) < minGzip {
		return nil, io.ErrUnexpectedEOF
	}
	r := d.gzip.get()
	defer d.gzip.put(r)
	r.src.Reset(src)
	defer r.src.Reset(nil)
	// The trailer holds the size of the last member modulo 2^32. There is almost
	// always only one member, so this is usually the output size.
	size := binary.LittleEndian.Uint32(src[len(src)-4:])
	return d.readAll(dst, r, sizeHint(uint64(size), src, limit), limit)
}
