package segment

import (
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"time"
)

// logStart is what the files prove about the log start offset.
type logStart struct {
	lowest, highest int64
	problems        []Problem // with the checkpoints
	absent          *Problem  // the log starts before its first segment
}

// StartBounds returns the lowest and highest possible log start offset of the
// partition. Both equal StartOffset unless the checkpoints are ambiguous, or earlier
// offsets may be in files that were not opened.
//
// A broker that has lost leader-epoch-checkpoint rebuilds it from a boundary: the start of a
// segment or of a leader epoch, or the offset of a snapshot. That deletes no records. So the
// records below the file's first entry are:
//
//   - deleted, if log-start-offset-checkpoint confirms the entry, or it is not at a boundary;
//   - as that checkpoint says, if the entry is at a boundary and the checkpoint is over a minute newer;
//   - included, if the entry starts a segment and the broker has stopped or restarted since;
//   - included, with [UnknownStart], at any other boundary, or if the other files contradict the entry.
//
// If the file is empty or malformed, log-start-offset-checkpoint decides. Without that, the
// start is unknown too.
func (l *Log) StartBounds() (lowest, highest int64) {
	return min(l.start.lowest, l.StartOffset), max(l.start.highest, l.StartOffset)
}

// SetStartOffset overrides the checkpoints, and drops the problems with them.
func (l *Log) SetStartOffset(offset int64) {
	l.StartOffset = max(offset, l.BaseOffset())
	l.start.lowest = max(offset, l.start.lowest)
	l.start.highest = l.StartOffset
	l.start.problems = nil
	if offset >= l.BaseOffset() {
		l.start.absent = nil
	}
}

// findStart compares the two records of the log start offset. A broker trims the
// leader epochs immediately, but writes the start checkpoint only once a minute.
func (l *Log) findStart(start checkpoint) {
	epochs := readCheckpoint(filepath.Join(l.dir, "leader-epoch-checkpoint"), "")
	if epochs.exists && epochs.name == "" && epochs.problem == nil && l.hasLeaderEpochs() {
		epochs.problem = &Problem{File: epochs.path, Position: -1, Reason: "ignored: it is empty, although the log has leader epochs"}
	}
	first := slices.Min(slices.Concat(l.bases, l.missing))
	l.start.lowest = max(first, start.offset)
	l.start.highest = l.start.lowest
	for _, c := range []checkpoint{start, epochs} {
		if c.problem == nil {
			continue
		}
		if !start.valid && epochs.name == "" {
			c.problem.Doubt |= MissingData | UnknownStart
			c.problem.Reason += "; deleted records may be included"
			l.start.highest = math.MaxInt64
		}
		l.start.problems = append(l.start.problems, *c.problem)
	}
	switch {
	case epochs.name == "":
	case epochs.offset > l.start.lowest:
		l.applyFirstEpoch(epochs, start)
	case max(epochs.offset, start.offset) < first:
		l.startBefore(first, epochs, start)
	case first < epochs.offset && epochs.offset < start.offset:
		l.start.lowest = epochs.offset
		l.noteStart(epochs, MissingData|UnknownStart, fmt.Sprint(", but log-start-offset-checkpoint says ", start.offset))
	}
	l.StartOffset = max(l.BaseOffset(), l.start.lowest, start.offset)
}

func (l *Log) noteStart(epochs checkpoint, doubt Doubt, text string) {
	l.start.problems = append(l.start.problems, Problem{File: epochs.path, Position: -1, Doubt: doubt, Reason: fmt.Sprint("starts at offset ", epochs.offset, text)})
}

// startBefore handles a log that starts below its first segment.
func (l *Log) startBefore(first int64, epochs, start checkpoint) {
	tiered := start.name != "" && start.offset == epochs.offset // only a tiered log has an entry below its first segment
	if !tiered && len(l.deleted) > 0 && l.deleted[0] <= epochs.offset {
		return // retention is ahead of the epoch file
	}
	l.start.lowest = max(epochs.offset, start.offset)
	if l.named {
		return
	}
	doubt, cause := MissingData, "a missing segment, or tiered storage"
	if tiered {
		doubt = NotRead
		cause = "tiered storage, or a missing segment"
	}
	l.start.absent = &Problem{
		File: l.segments[0].log.path, Position: -1, Doubt: doubt,
		Reason: fmt.Sprintf("offsets %d to %d before it are absent: %s", l.start.lowest, first-1, cause),
	}
}

// applyFirstEpoch tells a trimmed epoch file from one that a broker lost and rebuilt.
// A rebuilt file starts at the first segment that the broker recovered after a crash,
// or where the log ended at the restart.
//
// Source: LogSegment.recover, LeaderEpochFileCache.
func (l *Log) applyFirstEpoch(epochs, start checkpoint) {
	const included = "; earlier records are included, but may be deleted"
	epoch, err := strconv.ParseInt(epochs.name, 10, 32)
	at := l.locate(epochs.offset)
	newEpoch := int64(at.epochBefore) < epoch
	atBatchBoundary := at.problem == nil && !at.insideBatch && !at.unreached
	mayBeRebuilt := atBatchBoundary && (at.startsSegment || newEpoch || slices.Contains(l.snapshotOffsets, epochs.offset))
	startIsNewer := start.valid && start.written.Sub(epochs.written) > time.Minute
	leaderChanged := newEpoch || epochs.entries > 1
	// Without snapshots, a change of leader is the only trace of a restart.
	restarted := l.stoppedAfter(epochs.offset) || len(l.snapshotOffsets) == 0 && leaderChanged
	switch {
	case mayBeRebuilt && startIsNewer:
	case at.problem != nil:
		l.start.highest = epochs.offset
		l.noteStart(epochs, at.problem.Doubt|MissingData|UnknownStart, fmt.Sprintf(", which cannot be checked (%s)%s", at.problem, included))
	case mayBeRebuilt && restarted && at.startsSegment: // elsewhere, emptying a partition around a restart leaves the same file
		l.noteStart(epochs, 0, ", as after a restart without it"+included)
	case mayBeRebuilt:
		l.start.highest = epochs.offset
		l.noteStart(epochs, UnknownStart, included)
	case startIsNewer, at.unreached, err != nil, int64(at.epochBefore) != epoch:
		l.start.highest = epochs.offset
		l.noteStart(epochs, MissingData|UnknownStart, ", which the other files do not confirm"+included)
	default:
		l.start.lowest = epochs.offset
		l.start.highest = epochs.offset
	}
}

// stoppedAfter reports whether a shutdown or a recovery left a snapshot at or above
// offset. All other snapshots are at the base of a segment.
func (l *Log) stoppedAfter(offset int64) bool {
	return slices.ContainsFunc(l.snapshotOffsets, func(at int64) bool {
		_, isBase := slices.BinarySearch(l.bases, at)
		return at >= offset && !isBase
	})
}

func (l *Log) hasLeaderEpochs() bool {
	for _, s := range l.segments {
		if b, _ := newBatchReader(s.log, s.base, math.MaxInt64, nil).read(); b != nil {
			return b.PartitionLeaderEpoch() >= 0
		}
	}
	return false
}

// location describes an offset by the batches around it.
type location struct {
	epochBefore   int32    // the highest of the batches that start below it in their segment, or -1
	insideBatch   bool     // after the first offset of a batch
	startsSegment bool     // at a segment's base offset or first batch
	unreached     bool     // outside the log
	problem       *Problem // why the batches before it are unknown
}

func (l *Log) locate(offset int64) location {
	i, isBase := slices.BinarySearch(l.bases, offset)
	if i == 0 {
		return location{epochBefore: -1, unreached: true}
	}
	at := location{epochBefore: -1, startsSegment: isBase}
	s, release := l.segmentAt(l.bases[i-1])
	defer release()
	for r := newBatchReader(s.log, s.base, math.MaxInt64, nil); r.next < offset; {
		b, problem := r.read()
		if b == nil {
			at.unreached = i == len(l.bases)
			if problem != nil && problem.losesData() {
				at.problem = problem
			}
			break
		}
		if b.FirstOffset >= offset {
			at.startsSegment = at.startsSegment || b.Position == 0 && b.FirstOffset == offset
			break
		}
		at.epochBefore = max(at.epochBefore, b.PartitionLeaderEpoch())
		at.insideBatch = b.LastOffset() >= offset
	}
	return at
}
