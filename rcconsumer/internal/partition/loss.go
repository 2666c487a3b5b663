package partition

// An offset reset can lose records, or merely correct an offset that the application has chosen. An operator
// must learn of the first kind, and must not be paged for the second. This file tells them apart.

// LossCause has the values of the consumer's LossCause.
type LossCause string

// The causes that a partition can find.
const (
	LossDeleted          LossCause = "deleted"
	LossSkipped          LossCause = "skipped"
	LossTruncated        LossCause = "truncated"
	LossTopicRecreated   LossCause = "topic_recreated"
	LossOneOffsetAtStart LossCause = "one_offset_at_start"
)

// Loss is an event that may have lost records. First and End delimit their offsets, as far as those are known.
type Loss struct {
	Cause      LossCause
	First, End int64
}

// offsetSource says how a partition has come to its fetch offset.
type offsetSource uint8

const (
	// inLog is an offset that a Fetch or ListOffsets response has shown to be in the log.
	inLog offsetSource = iota
	// resumed is a group's commit, or an offset from kgo.AdjustFetchOffsetsFn. An earlier consumer has reached it.
	resumed
	// chosen is an exact start option, or the target of a seek that is no retry. It need never have been in the log.
	chosen
)

// pollHistory tells a retry from other seeks. A program that seeks back to a failed record still needs that
// record and all later ones, so their deletion is a loss. The zero value has no returned record.
type pollHistory struct {
	// Polls have returned all records in [first, end). A read elsewhere in the log begins a new range.
	first, end int64
	// retrying is set from a seek to retryAt, in that range, until the program has moved on or the loss is reported.
	retrying bool
	retryAt  int64
}

// add records that a poll has returned the records in [first, end).
func (h *pollHistory) add(first, end int64) {
	if first < h.first || first > h.end {
		h.first = first
		h.end = end
	}
	h.end = max(h.end, end)
}

func (h *pollHistory) contains(offset int64) bool { return h.first <= offset && offset < h.end }

func (h *pollHistory) retries(offset int64) bool { return h.retrying && h.retryAt == offset }

// beginPoll takes the log start offset in the response of a poll's first record. If the retried record
// was gone by then, the program has read on, and a later seek to it is a new choice.
func (h *pollHistory) beginPoll(logStart int64) {
	if logStart > h.retryAt {
		h.retrying = false
	}
}

// classifySeekLocked sets the offset's source before the application's seek.
func (p *State) classifySeekLocked(to int64) {
	// Each retry fetches the record again, so the last attempt gets it from the buffer after its deletion. A later
	// response may have shown the new log start by then. So the first seek of a series decides for all.
	repeated := p.polled.retries(to)
	exists := p.pos.LogStartOffset <= to && to < p.pos.HighWatermark
	p.polled.retrying = repeated || (exists && p.polled.contains(to))
	p.polled.retryAt = to

	// A program may seek to where it is before each poll.
	stays := p.invisibleFrom.Offset <= to && to <= p.pos.Next
	switch {
	case p.polled.retrying:
		p.offsetSource = inLog
	case !stays:
		p.offsetSource = chosen
	}
}

// classifyRollbackLocked sets the offset's source before the rewind after an abort, which undoes the
// transaction's seeks too.
func (p *State) classifyRollbackLocked(to int64) {
	switch {
	case p.polled.contains(to):
		p.offsetSource = inLog
	case p.offsetSource == chosen && to == p.pos.Committed:
		p.offsetSource = resumed
	}
}

// reportOutOfRangeLocked reports the loss in a reset to an offset, if there is one.
func (p *State) reportOutOfRangeLocked(s *resetStrategy, start, to int64) {
	p.events.Loss = s.outOfRangeLoss(start, to)
	if p.polled.retries(s.from) { // further retries lose nothing more
		p.polled.retrying = false
		p.offsetSource = chosen
	}
}

// outOfRangeLoss returns the loss in a reset to an offset, given the log start offset, or nil.
func (s *resetStrategy) outOfRangeLoss(start, to int64) *Loss {
	switch {
	case s.source == chosen && !s.diverged:
		return nil
	case s.from >= start: // so it is beyond the end, or in another log
		return &Loss{LossTruncated, min(to, s.from), max(to, s.from)}
	case to > start:
		return &Loss{LossSkipped, s.from, to}
	case start <= s.compactedTo: // the deleted offsets had no records left
		return nil
	case s.source == resumed && start == s.from+1: // other clients commit before a trailing marker
		return &Loss{LossOneOffsetAtStart, s.from, start}
	default:
		return &Loss{LossDeleted, s.from, start}
	}
}
