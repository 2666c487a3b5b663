package pass

import (
	"slices"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/stated"
)

// Options.Stated has the outcomes of transactions without a marker. An entry can be mistyped, or outlive its topic, and
// then covers healthy transactions. So it replaces only a hold or the verdict of a list, and never that of a marker.

// statedFor returns the entry that covers a batch, or nil.
func statedFor(entries []stated.Outcome, h *abortset.Batch) *stated.Outcome {
	for i := range entries {
		if entries[i].Covers(h.ProducerID, h.BaseOffset, h.LastOffset) {
			return &entries[i]
		}
	}
	return nil
}

func verdictOf(entry *stated.Outcome) abortset.Verdict {
	if entry.Committed {
		return abortset.Deliver
	}
	return abortset.Drop
}

func appendNew(entries []stated.Outcome, entry *stated.Outcome) []stated.Outcome {
	if slices.Contains(entries, *entry) {
		return entries
	}
	return append(entries, *entry)
}

// useStated decides batch i, whose marker is missing or out of reach, if an entry covers it.
func (sb *scannedBatches) useStated(entries []stated.Outcome, i int, res *Result) (decided bool) {
	entry := statedFor(entries, &sb.headers[i])
	if entry == nil {
		return false
	}
	sb.verdicts[i] = verdictOf(entry)
	sb.batches[i].stated = true
	res.Stated = appendNew(res.Stated, entry)
	return true
}

// markStated is for a scan without a wait, in which only the markers of the response are within reach. It takes the
// batches that an entry decides out of their transactions, so that the producer's next marker causes no anomaly.
func (s *scratch) markStated(o *Options) {
	if len(o.Stated) == 0 || o.ReadUncommitted {
		return
	}
	// Each producer's next marker or data, if only data of one epoch and no offset gap separate it from a marker.
	marked := make(map[int64]*abortset.Batch)
	for i := len(s.headers) - 1; i >= 0; i-- {
		h := &s.headers[i]
		if i+1 < len(s.headers) && s.headers[i+1].BaseOffset > h.LastOffset+1 {
			clear(marked)
		}
		switch next := marked[h.ProducerID]; {
		case h.Kind == abortset.Commit, h.Kind == abortset.Abort:
			marked[h.ProducerID] = h
		case h.Kind == abortset.EmptyControl:
			delete(marked, h.ProducerID)
		case h.Kind != abortset.Transactional:
		case next != nil && MarkerEvidenceOf(next, h.ProducerEpoch, false) == NoEvidence:
			marked[h.ProducerID] = h
		default:
			delete(marked, h.ProducerID)
			if statedFor(o.Stated, h) != nil {
				h.Kind = abortset.Plain
				s.batches[i].stated = true
			}
		}
	}
}

// applyStated follows markStated and the verdicts of the list.
func (sb *scannedBatches) applyStated(o *Options, res *Result) {
	if len(o.Stated) == 0 || o.ReadUncommitted {
		return
	}
	for i := range sb.batches {
		if sb.batches[i].stated {
			sb.useStated(o.Stated, i, res)
		}
	}
	sb.checkStated(o, res)
}

// checkStated compares the entries with the markers, for batches that are decided.
func (sb *scannedBatches) checkStated(o *Options, res *Result) {
	for i := 0; len(o.Stated) > 0 && i < len(sb.headers); i++ {
		h := &sb.headers[i]
		entry := statedFor(o.Stated, h)
		if entry != nil && sb.needsMarker(i) && verdictOf(entry) != sb.verdicts[i] {
			res.Overruled = appendNew(res.Overruled, entry)
		}
		if !sb.batches[i].stated {
			entry = nil
		}
		if wrong := o.StatedAudit.observe(h, entry); wrong != nil {
			res.Disproved = appendNew(res.Disproved, wrong)
		}
	}
}

// StatedAudit follows the transactions that an entry has decided, because their markers may only have been out of
// reach. The zero value has none.
type StatedAudit struct {
	next int64 // the offset after the latest batch
	open map[int64]statedTxn
}

type statedTxn struct {
	entry stated.Outcome
	epoch int16
}

// observe takes the next batch, and the entry that has decided it or nil. It returns an entry that the batch disproves.
func (a *StatedAudit) observe(h *abortset.Batch, used *stated.Outcome) (wrong *stated.Outcome) {
	if a == nil {
		return nil
	}
	if h.BaseOffset != a.next { // a gap or a seek may hide a marker
		a.open = nil
	}
	a.next = h.LastOffset + 1

	t, open := a.open[h.ProducerID]
	switch rise := int(h.ProducerEpoch) - int(t.epoch); {
	case used != nil:
		if a.open == nil {
			a.open = make(map[int64]statedTxn)
		}
		a.open[h.ProducerID] = statedTxn{*used, h.ProducerEpoch}
	case !open, h.Kind == abortset.Transactional && rise == 0:
	default:
		delete(a.open, h.ProducerID)
		if isMarker := h.Kind == abortset.Commit || h.Kind == abortset.Abort; isMarker && rise <= 1 && t.entry.Committed != (h.Kind == abortset.Commit) {
			return &t.entry
		}
	}
	return nil
}
