package audit

// The checks identify a batch by its offsets and CRC. But a proxy may rebuild each response, for example as one
// batch with base offset 0, so that a record is in another batch each time. Once the audit has seen that, it
// treats each record as a batch of its own.

import (
	"context"
	"fmt"
	"slices"
	"sort"

	"example.com/readcommitted/conformance/internal/model"
)

// readByRecord returns the error that makes the audit read the unsettled offsets again.
func (s *source) readByRecord() error {
	s.byRecord = true
	return errLogChanged
}

// detectRebuilt calls readByRecord if a response begins with a batch that is neither the chunk's, nor what compaction has left of it.
func (a *auditor) detectRebuilt(ctx context.Context, log *model.Log, r *response) error {
	if a.byRecord || len(r.Batches) == 0 {
		return nil
	}
	got := &r.Batches[0]
	i := spanning(log.Batches, max(got.Base, r.FetchOffset))
	if i < 0 {
		return nil
	}
	b := &log.Batches[i]
	if !sameOffsets(got, b) {
		return a.readByRecord()
	}
	from := max(b.Base, a.position)
	if got.Count >= b.Count || r.FetchOffset <= from {
		return nil
	}
	// The response proves nothing below its fetch offset. If the cleaner has removed the missing records, they
	// are also missing from a response that starts earlier.
	now, err := a.fetch(ctx, fetchSpec{model.ReadUncommitted, from, oneBatch}, needData)
	if err != nil {
		return err
	}
	if k := spanning(now.Batches, from); k >= 0 && (!sameOffsets(&now.Batches[k], b) || now.Batches[k].Count > got.Count) {
		return a.readByRecord()
	}
	return nil
}

func sameOffsets(a, b *model.Batch) bool { return a.Base == b.Base && a.Last == b.Last }

// spanning returns the index of the batch whose range has an offset, or -1.
func spanning(batches []model.Batch, offset int64) int {
	i := sort.Search(len(batches), func(i int) bool { return batches[i].Last >= offset })
	if i == len(batches) || batches[i].Base > offset {
		return -1
	}
	return i
}

// splitRecords replaces each data batch by one for each of its records from the fetch offset on.
func (r *response) splitRecords() error {
	var split []model.Batch
	for i := range r.all {
		b := &r.all[i]
		if b.Control() || !b.CRCValid { // U7 reports the latter
			split = append(split, *b)
			continue
		}
		singles, err := b.Split(r.FetchOffset)
		if err != nil {
			return fmt.Errorf("decoding the rebuilt batch at offset %d: %w", r.FetchOffset, err)
		}
		split = append(split, singles...)
	}
	r.unsplit = slices.DeleteFunc(r.all, isEmptied)
	r.all = split
	r.Batches = split
	return nil
}

// filter returns whether a client's filter delivers each of Batches. Clients see the batches as they were sent.
func (r *response) filter(deliver func([]model.AbortedTxn, []model.Batch) []bool) []bool {
	if r.unsplit == nil {
		return deliver(r.AbortedTxns, r.Batches)
	}
	sent := deliver(r.AbortedTxns, r.unsplit)
	delivered := make([]bool, len(r.Batches))
	for i := range delivered {
		k := spanning(r.unsplit, r.Batches[i].Base)
		delivered[i] = k >= 0 && sent[k]
	}
	return delivered
}
