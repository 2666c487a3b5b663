package codec

import (
	"bytes"
	"encoding/binary"
	"io"

	"github.com/klauspost/compress/gzip"
)

// minGzip is the size of a member without data: header 10, an empty block 2,
// trailer 8.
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
	// The trailer has the size of the last member modulo 2^32. That is the
	// whole output when there is one member, as there nearly always is.
	size := binary.LittleEndian.Uint32(src[len(src)-4:])
	return d.readAll(dst, r, hint(uint64(size), src, limit), limit)
}
