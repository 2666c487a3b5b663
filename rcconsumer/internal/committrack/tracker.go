// Package committrack decides which offset a group member may commit for a
// partition.
package committrack

import (
	"github.com/twmb/franz-go/pkg/kgo"
)

// NoOffset is an offset that is not known.
var NoOffset = kgo.EpochOffset{Epoch: -1, Offset: -1}

// Tracker is what a group member has handed out of one partition, and what of
// it may be committed. It knows nothing of the group; the partition's lock
// guards it.
type Tracker struct {
	start     int64           // where reading began, or was moved to
	returned  kgo.EpochOffset // one past the last record handed out; start if there is none
	committed kgo.EpochOffset // what the group holds; noOffset if it holds nothing

	// beforePoll is where the position stood in front of what the latest poll took.
	beforePoll kgo.EpochOffset
	processing bool

	mark   kgo.EpochOffset
	marked bool
	// provisional is set while mark is only the target of a backward seek. A record
	// mark at or above markFloor, the mark before that seek, replaces it.
	provisional bool
	markFloor   int64

	ranges      []offsetRange // returned offsets from trackedFrom on, in offset order
	trackedFrom int64         // below this offset, a gap in runs proves nothing; -1 before the start is known

	moves     int  // how often reading was moved
	userSeek  bool // by SetOffsets, so that the place itself is worth a commit
	mayRewind bool // moved since the last commit: the next one may go back

	confirmed bool // since the move the caller committed what the group holds already
}

// offsetRange is a range of offsets handed out without anything invisible between two
// batches.
type offsetRange struct {
	first, last int64 // inclusive
	epochBefore int32 // leader epoch of the batch in front of it
}

// maxRanges bounds what is remembered of records that nobody marks or commits.
const maxRanges = 1024

// New begins at an offset, -1 if it is not known yet.
func New(committed kgo.EpochOffset) Tracker {
	return Tracker{start: -1, trackedFrom: -1, returned: NoOffset, committed: committed}
}

// Start notes where reading starts, which is no move.
func (t *Tracker) Start(at kgo.EpochOffset) {
	t.start, t.returned = at.Offset, at
	t.processing = false
	t.ranges, t.trackedFrom = nil, at.Offset
}

// Move notes that reading goes on elsewhere. Marks made before mean nothing any
// more.
func (t *Tracker) Move(at kgo.EpochOffset, byUser bool) {
	if t.marked && !t.provisional {
		t.markFloor = t.mark.Offset
	}
	t.markFloor = min(t.markFloor, at.Offset)
	t.provisional = byUser && at.Offset <= t.returned.Offset
	t.Start(at)
	t.mark, t.marked = at, byUser
	t.moves++
	t.userSeek = byUser
	t.mayRewind, t.confirmed = true, false
}

// Reset notes that reading goes on at to instead of at from by itself, after a
// loss. Forward, what the latest poll took is still being worked on, and no
// commit has to go back.
func (t *Tracker) Reset(from int64, to kgo.EpochOffset) {
	beforePoll, processing, mayRewind := t.beforePoll, t.processing, t.mayRewind
	mark, marked := t.mark, t.marked
	t.Move(to, false)
	if marked && mark.Offset <= to.Offset {
		t.mark, t.marked = mark, true
	}
	if to.Offset >= from {
		t.beforePoll, t.processing, t.mayRewind = beforePoll, processing, mayRewind
	}
}

// BeginProcessing notes that a poll takes records while the position is at next.
func (t *Tracker) BeginProcessing(next kgo.EpochOffset) {
	if !t.processing {
		t.beforePoll, t.processing = next, true
	}
}

// EndProcessing notes that another poll has begun: what the one before took counts as
// worked on.
func (t *Tracker) EndProcessing() { t.processing = false }

// AddReturned notes records of one batch as handed out.
func (t *Tracker) AddReturned(first, last int64, epoch, epochBefore int32) {
	t.returned = kgo.EpochOffset{Epoch: epoch, Offset: last + 1}
	if n := len(t.ranges); n > 0 && t.ranges[n-1].last+1 == first {
		t.ranges[n-1].last = last
		return
	}
	if len(t.ranges) >= maxRanges {
		// A mark between the two then stays in front of what lies between
		// them, until a later mark passes both.
		t.ranges[1].first, t.ranges[1].epochBefore = t.ranges[0].first, t.ranges[0].epochBefore
		t.ranges = append(t.ranges[:0], t.ranges[1:]...)
	}
	t.ranges = append(t.ranges, offsetRange{first: first, last: last, epochBefore: epochBefore})
}

// SetMark moves the mark forward, but not past limit: a mark beyond what was
// handed out since reading began here, or was moved here, is of an earlier
// assignment or from before a seek.
func (t *Tracker) SetMark(at kgo.EpochOffset, limit int64) {
	floor := min(t.start, t.committed.Offset)
	switch {
	case t.provisional:
		floor = max(floor, t.markFloor)
	case t.marked:
		floor = t.mark.Offset
	}
	if at.Offset < floor || at.Offset > limit {
		return
	}
	t.mark, t.marked, t.provisional = at, true, false
	t.pruneBelow(at.Offset)
}

// CanMark reports whether there is anything that the caller could mark by its
// offset: the group holds a commit, the position has moved on to next, or the
// caller chose the place.
func (t *Tracker) CanMark(next int64) bool {
	return t.committed.Offset >= 0 || next > t.start || t.userSeek
}

// pruneBelow drops the runs that lie below offset.
func (t *Tracker) pruneBelow(offset int64) {
	i := 0
	for i < len(t.ranges) && t.ranges[i].last < offset {
		i++
	}
	if i > 0 {
		t.trackedFrom = t.ranges[i-1].last + 1
		t.ranges = t.ranges[i:]
	}
}

// Extend is the lowest offset from at on that is not invisible: at itself if a
// record handed out has it, else the next such record, else next, where the
// position stands. An offset below the tracked range is not extended.
func (t *Tracker) Extend(at, next kgo.EpochOffset) kgo.EpochOffset {
	if t.trackedFrom < 0 || at.Offset < t.trackedFrom {
		return at
	}
	if at.Offset >= t.returned.Offset {
		if next.Offset > at.Offset {
			return next
		}
		return at
	}
	for _, r := range t.ranges {
		switch {
		case r.last < at.Offset:
		case r.first > at.Offset:
			return kgo.EpochOffset{Epoch: r.epochBefore, Offset: r.first}
		default:
			return at
		}
	}
	return at
}

// AllCommitted reports whether the group's commit covers everything handed out. A
// commit from before a move says nothing of what was handed out after it.
func (t *Tracker) AllCommitted() bool {
	predatesMove := t.mayRewind && !t.confirmed && t.returned.Offset != t.start
	return t.committed.Offset >= 0 && t.committed.Offset >= t.returned.Offset && !predatesMove
}

// Confirm notes that the caller commits an offset; if the group holds it already
// there is nothing to send.
func (t *Tracker) Confirm(at kgo.EpochOffset) {
	t.confirmed = t.confirmed || at.Offset == t.committed.Offset
}

// NeedsCommit reports whether committing to would tell the group something new. Only
// after a move may a commit go back.
func (t *Tracker) NeedsCommit(to kgo.EpochOffset) bool {
	switch {
	case to.Offset < 0:
		return false
	case to.Offset == t.committed.Offset:
		return to.Epoch != t.committed.Epoch && (to.Offset != t.start || t.userSeek)
	case t.committed.Offset < 0:
		return to.Offset != t.start || t.userSeek || t.marked
	default:
		return to.Offset > t.committed.Offset || t.mayRewind
	}
}

// WouldRewind reports whether committing to would set the group back for no reason.
func (t *Tracker) WouldRewind(to kgo.EpochOffset) bool {
	return to.Offset < t.committed.Offset && !t.mayRewind
}

// RecordCommit notes that the group holds an offset, gathered when there had been
// moves moves. Whoever committed more than was marked has marked it.
func (t *Tracker) RecordCommit(at kgo.EpochOffset, moves int) {
	t.committed = at
	if moves != t.moves {
		return
	}
	t.mayRewind, t.userSeek = false, false
	if t.marked && t.mark.Offset < at.Offset {
		t.mark, t.provisional = at, false
	}
	t.pruneBelow(at.Offset)
	if t.processing && t.beforePoll.Offset < at.Offset {
		t.beforePoll = at
	}
}

// Committed returns the group's committed offset, or NoOffset.
func (t *Tracker) Committed() kgo.EpochOffset { return t.committed }

// SetCommitted records the offset that OffsetFetch returned.
func (t *Tracker) SetCommitted(at kgo.EpochOffset) { t.committed = at }

// Returned returns the offset after the last returned record, or the start offset.
func (t *Tracker) Returned() kgo.EpochOffset { return t.returned }

// Moves returns the number of seeks and offset resets so far.
func (t *Tracker) Moves() int { return t.moves }

// Mark returns the marked offset, if there is one.
func (t *Tracker) Mark() (at kgo.EpochOffset, ok bool) { return t.mark, t.marked }

// BeforePoll returns the position before the latest poll. ok is false unless the
// application may still be processing records from that poll.
func (t *Tracker) BeforePoll() (at kgo.EpochOffset, ok bool) {
	return t.beforePoll, t.processing
}

// IsImplicitStart reports whether at is the start offset and the application has
// neither called SetOffsets nor set a mark.
func (t *Tracker) IsImplicitStart(at kgo.EpochOffset) bool {
	return at.Offset == t.start && !t.userSeek && !t.marked
}
