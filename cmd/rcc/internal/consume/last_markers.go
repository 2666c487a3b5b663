package consume

import (
	"context"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/pass"
)

// lookAhead finds the outcomes of the windows' transactions that end after the search's end. With
// --require-markers, the search must count the records that the consumer will return, so it cannot use the list.
//
// A transaction without a marker counts as committed. The consumer then waits at its records.
func (f *lastFinder) lookAhead(ctx context.Context, searches []*backwardSearch) {
	var cursors []*leader.Cursor
	for _, s := range searches {
		if open := s.openProducers(); len(open) > 0 && !s.window.abandoned {
			cursors = append(cursors, s.beginLookAhead(open))
		}
	}
	f.leaders.Read(ctx, broker.ReadUncommitted, cursors) // the marker may be beyond the LSO
}

// openProducers returns the producers that have records in the window, and no known marker after those.
func (s *backwardSearch) openProducers() map[int64]bool {
	open := make(map[int64]bool)
	for _, run := range s.window.records {
		if _, known := s.aborted[run.producer]; !known && run.kind == abortset.Transactional {
			open[run.producer] = true
		} else if isMarker(run.kind) {
			delete(open, run.producer)
		}
	}
	return open
}

func isMarker(kind abortset.Kind) bool { return kind == abortset.Commit || kind == abortset.Abort }

// beginLookAhead returns a read that ends once each open producer has had a marker.
func (s *backwardSearch) beginLookAhead(open map[int64]bool) *leader.Cursor {
	cur := &leader.Cursor{Partition: s.partition, Next: s.lookedAhead, End: s.highWatermark, Size: minWindowBytes}
	cur.Consume = func(fetched *leader.Fetched) error {
		result := new(pass.Scanner).Scan(pass.Options{Offset: cur.Next, KeepControl: true}, fetched.RecordBatches, nil)
		for _, k := range result.Kept {
			kind, _ := pass.KindOf(k.Batch) // the scan has validated it
			producer := k.Batch.ProducerID()
			if _, known := s.aborted[producer]; !known && isMarker(kind) {
				s.aborted[producer] = kind == abortset.Abort
				delete(open, producer)
			}
		}
		s.lookedAhead = result.Next
		cur.Next = result.Next
		if len(open) == 0 {
			cur.End = cur.Next
			return nil
		}
		cur.Grow()
		return result.Err
	}
	return cur
}
