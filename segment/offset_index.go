package segment

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sort"
	"strings"
)

const (
	offsetEntryLen = 8  // a relative offset and a position
	timeEntryLen   = 12 // a timestamp and a relative offset
)

// openCompanion opens another file of the segment. It counts as absent if the cleaner
// has replaced the segment since its log was opened.
func (s *logSegment) openCompanion(suffix string) file {
	stem, ok := strings.CutSuffix(s.log.path, ".log")
	if ok && s.log.err == nil {
		f := openFile(stem + suffix)
		opened, err := s.log.f.Stat()
		if current, statErr := os.Stat(s.log.path); err == nil && statErr == nil && os.SameFile(opened, current) {
			return f
		}
		f.close()
	}
	return file{err: fs.ErrNotExist}
}

// lastTimeIndexed returns the offset of the last .timeindex entry, or -1. A broker adds
// the batch with the highest timestamp when it closes a segment.
func (s *logSegment) lastTimeIndexed() int64 {
	f := s.openCompanion(".timeindex")
	defer f.close()
	var entry [timeEntryLen]byte
	if f.err != nil || f.size%timeEntryLen != 0 {
		return -1
	}
	if _, err := f.f.ReadAt(entry[:], f.size-timeEntryLen); err != nil || int64At(entry[:], 0) <= 0 { // empty or preallocated
		return -1
	}
	return s.base + int64(binary.BigEndian.Uint32(entry[8:]))
}

// offsetEntry returns entry i of f, the segment's .index. ok is false beyond the last one.
func (s *logSegment) offsetEntry(f file, i int) (offset, position int64, ok bool) {
	var entry [offsetEntryLen]byte
	_, err := f.f.ReadAt(entry[:], int64(i)*offsetEntryLen)
	position = int64(binary.BigEndian.Uint32(entry[4:]))
	preallocated := position == 0
	return s.base + int64(binary.BigEndian.Uint32(entry[:])), position, err == nil && !preallocated
}

// searchBound returns the highest upper bound up to offset with which a broker can search the
// transaction index. It takes its bounds from the offset index and the segments' base offsets.
// Beyond the last entry any bound counts as possible, because a copied index may be incomplete.
//
// Source: LogSegment.fetchUpperBoundOffset.
func (l *Log) searchBound(offset int64) int64 {
	at := l.segmentOf(offset)
	if at < 0 {
		return offset
	}
	s := l.segments[at]
	f := s.openCompanion(".index")
	defer f.close()
	above := sort.Search(int(f.size/offsetEntryLen), func(i int) bool {
		indexed, _, ok := s.offsetEntry(f, i)
		return !ok || indexed > offset
	})
	if _, _, ok := s.offsetEntry(f, above); !ok {
		return offset
	}
	if above == 0 {
		return s.base
	}
	if bound, _, ok := s.offsetEntry(f, above-1); ok {
		return bound
	}
	return offset
}

// offsetIndexCheck merges a segment's .index with its batches. A broker starts to
// search for an offset at the position of the last entry that is not above it, so each
// position must start a batch, and all batches before it must be below the entry's
// offset. Only the first wrong entry is reported. A nil check does nothing.
type offsetIndexCheck struct {
	file
	visitor Visitor
	base    int64
	in      *bufio.Reader // nil at the end

	read             int64 // bytes
	offset, position int64 // of the current entry
}

func newOffsetIndexCheck(s *logSegment, v Visitor) *offsetIndexCheck {
	c := &offsetIndexCheck{file: s.openCompanion(".index"), visitor: v, base: s.base, offset: -1}
	switch {
	case errors.Is(c.err, fs.ErrNotExist): // a broker rebuilds it
	case c.err != nil:
		v.report(*unreadable(c.path, -1, c.err))
	default:
		c.in = bufio.NewReader(c.f)
		c.advance()
	}
	return c
}

func (c *offsetIndexCheck) advance() {
	entry, err := c.in.Peek(offsetEntryLen)
	c.read += offsetEntryLen
	if err != nil {
		c.in = nil
		if !errors.Is(err, io.EOF) {
			c.visitor.report(*unreadable(c.path, -1, err))
		} else if len(entry) > 0 {
			c.reject(fmt.Sprintf("incomplete entry of %d bytes", len(entry)))
		}
		return
	}
	offset := c.base + int64(int32(binary.BigEndian.Uint32(entry)))
	position := int64(binary.BigEndian.Uint32(entry[4:]))
	_, _ = c.in.Discard(offsetEntryLen) // it is buffered
	switch {
	case position == 0: // preallocated
		c.in = nil
	case offset <= c.offset || position < c.position:
		c.reject(fmt.Sprintf("the entry for offset %d is out of order", offset))
	default:
		c.offset = offset
		c.position = position
	}
}

// batch takes the next batch's position, and the offset after the batch before it.
func (c *offsetIndexCheck) batch(position, next int64) {
	for c != nil && c.in != nil && c.position <= position {
		if c.position < position || c.offset < next {
			c.rejectPosition()
		} else {
			c.advance()
		}
	}
}

// end checks the remaining entries. Those of the active segment may be ahead of its log.
func (c *offsetIndexCheck) end(r *batchReader) {
	if c == nil || c.in == nil {
		return
	}
	aheadOfLog := c.position >= r.position && c.offset >= r.next
	if !r.active || !aheadOfLog {
		c.rejectPosition()
	}
}

func (c *offsetIndexCheck) rejectPosition() {
	c.reject(fmt.Sprintf("offset %d cannot be found from byte %d of the log", c.offset, c.position))
}

func (c *offsetIndexCheck) reject(reason string) {
	c.in = nil
	c.visitor.report(Problem{
		File: c.path, Position: c.read - offsetEntryLen, Corrupt: true, Reason: reason, Effect: "fetches may fail or skip records",
		Kind: KindWrongIndex, Index: newIndexFault(c.path),
	})
}

// stop ends the check, as after an unreadable batch.
func (c *offsetIndexCheck) stop() {
	if c != nil {
		c.in = nil
		c.close()
	}
}
