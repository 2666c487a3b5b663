package markerwait

// The waits of many partitions share their room. One can give up its copies for another, and go back for them once
// there is room again. That downloads nothing that a skim would not download twice too, and saves the rest.

// WaitingBytes returns the memory of the waiting batches. It is 0 for nil.
func (w *Wait) WaitingBytes() int {
	if w == nil {
		return 0
	}
	return w.copyBytes
}

// GiveWay frees the waiting batches of a wait that is pending. It goes on as a skim.
func (w *Wait) GiveWay() {
	w.dropWaiting()
	w.readOn()
}

// CanRefill reports whether the wait skims, and copies of its batches would be of use. It is false for nil.
func (w *Wait) CanRefill() bool {
	return w != nil && w.state == skimming && w.misses == 0 && !w.gapFollows(&w.head) && w.ledger.bookmarkOf(&w.head) == nil
}

// Refill ends such a skim. The next Fetch begins at the first batch that has no copy.
func (w *Wait) Refill() {
	w.clock.refillsTo = max(w.clock.refillsTo, w.ledger.seen)
	if len(w.waiting) == 0 {
		w.dropWaiting()
		return
	}
	w.gaps.dropCopy()
	w.copying = true
	w.state = buffering
}
