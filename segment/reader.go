package segment

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"

	"example.com/readcommitted/batchdecode"
)

// Positions in a batch. The first three apply to all message formats.
const (
	lengthAt    = 8
	logOverhead = 12 // the offset and length fields
	magicAt     = 16
	crcAt       = 17
	lastDeltaAt = 23
)

const (
	readSize = 256 << 10 // fits in a CPU cache
	// maxUncheckedSize is the largest batch that is buffered before its CRC confirms
	// its length.
	maxUncheckedSize = 4 << 20
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	errCRC     = errors.New("CRC mismatch")
)

func int64At(b []byte, at int) int64 { return int64(binary.BigEndian.Uint64(b[at:])) }

// batchReader reads the batches of one .log file.
type batchReader struct {
	file
	next, limit int64 // bounds of the remaining offsets
	active      bool  // the last segment, whose end may be unfinished
	compacted   bool  // a batch showed that the segment was cleaned
	detached    bool  // the file may not be the active segment after all
	zeroTail    bool

	position    int64
	buf, window []byte // window holds the bytes from position on
	batch       Batch
}

func newBatchReader(f file, base, limit int64, buf []byte) *batchReader {
	return &batchReader{file: f, next: base, limit: limit, buf: buf}
}

// survey returns the offset after the segment's valid batches, and whether they were
// compacted.
func (s *logSegment) survey() (end int64, compacted bool) {
	r := newBatchReader(s.log, s.base, math.MaxInt64, nil)
	for {
		if b, _ := r.read(); b == nil {
			return r.next, r.compacted
		}
	}
}

// read returns the next batch or problem, or neither at the end. The batch is valid
// until the next call.
func (r *batchReader) read() (*Batch, *Problem) {
	if r.err == nil && r.position >= r.size {
		return nil, nil
	}
	if err := r.parse(); err != nil {
		return nil, r.recover(err)
	}
	b := &r.batch
	b.File = r.path
	b.Position = r.position
	r.compacted = r.compacted || b.FirstOffset > r.next || b.Compacted()
	r.next = b.LastOffset() + 1
	r.skip(int64(len(b.Bytes())))
	return b, nil
}

// peek returns the next n bytes, or fewer at the end of the file or after an error.
func (r *batchReader) peek(n int64) []byte {
	left := max(0, r.size-r.position)
	n = min(n, left)
	if n > int64(len(r.window)) && r.err == nil {
		r.fill(min(max(n, readSize), left))
	}
	return r.window[:min(n, int64(len(r.window)))]
}

func (r *batchReader) windowEnd() int64 { return r.position + int64(len(r.window)) }

// fill extends the window to n bytes.
func (r *batchReader) fill(n int64) {
	if n > int64(len(r.buf)) {
		r.buf = make([]byte, n)
	}
	kept := copy(r.buf, r.window)
	read, err := r.f.ReadAt(r.buf[kept:n], r.windowEnd())
	r.window = r.buf[:kept+read]
	r.err = err
	if errors.Is(err, io.EOF) { // a broker trims a preallocated segment
		r.size = r.windowEnd()
		r.err = nil
	}
}

func (r *batchReader) skip(n int64) {
	r.position += n
	r.window = r.window[min(n, int64(len(r.window))):]
}

// atEnd reports whether no batch follows the last one read, which stays valid.
func (r *batchReader) atEnd() bool { return r.zerosFrom(r.position) }

// declaredSize returns the size of the next batch according to its length field.
func (r *batchReader) declaredSize() int64 {
	header := r.peek(logOverhead)
	if len(header) < logOverhead {
		return logOverhead
	}
	return logOverhead + int64(binary.BigEndian.Uint32(header[lengthAt:]))
}

// parse decodes the batch at the position into r.batch.
func (r *batchReader) parse() error {
	size := r.declaredSize()
	if size > r.size-r.position {
		size = batchdecode.HeaderLen // enough to tell an invalid header from a truncated batch
	} else if size > maxUncheckedSize && !r.crcMatches(size) {
		return errCRC
	}
	data := r.peek(size + logOverhead)
	following := data[min(size, int64(len(data))):]
	raw, _, err := batchdecode.Next(data[:len(data)-len(following)])
	if err == nil {
		r.batch, err = NewBatch(raw)
	}
	switch b := &r.batch; {
	case err != nil:
		return err
	case b.FirstOffset < r.next:
		return fmt.Errorf("offsets out of order: the batch starts at %d, below %d", b.FirstOffset, r.next)
	case b.LastOffset() >= r.limit:
		return fmt.Errorf("offsets out of order: the batch ends at %d, beyond its segment", b.LastOffset())
	case b.FirstOffset > r.next && startsWithin(following, r.next, b.LastOffset()): // no CRC covers a base offset
		return fmt.Errorf("offsets out of order: the batch ends at %d, but the next one starts at %d", b.LastOffset(), int64At(following, 0))
	}
	return nil
}

// startsWithin reports whether a header has a base offset above from and up to last.
func startsWithin(header []byte, from, last int64) bool {
	return len(header) == logOverhead && from < int64At(header, 0) && int64At(header, 0) <= last
}

// crcMatches checks the next size bytes as one batch, without buffering them.
func (r *batchReader) crcMatches(size int64) bool {
	header := r.peek(batchdecode.HeaderLen)
	if len(header) < batchdecode.HeaderLen {
		return false
	}
	at := int64(crcAt)
	hash := crc32.New(castagnoli)
	if header[magicAt] < 2 {
		at = logOverhead
		hash = crc32.NewIEEE()
	}
	_, err := io.Copy(hash, io.NewSectionReader(r.f, r.position+at+crc32.Size, size-at-crc32.Size))
	return err == nil && hash.Sum32() == binary.BigEndian.Uint32(header[at:])
}

// recover describes why the bytes at the position are no batch. It continues after
// them only if their length field leads to a valid batch: a search could find one
// inside a record's value.
func (r *batchReader) recover(cause error) *Problem {
	end := r.position
	p := &Problem{File: r.path, Position: end}
	size := r.declaredSize()
	left := r.size - r.position
	switch {
	case r.err != nil:
		p = unreadable(r.path, r.position, r.err)
		if r.position == 0 {
			p.Position = -1
		}
	case r.zerosFrom(r.position):
		r.zeroTail = true
		p.Reason = fmt.Sprintf("preallocated tail of %d zero bytes", left)
	case r.active && r.isTorn(cause, size, left):
		p.Reason = fmt.Sprintf("torn tail: the last batch is incomplete; %d bytes ignored", left)
		if r.detached {
			p.Doubt = MissingData
			p.Reason += "; the file is truncated unless it was the active segment"
		}
	default:
		if errors.Is(cause, batchdecode.ErrTruncated) {
			cause = fmt.Errorf("truncated batch or corrupt length: %d bytes declared", size)
		}
		p.Corrupt = true
		p.Kind = KindCorruptBatch
		r.skip(size)
		if r.parse() == nil {
			p.Reason = fmt.Sprintf("%v; %d bytes skipped", cause, size)
			r.next = r.batch.FirstOffset
			return p
		}
		p.Reason = fmt.Sprintf("%v; the last %d bytes of the file are skipped", cause, left)
	}
	r.size = end
	r.position = end
	r.err = nil
	return p
}

// isTorn tells an unfinished write from corruption.
func (r *batchReader) isTorn(cause error, size, left int64) bool {
	if size < left { // the file may be preallocated, and may have been written meanwhile
		again := newBatchReader(r.file, r.next, r.limit, nil)
		again.position = r.position
		return r.zerosFrom(r.position+size-1) || again.parse() == nil
	}
	rest := r.peek(maxUncheckedSize)
	if !errors.Is(cause, batchdecode.ErrTruncated) || len(rest) < batchdecode.HeaderLen {
		return errors.Is(cause, batchdecode.ErrTruncated)
	}
	// With a corrupt length, the batch ends at the next base offset or with the file.
	next := binary.BigEndian.AppendUint64(nil, binary.BigEndian.Uint64(rest)+uint64(binary.BigEndian.Uint32(rest[lastDeltaAt:]))+1)
	for at := bytes.Index(rest, next); at >= 0; at = bytes.Index(rest, next) {
		if _, _, err := batchdecode.Next(rest[at:]); err == nil {
			return false
		}
		rest = rest[at+1:]
	}
	return int64At(r.window, 0) == r.next && !r.crcMatches(left)
}

func (r *batchReader) zerosFrom(position int64) bool {
	buf := make([]byte, 32<<10)
	tail := io.NewSectionReader(r.f, position, max(0, r.size-position))
	for {
		n, err := tail.Read(buf)
		if zeros := bytes.Count(buf[:n], []byte{0}) == n; !zeros || err != nil {
			return zeros && errors.Is(err, io.EOF)
		}
	}
}
