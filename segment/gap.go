package segment

import (
	"fmt"
	"slices"
	"strings"
)

// Uncleaned reports whether the broker's checkpoint shows that its cleaner has not
// reached an offset. A hole there was replicated, so its cause is unknown.
func (l *Log) Uncleaned(offset int64) bool { return l.hasCleaner && offset >= l.CleanedOffset }

// checkGap reports the gap between the segment just read and the one at base, unless
// compaction explains it. It returns whether the gap may hide a marker. The cleaner
// keeps a marker as long as any of its data.
func (s *scan) checkGap(previous *logSegment, base int64) (broken bool) {
	from, cause := s.reader.next, "a missing segment"
	if indexed := previous.lastTimeIndexed(); from <= indexed && indexed < base && !s.reader.zeroTail {
		s.visitor.report(Problem{
			File: previous.log.path, Position: s.reader.position, Corrupt: true, Kind: KindCorruptBatch,
			Reason: fmt.Sprintf("truncated: it ends before offset %d, but its time index refers to offset %d", from, indexed),
		})
		return true
	}
	next, release := s.segmentAt(base)
	defer release()
	lost := s.classifier.contradicts(s.snapshot(base)) ||
		slices.ContainsFunc(s.missing, func(missing int64) bool { return from <= missing && missing < base })
	if !lost {
		if base <= s.CleanedOffset || s.wasJustCleaned(previous, base) {
			return false
		}
		if _, compacted := next.survey(); compacted {
			return false
		}
		cause = "a missing segment, a truncated one, or compaction"
	}
	var kind ProblemKind
	if s.reader.zeroTail {
		kind = KindCorruptBatch
		cause = "the previous segment ends in zeros"
	}
	s.visitor.report(Problem{
		File: next.log.path, Position: -1, Corrupt: s.reader.zeroTail, Kind: kind, Doubt: MissingData | s.lsoDoubt(base),
		Reason: fmt.Sprintf("offsets %d to %d before it are absent: %s", from, base-1, cause),
	})
	return lost || s.reader.zeroTail || s.CleanedOffset > 0 || !s.reader.compacted
}

// wasJustCleaned reports whether a segment replaces others that reached end.
// The cleaner writes its checkpoint only after that.
func (l *Log) wasJustCleaned(s *logSegment, end int64) bool {
	if strings.HasSuffix(s.log.path, ".swap") {
		return true
	}
	after, _ := slices.BinarySearch(l.deleted, end)
	if after == 0 || !slices.Contains(l.deleted[:after], s.base) {
		return false
	}
	old := &logSegment{base: l.deleted[after-1], log: openFile(l.path(l.deleted[after-1], ".log.deleted"))}
	defer old.close()
	reached, _ := old.survey()
	return reached == end
}

// lsoDoubt applies to a scan that continues at base after unread offsets.
func (s *scan) lsoDoubt(base int64) Doubt {
	if s.snapshot(base) == nil {
		return UnknownLSO
	}
	return 0
}

// milestone is an offset that a log has reached, and the file that says so.
type milestone struct {
	offset int64
	file   string
}

// findMilestone returns the highest offset that was flushed or replicated. Index entries
// do not count, because they can be ahead of the log after a crash or in a copy.
func (l *Log) findMilestone(checkpoints ...checkpoint) (m milestone) {
	for _, c := range checkpoints {
		if c.offset > m.offset {
			m = milestone{c.offset, c.path}
		}
	}
	for _, offset := range l.snapshotOffsets {
		if offset > m.offset {
			m = milestone{offset, l.path(offset, ".snapshot")}
		}
	}
	return m
}

// checkEnd reports whether the log is known to have continued after its last batch.
func (s *scan) checkEnd() (lost bool) {
	last := s.segments[len(s.segments)-1]
	if slices.ContainsFunc(s.missing, func(base int64) bool { return base > last.base }) {
		return true // reported while opening
	}
	if s.detached || s.reached.offset <= s.reader.next {
		return false
	}
	s.visitor.report(Problem{
		File: last.log.path, Position: -1, Doubt: MissingData | UnknownLSO,
		Reason: fmt.Sprintf("offsets %d to %d after it are absent, although %s shows that they were written", s.reader.next, s.reached.offset-1, s.reached.file),
	})
	return true
}
