package stated

import (
	"slices"

	"example.com/readcommitted/abortset"
)

// Covering returns the entry that covers a batch, or nil.
func Covering(entries []Outcome, h *abortset.Batch) *Outcome {
	for i := range entries {
		if entries[i].Covers(h.ProducerID, h.BaseOffset, h.LastOffset) {
			return &entries[i]
		}
	}
	return nil
}

// Verdict returns that of the batches which the entry covers.
func (o Outcome) Verdict() abortset.Verdict {
	if o.Committed {
		return abortset.Deliver
	}
	return abortset.Drop
}

// AppendNew appends an entry, unless entries has it.
func AppendNew(entries []Outcome, entry *Outcome) []Outcome {
	if slices.Contains(entries, *entry) {
		return entries
	}
	return append(entries, *entry)
}
