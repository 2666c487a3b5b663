package segment

import (
	"context"
	"fmt"
	"slices"
)

// Scan checks CRCs and offset order, and passes the log to v. It decodes no data
// batch, except in message formats v0 and v1.
func (l *Log) Scan(ctx context.Context, v Visitor) (Summary, error) { return l.newScan(v).run(ctx) }

// scan is one pass over a log.
type scan struct {
	*Log
	visitor    Visitor
	classifier *Classifier
	snapshots  map[int64]snapshot
	reader     *batchReader // of the current segment
	lostTail   bool         // the current segment's end is unreadable
	index      *indexCheck  // nil unless the index is verified
}

func (l *Log) newScan(v Visitor) *scan {
	return &scan{Log: l, visitor: v, classifier: NewClassifier(l.StartOffset, v), snapshots: make(map[int64]snapshot), reader: new(batchReader)}
}

func (s *scan) run(ctx context.Context) (Summary, error) {
	defer s.index.close()
	for _, p := range s.problems {
		s.visitor.report(p)
	}
	for i := range s.segments {
		if err := s.enter(i); err != nil {
			return Summary{}, err
		}
		s.index.begin(i)
		if err := s.readSegment(ctx); err != nil {
			return Summary{}, err
		}
		s.index.end()
	}
	if s.lostTail {
		if err := s.classifier.resume(s.reader.next, nil); err != nil {
			return Summary{}, err
		}
	}
	return s.classifier.Finish(s.reader.next)
}

// enter moves to segment i.
func (s *scan) enter(i int) error {
	seg := s.segments[i]
	broken := i == 0 || s.reader.next < seg.base && (s.lostTail || s.checkGap(seg))
	s.reader, s.lostTail = newBatchReader(seg.log, seg.base, s.limit(i), s.reader.buf), false
	if s.reader.active = i == len(s.segments)-1; !broken {
		return nil
	}
	return s.classifier.resume(seg.base, s.snapshot(seg.base))
}

func (s *scan) snapshot(offset int64) snapshot {
	if _, loaded := s.snapshots[offset]; !loaded {
		s.snapshots[offset] = s.snapshotAt(offset, s.visitor)
	}
	return s.snapshots[offset]
}

// checkGap reports the gap before next unless compaction explains it, and returns
// whether it may hide a marker. The cleaner keeps a marker as long as any of its data.
func (s *scan) checkGap(next *logSegment) (broken bool) {
	from, cause := s.reader.next, "a missing segment"
	lost := s.classifier.contradicts(s.snapshot(next.base)) ||
		slices.ContainsFunc(s.missing, func(base int64) bool { return from <= base && base < next.base })
	if !lost {
		if next.base <= s.CleanedOffset {
			return false
		}
		if _, compacted := next.survey(); compacted {
			return false
		}
		cause += ", or compaction"
	}
	if s.reader.zeroTail {
		cause = "the previous segment ends in zeros"
	}
	s.visitor.report(Problem{
		File: next.log.path, Position: -1, Corrupt: s.reader.zeroTail,
		Reason: fmt.Sprintf("offsets %d to %d before it are absent: %s", from, next.base-1, cause),
	})
	return lost || s.reader.zeroTail || s.CleanedOffset > 0 || !s.reader.compacted
}

func (s *scan) readSegment(ctx context.Context) error {
	for ctx.Err() == nil {
		next, compacted := s.reader.next, s.reader.compacted
		b, problem := s.reader.read()
		if problem != nil {
			s.visitor.report(*problem)
			s.lostTail = problem.Corrupt
			continue
		}
		if b == nil {
			return nil
		}
		if b.FirstOffset > max(next, s.CleanedOffset) && s.reader.active && !compacted && s.reader.atEnd() { // no CRC or later batch confirms it
			s.visitor.report(Problem{File: b.File, Position: b.Position, Reason: fmt.Sprintf("the last batch starts at offset %d instead of %d", b.FirstOffset, next)})
		}
		if s.lostTail {
			s.lostTail = false
			s.index.skipTo(b.FirstOffset)
			if err := s.classifier.resume(b.FirstOffset, nil); err != nil {
				return err
			}
		}
		if err := s.classifier.Add(b); err != nil {
			return err
		}
	}
	return ctx.Err()
}
