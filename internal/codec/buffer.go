package codec

import (
	"bytes"
	"errors"
	"io"
	"sync"
)

const (
	minScratch    = 64 << 10
	maxScratch    = 4 << 20 // larger buffers are not pooled
	maxEmptyReads = 100     // consecutive empty reads before io.ErrNoProgress

	// maxSinglePass limits how much output of unknown size is buffered. Larger
	// output is decoded twice: once to measure it, then into a buffer of that
	// size. Growing a buffer instead would allocate a multiple of the size, and
	// would allocate the full limit before rejecting an oversized batch.
	maxSinglePass = 32 << 20
)

// pool is a typed sync.Pool. The zero value is ready to use.
type pool[T any] struct{ p sync.Pool }

func (p *pool[T]) get() *T {
	if v, ok := p.p.Get().(*T); ok {
		return v
	}
	return new(T)
}

func (p *pool[T]) put(v *T) { p.p.Put(v) }

// putScratch returns b to the pool unless it exceeds maxScratch, so that one
// large batch does not pin memory indefinitely.
func (d *Decompressor) putScratch(slot *[]byte, b []byte) {
	if cap(b) > maxScratch {
		b = nil
	}
	*slot = b[:0]
	d.scratch.put(slot)
}

// reserve returns an empty, non-nil slice with room for size bytes: dst if it
// is large enough, otherwise a new one.
func reserve(dst []byte, size int) []byte {
	if dst != nil && cap(dst) >= size {
		return dst[:0]
	}
	return make([]byte, 0, size)
}

// stream is a decompressing reader that can be rewound.
type stream interface {
	io.Reader
	rewind() error
}

// readAll returns the output of s, in dst if it fits. expected is the probable
// size of the output, or 0 if unknown.
func (d *Decompressor) readAll(dst []byte, s stream, expected, limit int) ([]byte, error) {
	if err := s.rewind(); err != nil {
		return nil, err
	}
	if expected > cap(dst) {
		dst = make([]byte, 0, expected+1) // the extra byte lets fill see EOF
	}
	r := limitedReader{r: s, limit: limit}
	head, err := r.fill(dst)
	if err != nil || r.eof {
		return head, err
	}

	slot := d.scratch.get()
	scratch := reserve(*slot, minScratch)
	defer func() { d.putScratch(slot, scratch) }()
	chunks := append(make([][]byte, 0, 8), head)
	for chunk := scratch; ; chunk = make([]byte, min(r.total, maxScratch)) {
		if chunk, err = r.fill(chunk); err != nil {
			return nil, err
		}
		chunks = append(chunks, chunk)
		if r.eof {
			break
		}
		if r.total >= maxSinglePass {
			if err := r.discard(chunk); err != nil {
				return nil, err
			}
			return reread(s, r.total)
		}
	}
	overflow := r.total - len(head)
	if overflow == 0 && head != nil {
		return head, nil
	}
	if overflow >= cap(scratch) {
		scratch = reserve(scratch, min(2*overflow, maxScratch)) // for the next batch
	}
	return bytes.Join(chunks, nil), nil
}

// reread decodes s again after a first pass has verified it and found its size.
func reread(s stream, size int) ([]byte, error) {
	if err := s.rewind(); err != nil {
		return nil, err
	}
	out := make([]byte, size)
	_, err := io.ReadFull(s, out)
	return out, err
}

// limitedReader counts decompressed bytes and fails once they exceed the limit.
type limitedReader struct {
	r     io.Reader
	limit int
	total int
	eof   bool
}

// fill overwrites buf up to its capacity or the end of the stream. Unlike
// io.ReadFull it distinguishes that end from a truncated source.
func (l *limitedReader) fill(buf []byte) ([]byte, error) {
	buf = buf[:0]
	end := min(cap(buf), l.limit-l.total+1)
	for empty := 0; len(buf) < end && !l.eof; {
		n, err := l.r.Read(buf[len(buf):end])
		buf = buf[:len(buf)+n]
		l.total += n
		switch {
		case l.total > l.limit:
			return nil, tooLarge(l.limit)
		case errors.Is(err, io.EOF):
			l.eof = true
		case err != nil:
			return nil, err
		case n > 0:
			empty = 0
		case empty == maxEmptyReads:
			return nil, io.ErrNoProgress
		default:
			empty++
		}
	}
	return buf, nil
}

// discard counts the rest of the stream, using buf as scratch space.
func (l *limitedReader) discard(buf []byte) error {
	for !l.eof {
		if _, err := l.fill(buf); err != nil {
			return err
		}
	}
	return nil
}
