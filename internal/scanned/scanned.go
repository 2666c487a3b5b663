// Package scanned describes record batches whose headers have been read, and whose records have not been decoded.
package scanned

import (
	"sort"

	"example.com/readcommitted/abortset"
)

// Info holds the header fields that [abortset.Batch] lacks. It has no pointers, so a slice of it needs no write
// barriers and cannot retain a response.
type Info struct {
	Position   uint32 // in the response
	Size       uint32
	Epoch      int32 // of the partition's leader
	Records    int32 // -1 for message formats v0 and v1
	Compressed bool
	// BaseUnknown is set if a proxy may have rebuilt the batch, so that its base offset is only an upper bound.
	BaseUnknown bool
	Stated      bool // an operator's entry decides it
}

// Batches holds consecutive batches. The last three slices have one element per batch.
type Batches struct {
	Records  []byte
	Start    int // the position of the first batch in Records
	Infos    []Info
	Headers  []abortset.Batch
	Verdicts []abortset.Verdict
}

// End returns the offset after the last batch.
func (b *Batches) End() int64 { return b.Headers[len(b.Headers)-1].LastOffset + 1 }

// Size returns the bytes of the batches.
func (b *Batches) Size() int { return SizeOf(b.Infos) }

// SizeFrom returns the bytes of the batches that reach an offset.
func (b *Batches) SizeFrom(offset int64) int64 {
	return int64(SizeOf(b.Infos[IndexOf(b.Headers, offset):]))
}

// NeedsMarker reports whether batch i has records of a transaction. Compaction can keep an emptied batch longer than
// its marker. Kafka accepts a transactional batch without a producer ID, and writes no marker for it.
func (b *Batches) NeedsMarker(i int) bool {
	h := &b.Headers[i]
	return h.Kind == abortset.Transactional && h.ProducerID >= 0 && b.Infos[i].Records != 0
}

// Split returns the first n batches, and the others.
func (b *Batches) Split(n int) (first, rest Batches) {
	first = Batches{Records: b.Records, Start: b.Start, Infos: b.Infos[:n], Headers: b.Headers[:n], Verdicts: b.Verdicts[:n]}
	return first, Batches{Records: b.Records, Start: b.Start + first.Size(), Infos: b.Infos[n:], Headers: b.Headers[n:], Verdicts: b.Verdicts[n:]}
}

// IndexOf returns the index of the first batch that reaches an offset.
func IndexOf(headers []abortset.Batch, offset int64) int {
	return sort.Search(len(headers), func(i int) bool { return headers[i].LastOffset >= offset })
}

// SizeOf returns the bytes of consecutive batches of one response.
func SizeOf(batches []Info) int {
	if len(batches) == 0 {
		return 0
	}
	last := &batches[len(batches)-1]
	return int(last.Position + last.Size - batches[0].Position)
}
