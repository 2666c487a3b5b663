package pass

import (
	"encoding/binary"
	"errors"
	"fmt"

	"example.com/readcommitted/batchdecode"
)

// This file finds corrupt base offsets, which no CRC covers.
//
// Suppose a flipped bit turns 3 into 67. That batch looks like one after a compacted gap, and a reader that accepts it
// skips the offsets 4 to 67. Only the batches after it, or the high watermark, show the fault:
//
//	stored    2  3   4  5
//	raised    2  67  4  5     4 overlaps 67, and would not fit between 67 and 5
//	lowered   2  3   0  5     0 overlaps 3, and would fit between 3 and 5
//
// A healthy log has no overlap, however it was compacted. A rebuilt batch has none either, because it keeps its last offset.

// errBeyondEnd marks the only fault that can be transient. See [IsBeyondEnd].
var errBeyondEnd = errors.New("beyond the high watermark")

// IsBeyondEnd reports whether err rests only on the high watermark of a response. A broker may have taken that before
// it read the batches, so the next response can disprove the error.
func IsBeyondEnd(err error) bool { return errors.Is(err, errBeyondEnd) }

// responseBounds holds the offsets between which a response's batches are expected.
type responseBounds struct {
	fetchOffset   int64
	highWatermark int64 // 0 or -1 if unknown
}

// overlap describes a batch that begins at or below the last offset of the batch before it. One of the two has a
// corrupt base offset.
type overlap struct {
	first, second int64 // their base offsets
	third         int64 // that of the next batch, or -1 if the response does not show it
	// proven is set if the second batch cannot have been lowered, because the log has no room for it after the first.
	proven bool
}

// baseOffsetOf also reads a truncated batch. It returns -1 if that is too short.
func baseOffsetOf(batch []byte) int64 {
	if len(batch) < 8 {
		return -1
	}
	return int64(binary.BigEndian.Uint64(batch))
}

func offsetCount(b Batch) int64 { return b.LastOffset() - b.BaseOffset() + 1 }

// overlapAfter compares a batch with the rest of its response. It ignores an overlap for which the second batch is to
// blame: no batch precedes offset 0, and a first batch at the fetch offset is where it is expected, unless the second
// one is lower still. The log may have an offset twice (KAFKA-7866).
func (r responseBounds) overlapAfter(first Batch, rest []byte) (o overlap, found bool) {
	o = overlap{first: first.BaseOffset(), second: baseOffsetOf(rest), third: -1}
	if o.second <= 0 || o.second > first.LastOffset() || (o.first == r.fetchOffset && o.first <= o.second) {
		return o, false
	}

	count := int64(1) // at least, if the second batch is truncated
	if second, after, err := batchdecode.NextUnchecked(rest); err == nil {
		count = offsetCount(second)
		if third := baseOffsetOf(after); third > second.LastOffset() {
			o.third = third
		}
	}
	switch {
	case o.third >= 0:
		o.proven = o.third-count <= first.LastOffset()
	case r.highWatermark > max(r.fetchOffset, o.second):
		o.proven = r.highWatermark-count <= first.LastOffset()
	}
	return o, true
}

// skipRaised removes a first batch that belongs below the fetch offset, although its header says otherwise. Kafka
// searches by the headers, and so begins with a raised batch even after a seek past it.
func (r responseBounds) skipRaised(records []byte) []byte {
	if len(records) == 0 { // the error would cost an allocation
		return records
	}
	first, rest, err := batchdecode.NextUnchecked(records)
	if err != nil {
		return records
	}
	// Without the proof, the first batch may be intact, and its records would be lost without an error.
	o, found := r.overlapAfter(first, rest)
	if !found || !o.proven || o.second > r.fetchOffset {
		return records
	}
	// If both batches are in order and have the fetch offset, the log may have that offset twice.
	if o.first <= o.second && o.second < r.fetchOffset && (o.third < 0 || r.fetchOffset < o.third) {
		return records
	}
	return rest
}

// checkBase verifies the base offset of a batch, given the rest of its response. end follows the previous batch, and is
// 0 for the first. A batch that begins at end needs no check.
func (r responseBounds) checkBase(b Batch, end int64, rest []byte) error {
	base := b.BaseOffset()
	if base < end {
		// The position would move back, and repeat records.
		return baseOffsetError(base, b.LastOffset(), fmt.Errorf("not above the previous batch's last offset %d", end-1))
	}

	from := max(end, r.fetchOffset)
	followsGap := base > from
	o, overlaps := r.overlapAfter(b, rest)
	fitsBefore := overlaps && offsetCount(b) <= o.second-end
	switch {
	case fitsBefore && (o.proven || followsGap):
		// Without the proof, either batch may be the corrupt one, so neither is returned.
		return baseOffsetError(from, o.lastToSkip(from), fmt.Errorf("%d, but the next batch begins at %d", base, o.second))
	case followsGap && r.passesEnd(b, from):
		// Nothing shows where the next batch begins, so no offset is safe to skip to.
		return baseOffsetError(from, -1, fmt.Errorf("%d, so the batch ends %w %d", base, errBeyondEnd, r.highWatermark))
	default:
		return nil
	}
}

// lastToSkip returns the last offset that a reader at from must give up, or -1 if that is unknown.
func (o overlap) lastToSkip(from int64) int64 {
	next := o.second
	switch {
	case o.first == o.second: // a Fetch at the second batch would take the first for it
		next = o.third
	case !o.proven && o.third >= 0: // a Fetch at the second batch would have the same doubt
		next = o.third
	}
	if next <= from {
		return -1
	}
	return next - 1
}

// passesEnd reports whether a batch, or the gap before it, crosses the high watermark. A batch that was written during
// the Fetch does not: it begins at the high watermark, or follows one that does.
func (r responseBounds) passesEnd(b Batch, from int64) bool {
	return from < r.highWatermark && r.highWatermark <= b.LastOffset() && b.BaseOffset() != r.highWatermark
}

func baseOffsetError(first, last int64, cause error) error {
	return &batchdecode.Error{BaseOffset: first, LastOffset: last, Field: "base offset", Err: fmt.Errorf("%w: %w", batchdecode.ErrCorrupt, cause)}
}

// BatchReader returns the batches of a response, and checks their CRCs and their order as a scan does.
type BatchReader struct {
	bounds responseBounds
	rest   []byte
	end    int64 // follows the previous batch
}

// NewBatchReader returns a reader of records that were fetched at an offset.
func NewBatchReader(records []byte, fetchOffset int64) *BatchReader {
	bounds := responseBounds{fetchOffset: fetchOffset}
	return &BatchReader{bounds: bounds, rest: bounds.skipRaised(records)}
}

// Next returns the next batch. After the last whole one, the error wraps [batchdecode.ErrTruncated].
func (r *BatchReader) Next() (Batch, error) {
	b, rest, err := batchdecode.Next(r.rest)
	if err == nil && b.BaseOffset() != r.end {
		err = r.bounds.checkBase(b, r.end, rest)
	}
	if err != nil {
		return Batch{}, err
	}
	r.rest = rest
	r.end = b.LastOffset() + 1
	return b, nil
}
