package markerwait

import (
	"slices"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/scanned"
)

// responseIndex finds where a transaction can end in a response. Thousands may be open, and a walk through all batches
// for each of them would take longer than the rest of the scan. But most are few and short, and building the index costs
// more than their walks. So it is built only once the walks have covered as many batches as the response has.
type responseIndex struct {
	headers []abortset.Batch
	walked  int

	// These hold indexes of headers, in order:
	afterGaps  []int
	byProducer map[int64][]int // without the batches that are no part of a transaction
}

func (x *responseIndex) build() {
	x.byProducer = make(map[int64][]int)
	for i := range x.headers {
		h := &x.headers[i]
		if x.followsGap(i) {
			x.afterGaps = append(x.afterGaps, i)
		}
		if isOfTxn(h) {
			x.byProducer[h.ProducerID] = append(x.byProducer[h.ProducerID], i)
		}
	}
}

// reach returns the offset up to which the producer's batches belong to t, which is open at from. After an offset
// gap, they may be of a later transaction. A list that has outlived its marker must not drop those.
func (x *responseIndex) reach(t *txnWait, from int64) int64 {
	first := scanned.IndexOf(x.headers, from)
	if first == len(x.headers) || x.headers[first].BaseOffset > from {
		return from
	}
	stop := x.stopOf(t, first)
	if stop == first {
		return from
	}
	return x.headers[stop-1].LastOffset + 1
}

// stopOf returns the index, from first on, of the batch that ends t or follows a gap, or else the number of batches.
func (x *responseIndex) stopOf(t *txnWait, first int) int {
	for i := first; x.walked < len(x.headers); i++ {
		x.walked++
		if i == len(x.headers) || (i > first && x.followsGap(i)) {
			return i
		}
		if h := &x.headers[i]; h.ProducerID == t.producer && isOfTxn(h) && !t.continuesWith(h) {
			return i
		}
	}
	if x.byProducer == nil {
		x.build()
	}

	stop := len(x.headers)
	if gaps := fromIndex(x.afterGaps, first+1); len(gaps) > 0 {
		stop = gaps[0]
	}
	own := fromIndex(x.byProducer[t.producer], first)
	if i := slices.IndexFunc(own, func(i int) bool { return !t.continuesWith(&x.headers[i]) }); i >= 0 {
		stop = min(stop, own[i])
	}
	return stop
}

func (x *responseIndex) followsGap(i int) bool {
	return i > 0 && x.headers[i].BaseOffset > x.headers[i-1].LastOffset+1
}

// isOfTxn reports whether a batch is a transaction's data or marker.
func isOfTxn(h *abortset.Batch) bool {
	return h.Kind != abortset.Plain && h.Kind != abortset.OtherControl
}

// fromIndex returns the sorted indexes from first on.
func fromIndex(indexes []int, first int) []int {
	i, _ := slices.BinarySearch(indexes, first)
	return indexes[i:]
}
