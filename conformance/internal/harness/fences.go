package harness

import (
	"slices"

	"example.com/readcommitted/conformance/internal/model"
)

// Some brokers begin each transaction with a fence: a batch that takes an offset and is never
// served. The LSO of an open transaction is then either its fence or its first record, and a
// reader may find nothing between its position and the end offset. Consumers get the same records
// either way, so assertions treat offsets as equal if no batch lies between them.

// SameOffset reports whether got is want, or is lower only by offsets that have no batch.
func (t *T) SameOffset(p model.Partition, got, want int64) bool {
	if got >= want || got < 0 {
		return got == want
	}
	l := t.knownLog(p)
	// Only a later batch proves a gap. Without one, the broker may just be slow.
	return got >= l.Start && !l.Serves(got, want) && l.Search(want) < len(l.Batches)
}

// knownLog is like [T.ReadLog] but fetches only new batches. If that fails, the log is empty, so
// that the caller reports its own finding.
func (t *T) knownLog(p model.Partition) *model.Log {
	if t.markerless {
		return t.producedLog(p, t.knownEnd(p))
	}
	var batches []model.Batch
	t.Try(func() { batches = t.ScanBatches(p) })
	t.mu.Lock()
	defer t.mu.Unlock()
	state := t.stateLocked(p)
	return model.NewLog(p, state.logStart, state.next, batches)
}

// reaches reports whether an offset is at least want, in the sense of [T.SameOffset].
func (t *T) reaches(p model.Partition, got, want int64) bool {
	return got >= want || t.SameOffset(p, got, want)
}

// NothingToFetch reports whether a correct broker may return no batch for [from, to).
func (t *T) NothingToFetch(p model.Partition, from, to int64) bool {
	if t.markerless {
		visible, err := t.producedLog(p, to).VisibleOffsets(from, to)
		return err == nil && len(visible) == 0
	}
	return t.reaches(p, from, to)
}

// IsOpenFence reports whether an offset below the high watermark can be the fence of an open transaction.
// Unlike [T.SameOffset], it allows for other producers' batches after the fence.
func (t *T) IsOpenFence(p model.Partition, offset int64) bool {
	t.mu.Lock()
	possible := slices.ContainsFunc(t.stateLocked(p).openTxns, func(txn *openTxn) bool {
		return !txn.marked && txn.addedAt <= offset && (txn.empty || offset < txn.first)
	})
	t.mu.Unlock()
	return possible && (t.SameOffset(p, offset, offset+1) || t.mayEndWithFences(p, offset, offset+1))
}

// mayEndWithFences reports whether [from, to) lies above every known batch, and transactions
// without records can account for each of its offsets.
func (t *T) mayEndWithFences(p model.Partition, from, to int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	state := t.stateLocked(p)
	fences := int64(0)
	for _, txn := range state.openTxns {
		if txn.empty && !txn.marked && txn.addedAt < to {
			fences++
		}
	}
	return from >= max(state.ackedEnd, state.next) && to-from <= fences
}
