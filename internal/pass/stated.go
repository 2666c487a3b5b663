package pass

import (
	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/scanned"
	"example.com/readcommitted/internal/stated"
)

// Options.Stated has the outcomes of transactions without a marker. An entry can be mistyped, or outlive its topic, and
// then covers healthy transactions. So it replaces only a hold or the verdict of a list, and never that of a marker.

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
		case next != nil && markerwait.MarkerEvidenceOf(next, h.ProducerEpoch, false) == markerwait.NoEvidence:
			marked[h.ProducerID] = h
		default:
			delete(marked, h.ProducerID)
			if stated.Covering(o.Stated, h) != nil {
				h.Kind = abortset.Plain
				s.batches[i].Stated = true
			}
		}
	}
}

// applyStated follows markStated and the verdicts of the list.
func applyStated(sb *scanned.Batches, o *Options, res *Result) {
	if len(o.Stated) == 0 || o.ReadUncommitted {
		return
	}
	for i := range sb.Infos {
		if sb.Infos[i].Stated {
			entry := stated.Covering(o.Stated, &sb.Headers[i])
			sb.Verdicts[i] = entry.Verdict()
			res.Stated = stated.AppendNew(res.Stated, entry)
		}
	}
	checkStated(sb, o, res)
}

// checkStated compares the entries with the markers, for batches that are decided.
func checkStated(sb *scanned.Batches, o *Options, res *Result) {
	for i := 0; len(o.Stated) > 0 && i < len(sb.Headers); i++ {
		h := &sb.Headers[i]
		entry := stated.Covering(o.Stated, h)
		if entry != nil && sb.NeedsMarker(i) && entry.Verdict() != sb.Verdicts[i] {
			res.Overruled = stated.AppendNew(res.Overruled, entry)
		}
		if !sb.Infos[i].Stated {
			entry = nil
		}
		if wrong := o.StatedAudit.observe(h, entry); wrong != nil {
			res.Disproved = stated.AppendNew(res.Disproved, wrong)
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
