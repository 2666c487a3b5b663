package pass

import (
	"slices"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/stated"
)

// An operator can state the outcome of a transaction that has no marker. Its batches then wait for nothing, and no list
// or later marker changes their verdict.

// statedOutcome is what Options.Stated says of a batch.
type statedOutcome uint8

const (
	notStated statedOutcome = iota
	statedCommit
	statedAbort
)

// markStated notes the outcomes of the batches that reach the fetch offset.
func (s *scratch) markStated(o *Options, res *Result) {
	if len(o.Stated) == 0 || o.ReadUncommitted {
		return
	}
	for i := s.firstFrom(o.FetchOffset()); i < len(s.headers); i++ {
		h := &s.headers[i]
		at := slices.IndexFunc(o.Stated, func(e stated.Outcome) bool { return e.Covers(h.ProducerID, h.BaseOffset, h.LastOffset) })
		if at < 0 || h.Kind != abortset.Transactional {
			continue
		}

		entry := o.Stated[at]
		s.batches[i].stated = statedAbort
		if entry.Committed {
			s.batches[i].stated = statedCommit
		}
		if !slices.Contains(res.Stated, entry) {
			res.Stated = append(res.Stated, entry)
		}
		if o.Wait == nil {
			// The producer's next marker must cause no anomaly. A wait keeps the kind, because the batch's epoch can show
			// that an earlier transaction has no marker either.
			h.Kind = abortset.Plain
		}
	}
}

// applyStated follows markStated, and overrules the verdicts of a list.
func (s *scratch) applyStated(res *Result, verdicts []abortset.Verdict) {
	if len(res.Stated) == 0 {
		return
	}
	for i := range s.batches {
		switch s.batches[i].stated {
		case statedCommit:
			verdicts[i] = abortset.Deliver
		case statedAbort:
			verdicts[i] = abortset.Drop
		case notStated:
		}
	}
}
