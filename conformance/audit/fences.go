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
	next  int64 // the offset after the latest batch
	begun int64 // transactions that had a gap left for them
	spare int64 // offsets without a batch that no transaction has taken

	// firstFence has, for each producer with an open transaction, the lowest offset that can be its fence.
	firstFence map[int64]int64
	spareFrom  int64 // every gap below this offset is taken
}

// observe takes the next batch. It ignores those of a reread.
func (c *fenceCount) observe(b *model.Batch) {
	if b.Last < c.next {
		return
	}
	c.spare += max(0, b.Base-c.next)
	c.next = b.Last + 1
	_, open := c.firstFence[b.ProducerID]
	switch {
	case endsTxn(b):
		delete(c.firstFence, b.ProducerID)
	case b.Transactional() && !b.Control() && !open:
		c.firstFence[b.ProducerID] = c.spareFrom
		if c.spare > 0 {
			c.spare--
			c.begun++
		}
	}
	if c.spare == 0 {
		c.spareFrom = c.next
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
	if lso >= want || c.begun == 0 {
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
	// Compaction leaves gaps too, but usually far more than one for each transaction.
	fewGaps := c.spare <= c.begun
	switch {
	case ofOpenTxn && (fewGaps || r.all[0].Base >= want):
		return openFence, nil
	case ofOpenTxn, fewGaps && c.spareFrom <= lso:
		return possibleFence, nil
	}
	return noFence, nil
}
