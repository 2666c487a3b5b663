package segment

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"math"
)

// indexEntryLen is the size of a version and four offsets or IDs.
const indexEntryLen = 34

// IndexEntry is an aborted transaction in a .txnindex file. It belongs to the segment
// that holds its marker.
type IndexEntry struct {
	ProducerID       int64
	FirstOffset      int64
	LastOffset       int64 // of the abort marker
	LastStableOffset int64 // once the marker is replicated

	File     string // empty for a recomputed entry
	Position int64  // in File, in bytes
}

// IndexEntry returns the entry that a broker writes for t, if it writes one.
func (t *Transaction) IndexEntry() (e IndexEntry, ok bool) {
	e = IndexEntry{ProducerID: t.ProducerID, FirstOffset: t.openSince(), LastOffset: t.MarkerOffset, LastStableOffset: t.LastStableOffset}
	return e, t.Outcome == Aborted && e.FirstOffset < t.MarkerOffset
}

// AppendTo appends the entry in the format of a .txnindex file.
func (e IndexEntry) AppendTo(dst []byte) []byte {
	dst = append(dst, 0, 0) // version
	for _, field := range []int64{e.ProducerID, e.FirstOffset, e.LastOffset, e.LastStableOffset} {
		dst = binary.BigEndian.AppendUint64(dst, uint64(field))
	}
	return dst
}

// Index iterates over the entries of all .txnindex files, unchecked. An unreadable
// entry yields a problem instead.
func (l *Log) Index() iter.Seq2[IndexEntry, *Problem] { return indexEntries(l.segments) }

func indexEntries(segments []*logSegment) iter.Seq2[IndexEntry, *Problem] {
	return func(yield func(IndexEntry, *Problem) bool) {
		for _, s := range segments {
			if !s.newIndexReader().each(yield) {
				return
			}
		}
	}
}

// ReadIndex is like [Log.Index] for one file.
func ReadIndex(path string) iter.Seq2[IndexEntry, *Problem] {
	return func(yield func(IndexEntry, *Problem) bool) {
		f := openFile(path)
		defer f.close()
		newIndexReader(f).each(yield)
	}
}

type indexReader struct {
	file
	in       *bufio.Reader // nil at the end
	position int64
	version  uint16 // of the last entry read
	failed   bool   // its remaining entries are unknown
}

// newIndexReader reads to the current end of the file, because a broker appends an
// entry after its marker.
func newIndexReader(f file) *indexReader {
	return &indexReader{file: f.limited(), in: bufio.NewReader(io.NewSectionReader(f.f, 0, math.MaxInt64))}
}

func (s *logSegment) newIndexReader() *indexReader {
	if errors.Is(s.index.err, fs.ErrNotExist) { // normal if nothing was aborted
		return &indexReader{file: s.index}
	}
	return newIndexReader(s.index)
}

// reopen continues in f, which has grown or appeared since the reader reached its end.
func (r *indexReader) reopen(f file) {
	r.file = f.limited()
	r.in = bufio.NewReader(io.NewSectionReader(f.f, r.position, math.MaxInt64-r.position))
}

func (r *indexReader) each(yield func(IndexEntry, *Problem) bool) bool {
	for {
		e, problem, ok := r.read()
		if ok && problem == nil && r.version != 0 {
			problem = r.unknownVersion(e)
		}
		if !ok || !yield(e, problem) {
			return !ok
		}
	}
}

// read returns the next entry or problem. ok is false at the end. The caller must check r.version.
func (r *indexReader) read() (e IndexEntry, problem *Problem, ok bool) {
	if r.in == nil {
		return e, nil, false
	}
	e.File = r.path
	e.Position = r.position
	raw, err := r.in.Peek(indexEntryLen)
	if err = cmp.Or(r.err, err); err != nil {
		r.in = nil
		if !errors.Is(err, io.EOF) {
			r.failed = true
			return e, unreadable(r.path, -1, err), true
		}
		return e, e.problem(fmt.Sprintf("incomplete entry of %d bytes", len(raw)), "the broker ignores it"), len(raw) > 0
	}
	e.ProducerID = int64At(raw, 2)
	e.FirstOffset = int64At(raw, 10)
	e.LastOffset = int64At(raw, 18)
	e.LastStableOffset = int64At(raw, 26)
	r.version = binary.BigEndian.Uint16(raw)
	_, _ = r.in.Discard(indexEntryLen) // it is buffered
	r.position += indexEntryLen
	return e, nil, true
}

func (r *indexReader) unknownVersion(e IndexEntry) *Problem {
	return e.problem(fmt.Sprint("unknown entry version ", r.version), "read_committed fetches may fail")
}

// peekLastOffset returns the last offset of the next entry, or -1.
func (r *indexReader) peekLastOffset() int64 {
	if raw, err := r.in.Peek(indexEntryLen); err == nil {
		return int64At(raw, 18)
	}
	return -1
}

func (e IndexEntry) problem(reason, effect string) *Problem {
	return &Problem{File: e.File, Position: e.Position, Corrupt: true, Reason: reason, Effect: effect, Kind: KindWrongIndex, Index: newIndexFault(e.File)}
}
