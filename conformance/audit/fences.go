package audit

import (
	"context"

	"example.com/readcommitted/conformance/internal/model"
)

// fenceCount compares the offsets that have no batch with the transactions that began.
//
// Some brokers begin each transaction with a fence, which takes an offset and is never served.
// Their LSO stays at the fence, below the transaction's first record. The log does not show whose
// fence a gap is, but once each gap has had a transaction, none is left for a later one.
type fenceCount struct {
	next      int64 // the offset after the latest batch
	gapEnd    int64 // the end of the latest offsets without a batch
	spare     int64 // offsets without a batch that no transaction has taken
	spareFrom int64 // every gap below this offset is taken

	// firstFence has, for each producer with an open transaction, the lowest offset that can be its fence.
	firstFence map[int64]int64
	lastMarker map[int64]int64 // by producer ID

	// partial is set if earlier batches are unknown. A producer's first batch may then continue a transaction,
	// and take another's fence. Gaps below unsureUntil may be paired wrongly for that reason.
	partial     bool
	unsureUntil int64
	refuted     bool // a transaction has begun without a fence, so this broker writes none
}

func newFenceCount() fenceCount {
	return fenceCount{firstFence: map[int64]int64{}, lastMarker: map[int64]int64{}}
}

// observe takes the next chunk. It ignores the batches of a reread.
func (c *fenceCount) observe(chunk *response) {
	if c.next < chunk.FetchOffset { // earlier offsets are deleted or outside the window
		*c = newFenceCount()
		c.next = chunk.FetchOffset
		c.partial = true
	}
	if len(c.lastMarker) > maxOpenTxns { // the memory must not grow with the window
		clear(c.lastMarker)
		c.partial = true
	}
	for i := range chunk.all {
		if b := &chunk.all[i]; b.Last >= c.next && !c.refuted {
			c.add(b)
		}
	}
	c.next = max(c.next, chunk.end)
}

func (c *fenceCount) add(b *model.Batch) {
	if b.Base > c.next {
		c.spare += b.Base - c.next
		c.gapEnd = b.Base
	}
	c.next = b.Last + 1
	if _, open := c.firstFence[b.ProducerID]; b.Transactional() && b.Kind != model.OtherControl && !open {
		c.begin(b)
	}
	if endsTxn(b) {
		delete(c.firstFence, b.ProducerID)
		c.lastMarker[b.ProducerID] = b.Base
	}
	if c.spare == 0 {
		c.spareFrom = c.next
	}
}

// begin takes the first batch of a transaction, whose fence lies after the producer's previous marker.
func (c *fenceCount) begin(b *model.Batch) {
	marker, hadMarker := c.lastMarker[b.ProducerID]
	c.firstFence[b.ProducerID] = max(c.spareFrom, marker)
	if c.partial && (!hadMarker || c.spare == 0) {
		c.unsureUntil = b.Base
	}
	switch {
	case c.spare > 0 && c.gapEnd > marker:
		c.spare--
	case b.Control(): // a coordinator may write a marker twice
	case !c.partial, hadMarker && c.gapEnd <= marker:
		c.refuted = true
	}
}

// fenceEvidence says whether a fence explains an LSO below the oldest open transaction's first record.
type fenceEvidence int

const (
	noFence fenceEvidence = iota
	// possibleFence is a gap that compaction may have left, or a transaction that has no record yet.
	possibleFence
	openFence
)

// fenceAt returns the evidence that the LSO is at a fence. want is the LSO that the batches imply.
func (a *auditor) fenceAt(ctx context.Context, lso, want int64) (fenceEvidence, error) {
	c := &a.fences
	if lso >= want || c.refuted {
		return noFence, nil
	}
	r, err := a.fetch(ctx, fetchSpec{model.ReadUncommitted, lso, oneBatch}, needData)
	if err != nil || len(r.all) == 0 || r.all[0].Base <= lso {
		return noFence, err
	}
	ofOpenTxn := false
	for _, lowest := range c.firstFence {
		ofOpenTxn = ofOpenTxn || lowest <= lso
	}
	// Spare gaps may be from compaction, and then their number proves nothing. But an LSO directly
	// before the open transaction holds back no other record.
	switch {
	case ofOpenTxn && (c.spare == 0 || lso+1 == want):
		return openFence, nil
	case ofOpenTxn, c.spareFrom <= lso, lso < c.unsureUntil:
		return possibleFence, nil
	}
	return noFence, nil
}
