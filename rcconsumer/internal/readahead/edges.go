package readahead

import (
	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/pass"
)

// A range may be used only if no record lies between the position and its first batch. Its own response proves
// that from its fetch offset on, and below that only for a batch without missing offsets. On a compacted topic, most
// guesses would thus need a second request for their first batch.
//
// But the previous range usually ends in a truncated batch. If that has the offset, size and CRC of the
// next range's first batch, the two ranges are adjacent.

// batchID is the start of a batch's header, up to the CRC. The zero value is no batch.
type batchID [21]byte

func idOf(batch []byte) (id batchID) {
	if len(batch) >= len(id) {
		copy(id[:], batch)
	}
	return id
}

// Edges describes how a response begins and ends.
type Edges struct {
	// Of its first batch:
	base, bytes int64
	first       batchID
	sparse      bool // it lacks a record for some of its offsets

	start     int64 // base, or the result of FindStart
	truncated batchID
}

// FindStart is for a plan that confirms gaps. It may decode the first batch, whose header can hide a gap.
func (e *Edges) FindStart(records []byte, offset int64) {
	if first, _, err := batchdecode.NextUnchecked(records); err == nil {
		e.start = pass.StartOf(first, offset)
	}
}

// precedes reports whether the batch after e is the first of next.
func (e *Edges) precedes(next *Edges) bool {
	return e.truncated != batchID{} && e.truncated == next.first
}
