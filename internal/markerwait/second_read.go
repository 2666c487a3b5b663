package markerwait

// doubt is a reason to read batches a second time. If that read shows the same again, the wait accepts it. Otherwise
// a log that is really so would stall the partition.
type doubt uint8

const (
	// falseHold: a batch seems undecidable. But a list that races with the cleaner can omit a transaction once, and a
	// stop would then offer a seek past the batch of a healthy log.
	falseHold doubt = iota
	// listRace: a list contradicts a marker after an offset gap, which the same race can cause.
	listRace
	// recreatedTopic: a marker contradicts the list of a batch from another response, and neither had a topic ID.
	recreatedTopic
	// compactedHead: the log ends without the marker, and has an offset gap after head. Compaction has probably removed
	// both, which only a Fetch at head shows.
	compactedHead

	doubts
)

// secondReads has the offsets of each doubt's latest second read. The zero value has none.
type secondReads [doubts]span

// begin reports whether a doubt about an offset needs a second read. That then counts for all of the given offsets.
func (r *secondReads) begin(d doubt, at int64, offsets span) (needed bool) {
	if r[d].contains(at) {
		return false
	}
	r[d] = offsets
	return true
}

// pass forgets the reads of decided offsets. After a seek back, the log may have changed, and they must not count.
func (r *secondReads) pass(decided int64) {
	for d := range r {
		if decided >= r[d].end {
			r[d] = span{}
		}
	}
}
