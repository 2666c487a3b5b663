package abortset

// Set implements the Java client's filtering algorithm, one batch at a time. It
// covers one partition of one response; call [Set.Reset] before the next. The
// zero value has no aborted transactions.
//
// Between responses it retains memory for at most 4096 aborted transactions.
type Set struct {
	// pending holds the entries that no batch has reached yet. Once ordered is
	// set, it is a min-heap by first offset. The heap is built after the first
	// batch, which often consumes many entries that need no ordering.
	pending []AbortedTransaction
	ordered bool

	aborted map[int64]struct{} // producer IDs
	peak    int                // largest size of aborted since it was allocated
}

// Reset prepares s for a new response by copying its list of aborted
// transactions, in linear time. list may be nil or unordered and may contain
// duplicates.
func (s *Set) Reset(list []AbortedTransaction) {
	if cap(s.pending) > maxRetained && len(list) <= maxRetained {
		s.pending = nil
	}
	s.pending = append(s.pending[:0], list...)
	s.ordered = false
	if s.peak > maxRetained {
		s.aborted = nil // clear does not shrink a map
		s.peak = 0
	}
	clear(s.aborted)
}

// Judge returns the verdict for the next batch. Call it for all of the
// partition's batches in the response, in offset order, including those below
// the fetch offset.
//
// Judge does not search the list for each batch. Each entry is consumed once, in
// O(log n) time for n remaining entries.
//
// Source: CompletedFetch.java, nextFetchedRecord,
// consumeAbortedTransactionsUpTo, containsAbortMarker, isBatchAborted.
func (s *Set) Judge(b Batch) Verdict {
	// Consume entries up to the last offset before handling the batch, so that an
	// abort marker ends its transaction even if all of the data was removed.
	if len(s.pending) > 0 && (!s.ordered || s.pending[0].FirstOffset <= b.LastOffset) {
		s.consumeUpTo(b.LastOffset)
	}
	if len(s.aborted) == 0 && int(b.Kind) < len(unlisted) {
		return unlisted[b.Kind]
	}
	if b.Kind == Abort {
		delete(s.aborted, b.ProducerID)
	}
	if b.Kind.isControl() {
		return Control
	}
	if b.Kind == Transactional && b.ProducerID >= 0 {
		if _, aborted := s.aborted[b.ProducerID]; aborted {
			return Drop
		}
	}
	return Deliver
}

// unlisted has the verdict for each kind while no producer is aborted. Data and markers alternate at random in a log of
// small transactions, so the CPU would mispredict a branch on the kind.
var unlisted = [...]Verdict{Plain: Deliver, Transactional: Deliver, Commit: Control, Abort: Control, EmptyControl: Control, OtherControl: Control}

// consumeUpTo consumes the entries that start at or below offset and marks
// their producers as aborted.
func (s *Set) consumeUpTo(offset int64) {
	if !s.ordered {
		pending := s.pending[:0]
		for _, t := range s.pending {
			if t.FirstOffset <= offset {
				s.markAborted(t.ProducerID)
			} else {
				pending = append(pending, t)
			}
		}
		s.pending = pending
		s.ordered = true
		for i := len(pending)/2 - 1; i >= 0; i-- {
			siftDown(pending, i)
		}
	}
	for len(s.pending) > 0 && s.pending[0].FirstOffset <= offset {
		s.markAborted(s.pending[0].ProducerID)
		end := len(s.pending) - 1
		s.pending[0] = s.pending[end]
		s.pending = s.pending[:end]
		siftDown(s.pending, 0)
	}
	if len(s.pending) == 0 && cap(s.pending) > maxRetained {
		s.pending = nil
	}
}

func (s *Set) markAborted(producerID int64) {
	if s.aborted == nil {
		s.aborted = make(map[int64]struct{})
	}
	s.aborted[producerID] = struct{}{}
	s.peak = max(s.peak, len(s.aborted))
}

// siftDown restores the heap below i. container/heap would box every entry.
func siftDown(h []AbortedTransaction, i int) {
	for {
		least := 2*i + 1
		if least >= len(h) {
			return
		}
		if right := least + 1; right < len(h) && h[right].FirstOffset < h[least].FirstOffset {
			least = right
		}
		if h[i].FirstOffset <= h[least].FirstOffset {
			return
		}
		h[i], h[least] = h[least], h[i]
		i = least
	}
}
