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
	// chosen is an exact start option or the target of a seek. It need never have been in the log.
	chosen
)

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
