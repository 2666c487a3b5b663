// Package committrack decides which offset a group member may commit for a
// partition.
package committrack

import (
	"github.com/twmb/franz-go/pkg/kgo"
)

// NoOffset represents an unknown offset.
var NoOffset = kgo.EpochOffset{Epoch: -1, Offset: -1}

// Tracker records the returned, marked and committed offsets of one partition.
// It is not safe for concurrent use.
type Tracker struct {
	start     int64           // the start offset, or the target of the latest move
	returned  kgo.EpochOffset // the offset after the last returned record, or start
	committed kgo.EpochOffset // NoOffset if the group has no committed offset

	// The records returned since the last seek or backward reset have offsets in [base, end). A
	// forward reset changes neither, so commits pass the offsets that it skips like any other gap.
	base, end int64

	// skipped is set from a Skip until the next returned record or move.
	skipped bool

	// movingStart is a start offset that the partition's next owner could resolve to a later one.
	// It is NoOffset unless set by SetMovingStart, and after any move.
	movingStart kgo.EpochOffset

	// rewoundTo is the lowest target of a backward reset since the last commit or seek, or NoOffset.
	rewoundTo kgo.EpochOffset

	// beforePoll is the position before the latest poll. It is valid while
	// processing is set.
	beforePoll kgo.EpochOffset
	processing bool

	// rollback is the position before the first uncommitted record or seek. It is
	// valid while uncommitted is set.
	rollback    kgo.EpochOffset
	uncommitted bool

	mark   kgo.EpochOffset
	marked bool
	// provisional is set while mark is only the target of a backward seek. A record
	// mark at or above markFloor, the mark before that seek, replaces it.
	provisional bool
	markFloor   int64

	ranges      []offsetRange // returned offsets from trackedFrom on, in offset order
	trackedFrom int64         // gaps in ranges are meaningful from this offset on; -1 before Start

	moves     int  // number of seeks and offset resets
	userSeek  bool // the latest move was a seek, so its target needs a commit
	mayRewind bool // moved since the last commit, so the next commit may be lower

	confirmed bool // since the move, the application recommitted the committed offset
}

// offsetRange covers the returned records of adjacent batches.
type offsetRange struct {
	first, last int64 // inclusive
	epochBefore int32 // leader epoch of the preceding batch
}

// maxRanges bounds memory use if the application never marks or commits.
const maxRanges = 1024

// New returns a tracker whose start offset is not known yet.
func New(committed kgo.EpochOffset) Tracker {
	return Tracker{start: -1, base: -1, end: -1, trackedFrom: -1, returned: NoOffset, committed: committed, movingStart: NoOffset, rewoundTo: NoOffset}
}

// Start sets the start offset. Unlike Move, it does not allow a commit to rewind.
func (t *Tracker) Start(at kgo.EpochOffset) {
	t.start = at.Offset
	t.returned = at
	t.base = at.Offset
	t.end = at.Offset
	t.processing = false
	t.ranges = nil
	t.trackedFrom = at.Offset
	t.movingStart = NoOffset
	t.skipped = false
}

// SetMovingStart records that the offset just passed to Start was looked up, so that a later lookup could give
// a higher one.
func (t *Tracker) SetMovingStart() { t.movingStart = t.returned }

// UncommittedStart returns the moving start, as long as the group has no commit.
func (t *Tracker) UncommittedStart() (at kgo.EpochOffset, ok bool) {
	return t.movingStart, t.movingStart != NoOffset && t.committed.Offset < 0
}

// UncommittedRewind returns the offset that must replace the group's commit, if a reset has moved the position
// below that. Once the log has grown past the old commit, the next owner would accept it, and skip the records
// before it. The result passes no uncommitted record.
func (t *Tracker) UncommittedRewind(groupCommit int64) (at kgo.EpochOffset, ok bool) {
	switch {
	case t.rewoundTo == NoOffset, t.rewoundTo.Offset >= groupCommit:
		return NoOffset, false
	case t.uncommitted && t.rollback.Offset < t.rewoundTo.Offset:
		// Records below the reset's target are unacknowledged. A commit of the target would lose them in a crash.
		return t.rollback, true
	default:
		return t.rewoundTo, true
	}
}

// Move records a change of position and discards the mark. If byUser is set, the
// new position becomes the mark.
func (t *Tracker) Move(at kgo.EpochOffset, byUser bool) {
	// The application may seek back to a failed record, and then mark only some of the records before it. That
	// mark must replace the seek's, or the commit would pass the others.
	if t.marked && !t.provisional {
		t.markFloor = t.mark.Offset
	}
	t.markFloor = min(t.markFloor, at.Offset)
	t.provisional = byUser && at.Offset <= t.returned.Offset

	switch {
	case !byUser && at.Offset < t.rollback.Offset:
		// The log was truncated. An abort that returned to the old offset would skip the new records below it.
		t.rollback = at
	case byUser && !t.uncommitted && t.returned.Offset >= 0: // a seek before the start is the start
		// An abort undoes the seek too. An earlier rollback offset stays, or the abort would skip uncommitted
		// records.
		t.rollback = t.returned
		t.uncommitted = true
	}

	t.Start(at)
	t.mark = at
	t.marked = byUser
	t.moves++
	t.userSeek = byUser
	t.mayRewind = true
	t.confirmed = false
	if byUser { // the application now decides where the group continues
		t.rewoundTo = NoOffset
	}
}

// Reset records an automatic offset reset. After a forward reset, the earlier records still
// need to be acknowledged, and commits still may not rewind.
func (t *Tracker) Reset(from int64, to kgo.EpochOffset) {
	old := *t
	t.Move(to, false)

	// The mark still needs its commit. But one above the target would acknowledge new records at the truncated
	// offsets.
	if old.marked && old.mark.Offset <= to.Offset {
		t.mark = old.mark
		t.marked = true
	}

	if to.Offset < from {
		// The log may be truncated twice before a commit, to 50 and later to 80. A commit of 80 could pass new records
		// from 50 on.
		if t.rewoundTo == NoOffset || to.Offset < t.rewoundTo.Offset {
			t.rewoundTo = to
		}
		return
	}

	// Move has forgotten the returned records. Without them, a commit would pass those that are still being
	// processed.
	t.base = old.base
	t.end = old.end
	t.ranges = old.ranges
	t.trackedFrom = old.trackedFrom
	t.beforePoll = old.beforePoll
	t.processing = old.processing
	t.mayRewind = old.mayRewind
	t.confirmed = old.confirmed
	t.rollback = to // the earlier records were deleted
}

// Skip records that the reset just passed to Reset has skipped readable records, from offset first
// on. They count as returned, so no commit is extended over them.
func (t *Tracker) Skip(first int64) {
	t.addRange(first, t.start-1, -1)
	t.skipped = true
}

// Skipped reports whether the position follows skipped records, and none was returned since.
func (t *Tracker) Skipped() bool { return t.skipped }

// BeginProcessing records that a poll is returning records from position next.
func (t *Tracker) BeginProcessing(next kgo.EpochOffset) {
	// A poll calls this for each chunk, and a transaction may have many polls. Only the first position counts:
	// with a later one, an auto-commit would pass unprocessed records, and an abort would skip records.
	if !t.processing {
		t.beforePoll = next
		t.processing = true
	}
	if !t.uncommitted {
		t.rollback = next
		t.uncommitted = true
	}
}

// EndProcessing records that a new poll has begun, which implies that the
// application has processed the records of the previous one.
func (t *Tracker) EndProcessing() { t.processing = false }

// AddReturned records that offsets first to last of one batch were returned.
func (t *Tracker) AddReturned(first, last int64, epoch, epochBefore int32) {
	t.returned = kgo.EpochOffset{Epoch: epoch, Offset: last + 1}
	t.skipped = false
	t.addRange(first, last, epochBefore)
}

func (t *Tracker) addRange(first, last int64, epochBefore int32) {
	t.end = last + 1
	if n := len(t.ranges); n > 0 && t.ranges[n-1].last+1 == first {
		t.ranges[n-1].last = last
		return
	}
	if len(t.ranges) >= maxRanges {
		// Merge the two oldest ranges. This is safe: Extend merely stops skipping
		// the gap between them.
		t.ranges[1].first = t.ranges[0].first
		t.ranges[1].epochBefore = t.ranges[0].epochBefore
		t.ranges = append(t.ranges[:0], t.ranges[1:]...)
	}
	t.ranges = append(t.ranges, offsetRange{first: first, last: last, epochBefore: epochBefore})
}

// SetMark moves the mark forward. It ignores an offset above limit, which stems
// from an earlier assignment or from before a seek.
func (t *Tracker) SetMark(at kgo.EpochOffset, limit int64) {
	floor := min(t.start, t.committed.Offset)
	switch {
	case t.provisional:
		// The mark is only the target of a seek back. Records below it may be unfinished, so a lower mark may replace
		// it.
		floor = max(floor, t.markFloor)
	case t.marked:
		floor = t.mark.Offset
	}

	if at.Offset < floor || at.Offset > limit {
		return
	}
	t.mark = at
	t.marked = true
	t.provisional = false
	t.pruneBelow(at.Offset)
}

// CanMark reports whether MarkCommitOffsets applies to the partition: it has a
// committed offset, its position next has advanced, or SetOffsets has moved it.
func (t *Tracker) CanMark(next int64) bool {
	return t.committed.Offset >= 0 || next > t.start || t.userSeek
}

// pruneBelow drops the ranges below offset.
func (t *Tracker) pruneBelow(offset int64) {
	i := 0
	for i < len(t.ranges) && t.ranges[i].last < offset {
		i++
	}
	if i > 0 {
		// Otherwise Extend would take the dropped ranges for a gap, and pass their records.
		t.trackedFrom = t.ranges[i-1].last + 1
		t.ranges = t.ranges[i:]
	}
}

// Extend advances at past markers, aborted data, and compacted or deleted offsets. It
// returns the first returned offset at or after at, or the position next if
// there is none. An offset below the tracked range or above next is returned
// unchanged.
func (t *Tracker) Extend(at, next kgo.EpochOffset) kgo.EpochOffset {
	if t.trackedFrom < 0 || at.Offset < t.trackedFrom {
		// Unacknowledged records may follow at, for example if it was polled before a seek.
		return at
	}

	if at.Offset >= t.end {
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

// AcknowledgesNothing reports whether a commit of at would cover neither a record nor a
// seek, and would not rewind. next is the position.
func (t *Tracker) AcknowledgesNothing(at, next kgo.EpochOffset) bool {
	from := kgo.EpochOffset{Epoch: -1, Offset: max(t.committed.Offset, t.base)}
	return !t.userSeek && from.Offset <= at.Offset && at.Offset <= t.Extend(from, next).Offset
}

// AllCommitted reports whether the committed offset covers all returned records.
// A commit made before a move does not cover records returned after the move.
func (t *Tracker) AllCommitted() bool {
	predatesMove := t.mayRewind && !t.confirmed && t.end != t.base
	return t.committed.Offset >= 0 && t.committed.Offset >= t.end && !predatesMove
}

// PassedNoRecord reports whether no record will cause the first commit, although the position next needs one:
// it has advanced from the start over nothing but markers, aborted data and deleted records, or it is ahead,
// which means that the application has chosen a start above the group's commit.
func (t *Tracker) PassedNoRecord(next kgo.EpochOffset, ahead bool) bool {
	return t.committed.Offset < 0 && !t.mayRewind && t.end == t.base && (next.Offset > t.base || ahead)
}

// UncommittedReset reports whether a forward reset has passed the committed offset.
func (t *Tracker) UncommittedReset() bool { return t.start > max(t.base, t.committed.Offset) }

// PastReset returns the first returned offset after such a reset, if no uncommitted record precedes the reset. next is
// the position.
func (t *Tracker) PastReset(next kgo.EpochOffset) (at kgo.EpochOffset, ok bool) {
	at = t.Extend(kgo.EpochOffset{Epoch: -1, Offset: max(t.base, t.committed.Offset)}, next)
	return at, t.UncommittedReset() && at.Offset >= t.start
}

// Confirm records that the application is committing at. It matters when at
// equals the committed offset, because no request is sent in that case.
func (t *Tracker) Confirm(at kgo.EpochOffset) {
	t.confirmed = t.confirmed || at.Offset == t.committed.Offset
}

// NeedsCommit reports whether the offset should be sent to the coordinator. An
// offset below the committed one qualifies only after a move.
func (t *Tracker) NeedsCommit(to kgo.EpochOffset) bool {
	switch {
	case to.Offset < 0:
		return false
	case to.Offset == t.committed.Offset:
		// After a truncation, the same offset can have another leader epoch, by which the next owner validates it. An
		// unmoved start has nothing new to commit.
		return to.Epoch != t.committed.Epoch && (to.Offset != t.start || t.userSeek)
	case t.committed.Offset < 0:
		// As in kgo, a partition that has not advanced gets no first commit, unless the application asks for it.
		return to.Offset != t.start || t.userSeek || t.marked
	default:
		return to.Offset > t.committed.Offset || t.mayRewind
	}
}

// WouldRewind reports whether the offset is below the committed one although the
// position was not moved.
func (t *Tracker) WouldRewind(to kgo.EpochOffset) bool {
	return to.Offset < t.committed.Offset && !t.mayRewind
}

// RecordCommit records a successful commit. moves is the value of Moves when the
// offset was selected. A commit above the mark raises the mark.
func (t *Tracker) RecordCommit(at kgo.EpochOffset, moves int) {
	t.committed = at

	// A seek or reset has overtaken the commit, and still needs its own. The steps below would forbid that commit
	// to rewind, and would raise the mark past records that must be read again.
	if moves != t.moves {
		if !t.userSeek && t.rollback.Offset < at.Offset { // a reset must not let Rollback repeat committed records
			t.rollback = kgo.EpochOffset{Epoch: -1, Offset: max(t.rollback.Offset, min(at.Offset, t.start))}
		}
		return
	}

	t.mayRewind = false
	t.rewoundTo = NoOffset
	t.userSeek = false
	t.rollback = at
	// After a commit of only some returned records, an abort must still rewind to the others.
	t.uncommitted = at.Offset < t.returned.Offset

	if t.marked && t.mark.Offset < at.Offset {
		// After a later reset, a commit may rewind. The old mark would then undo this one.
		t.mark = at
		t.provisional = false
	}
	t.pruneBelow(at.Offset)
	if t.processing && t.beforePoll.Offset < at.Offset {
		t.beforePoll = at
	}
}

// Rollback forgets the uncommitted records and seeks, and returns the position before
// them. ok is false if there are none.
func (t *Tracker) Rollback() (to kgo.EpochOffset, ok bool) {
	ok = t.uncommitted
	t.uncommitted = false
	if ok {
		start := t.movingStart // it still needs its commit
		t.Start(t.rollback)
		t.movingStart = start
		t.userSeek = false
	}
	return t.rollback, ok
}

// Settle records a committed transaction that sent no offset for the partition, because
// the committed one already covers the returned records. A later abort must not rewind.
func (t *Tracker) Settle() { t.uncommitted = t.uncommitted && t.committed.Offset < t.returned.Offset }

// Uncommitted reports whether a record was returned, or the position moved by a seek,
// since the last commit or rollback.
func (t *Tracker) Uncommitted() bool { return t.uncommitted }

// Settled reports whether a commit of the position would acknowledge neither a
// record nor a seek.
func (t *Tracker) Settled() bool { return !t.uncommitted && !t.userSeek }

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
