package pass

import (
	"slices"

	"example.com/readcommitted/abortset"
)

// responseIndex finds where a transaction can end in a response. Thousands may be open, and a walk through all batches
// for each of them would take longer than the rest of the scan. It is built at its first use.
type responseIndex struct {
	headers []abortset.Batch

	// These hold indexes of headers, in order:
	afterGaps  []int
	byProducer map[int64][]int // without the batches that are no part of a transaction
}

func (x *responseIndex) build() {
	x.byProducer = make(map[int64][]int)
	for i := range x.headers {
		h := &x.headers[i]
		if i > 0 && h.BaseOffset > x.headers[i-1].LastOffset+1 {
			x.afterGaps = append(x.afterGaps, i)
		}
		if h.Kind != abortset.Plain && h.Kind != abortset.OtherControl {
			x.byProducer[h.ProducerID] = append(x.byProducer[h.ProducerID], i)
		}
	}
}

// reach returns the offset up to which the producer's batches belong to t, which is open at from. After an offset
// gap, they may be of a later transaction. A list that has outlived its marker must not drop those.
func (x *responseIndex) reach(t *txnWait, from int64) int64 {
	first := indexOf(x.headers, from)
	if first == len(x.headers) || x.headers[first].BaseOffset > from {
		return from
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
	if stop == first {
		return from
	}
	return x.headers[stop-1].LastOffset + 1
}

// fromIndex returns the sorted indexes from first on.
func fromIndex(indexes []int, first int) []int {
	i, _ := slices.BinarySearch(indexes, first)
	return indexes[i:]
}
