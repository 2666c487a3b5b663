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

	lostBatches   bool // a batch of any segment was corrupt or unreadable
	verifyOffsets bool // check the offset indexes
}

func (l *Log) newScan(v Visitor) *scan {
	return &scan{Log: l, visitor: v, classifier: NewClassifier(l.StartOffset, v), snapshots: make(map[int64]snapshot), reader: new(batchReader)}
}

func (s *scan) run(ctx context.Context) (Summary, error) {
	if err := s.readSegments(ctx); err != nil {
		return Summary{}, err
	}
	switch {
	case s.Continues():
		s.leaveUndecided()
	case s.lostTail || s.checkEnd():
		if err := s.classifier.Skip(s.reader.next); err != nil {
			return Summary{}, err
		}
	}
	summary, err := s.classifier.Finish(s.reader.next)
	if err == nil {
		s.index.finish()
	}
	return summary, err
}

func (s *scan) readSegments(ctx context.Context) error {
	defer s.index.close()
	for _, p := range slices.Concat(s.problems, s.start.problems) {
		s.visitor.report(p)
	}
	if s.start.absent != nil {
		s.visitor.report(*s.start.absent)
	}
	base := s.BaseOffset()
	if _, loaded := s.snapshots[base]; !loaded {
		s.snapshots[base] = s.firstSnapshot(ctx, s.visitor)
	}
	if err := s.classifier.resume(base, s.snapshots[base]); err != nil {
		return err
	}
	for i, seg := range s.segments {
		s.reader = newBatchReader(seg.log, seg.base, s.limit(i), s.reader.buf)
		s.lostTail = false
		s.reader.active = i == len(s.segments)-1 && !s.Continues()
		s.reader.detached = s.detached
		s.index.begin(i)
		if err := s.readSegment(ctx, seg); err != nil {
			return err
		}
		s.index.end()
		if err := s.leave(i); err != nil {
			return err
		}
	}
	return nil
}

// leave accounts for the offsets between segment i and the next one.
func (s *scan) leave(i int) error {
	if s.reader.active {
		return nil
	}
	seg := s.segments[i]
	next := s.limit(i)
	broken := s.reader.next < next && (s.lostTail || s.checkGap(seg, next))
	if i+1 == len(s.segments) { // the last of the named files
		if broken {
			return s.classifier.Skip(s.reader.next)
		}
		return nil
	}
	if seg.unnamedNext > 0 {
		broken = true
		next = s.segments[i+1].base
		s.visitor.report(Problem{
			File: s.segments[i+1].log.path, Position: -1, Doubt: NotRead | s.lsoDoubt(next),
			Reason: fmt.Sprintf("offsets %d to %d before it are in files that were not named", seg.unnamedNext, next-1),
		})
	}
	if !broken {
		return nil
	}
	return s.classifier.resume(next, s.snapshot(next))
}

// leaveUndecided handles the transactions that are open at the end of the named files.
// They still bound the LSO, because they may never have ended.
func (s *scan) leaveUndecided() {
	if s.classifier.oldest == nil {
		return
	}
	s.visitor.report(Problem{
		File: s.reader.path, Position: -1, Doubt: UnknownLSO,
		Reason: "transactions are open at its end, and later segments were not named; pass the directory to decide them",
	})
	for _, t := range s.classifier.open {
		t.Outcome = Unknown
	}
}

func (s *scan) snapshot(offset int64) snapshot {
	if _, loaded := s.snapshots[offset]; !loaded {
		var problem *Problem
		s.snapshots[offset], problem = s.snapshotAt(offset)
		if problem != nil {
			s.visitor.report(*problem)
		}
	}
	return s.snapshots[offset]
}

func (s *scan) readSegment(ctx context.Context, seg *logSegment) error {
	var offsets *offsetIndexCheck
	if s.verifyOffsets {
		offsets = newOffsetIndexCheck(seg, s.visitor)
	}
	defer offsets.stop()
	for ctx.Err() == nil {
		next, compacted := s.reader.next, s.reader.compacted
		b, problem := s.reader.read()
		if problem != nil {
			s.visitor.report(*problem)
			s.lostTail = problem.losesData()
			if s.lostTail {
				s.lostBatches = true
				offsets.stop()
			}
			continue
		}
		if b == nil {
			offsets.end(s.reader)
			return nil
		}
		offsets.batch(b.Position, next)
		if b.FirstOffset > max(next, s.CleanedOffset) && s.reader.active && !compacted && s.reader.atEnd() { // no CRC or later batch confirms it
			s.visitor.report(Problem{
				File: b.File, Position: b.Position, Doubt: MissingData | UnknownLSO,
				Reason: fmt.Sprintf("the last batch starts at offset %d instead of %d", b.FirstOffset, next),
			})
			s.classifier.next = b.FirstOffset // the hole is no sign of compaction
		}
		if s.lostTail {
			s.lostTail = false
			s.index.skipTo(b.FirstOffset)
			if err := s.classifier.Skip(b.FirstOffset); err != nil {
				return err
			}
		}
		if err := s.classifier.Add(b); err != nil {
			return err
		}
	}
	return ctx.Err()
}
