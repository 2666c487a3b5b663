package readahead

import (
	"math"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/pass"
)

// Extent describes the complete batches of one partition in a Fetch response.
type Extent struct {
	// The response is a valid one for every fetch offset in [First, End). First is the fetch
	// offset, or the base offset of the batch that contains it: a broker returns whole batches,
	// and no marker lies inside one, so both offsets get the same aborted transactions. That needs a
	// dense batch, because a proxy may have rebuilt any other without its earlier records.
	First, End int64
	Bytes      int64
	Batches    int // without control batches, unless there are no others
}

// Measure returns the extent of the records that were fetched at offset. It does not check
// CRCs.
func Measure(records []byte, offset int64) Extent {
	e, _ := MeasureRange(records, offset)
	return e
}

// MeasureRange is like Measure, and also returns the edges of the response.
func MeasureRange(records []byte, offset int64) (Extent, Edges) {
	e, edges := Extent{First: offset, End: offset}, Edges{}
	for len(records) > 0 { // the error at the end would cost an allocation
		b, rest, err := batchdecode.NextUnchecked(records)
		if err != nil {
			edges.truncated = idOf(records)
			break
		}
		records = rest
		if b.LastOffset() < e.End || b.LastOffset() == math.MaxInt64 {
			// A batch below the fetch offset or out of order covers nothing new, and the highest offset would overflow
			// End.
			continue
		}
		if e.Empty() {
			edges = Edges{base: b.BaseOffset(), start: b.BaseOffset(), bytes: int64(len(b.Bytes())), first: idOf(b.Bytes()), sparse: !pass.IsDense(b)}
		}
		if e.Empty() && !edges.sparse {
			e.First = max(0, min(offset, b.BaseOffset()))
		}
		e.End = b.LastOffset() + 1
		e.Bytes += int64(len(b.Bytes()))
		if !b.IsControl() {
			e.Batches++
		}
	}
	if !e.Empty() {
		e.Batches = max(1, e.Batches)
	}
	return e, edges
}

// Empty reports whether no complete batch reaches the fetch offset.
func (e Extent) Empty() bool { return e.Bytes == 0 }

// maxEstimate keeps sums of estimates from overflowing.
const maxEstimate = 1 << 40

// Estimate returns the bytes in a number of offsets, if they are as dense as e.
func (e Extent) Estimate(offsets int64) int64 {
	if e.Empty() || offsets <= 0 {
		return 0
	}
	return int64(min(maxEstimate, math.Ceil(float64(offsets)*e.density())))
}

// density returns the bytes per offset.
func (e Extent) density() float64 { return float64(e.Bytes) / float64(max(1, e.End-e.First)) }

// BatchBytes returns the mean size of a batch, or 0 if e is empty.
func (e Extent) BatchBytes() int64 { return e.Bytes / int64(max(1, e.Batches)) }

// resembles reports whether the batches of two extents have the same mean offsets and bytes.
func (e Extent) resembles(other Extent) bool {
	const batches, tolerance = 1000, 0.002
	near := func(a, b int64) bool { return math.Abs(float64(a-b)) <= tolerance*float64(a) }
	return near(e.offsetsOf(batches), other.offsetsOf(batches)) && near(e.BatchBytes(), other.BatchBytes())
}

// offsetsOf returns the offsets that n batches of the mean size span, at least 1.
func (e Extent) offsetsOf(n int64) int64 {
	offsets := float64(n) * float64(e.End-e.First) / float64(max(1, e.Batches))
	return int64(max(1, min(maxEstimate, math.Round(offsets))))
}
