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
	lostTail   bool         // its end is unreadable
	index      *indexCheck  // nil unless the index is verified
}

func (l *Log) newScan(v Visitor) *scan {
	return &scan{Log: l, visitor: v, classifier: NewClassifier(l.StartOffset, v), snapshots: make(map[int64]snapshot), reader: new(batchReader)}
}

func (s *scan) run(ctx context.Context) (Summary, error) {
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
	broken := i == 0 || s.reader.next < seg.base && (s.lostTail || s.reportGap(seg))
	s.reader, s.lostTail = newBatchReader(seg.log, seg.base, s.limit(i), s.reader.buf), false
	if s.reader.active = i == len(s.segments)-1; !broken {
		return nil
	}
	if _, loaded := s.snapshots[seg.base]; !loaded {
		s.snapshots[seg.base] = s.snapshotAt(seg.base, s.visitor)
	}
	return s.classifier.resume(seg.base, s.snapshots[seg.base])
}

// reportGap reports the gap before next unless compaction explains it. The cleaner
// keeps a marker as long as any of its data, so those gaps are harmless.
func (s *scan) reportGap(next *logSegment) (reported bool) {
	from := s.reader.next
	if !slices.ContainsFunc(s.missing, func(base int64) bool { return from <= base && base < next.base }) {
		if s.reader.compacted || next.base <= s.CleanedOffset {
			return false
		}
		if _, compacted := next.survey(); compacted {
			return false
		}
	}
	s.visitor.report(Problem{
		File: next.log.path, Position: -1,
		Reason: fmt.Sprintf("offsets %d to %d before it are absent: a missing segment, or compaction", from, next.base-1),
	})
	return true
}

func (s *scan) readSegment(ctx context.Context) error {
	for ctx.Err() == nil {
		b, problem := s.reader.read()
		if problem != nil {
			s.visitor.report(*problem)
			s.lostTail = problem.Corrupt
			continue
		}
		if b == nil {
			return nil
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
