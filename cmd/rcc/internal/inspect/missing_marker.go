package inspect

import (
	"context"
	"errors"
	"fmt"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/segment"
)

var errCompacted = &cli.UndecidedError{Err: errors.New("a marker was removed after its records had been read")}

// watchMarkers returns v with an observer of the transactions whose marker seems to be
// missing. It keeps the latest, because explain stops at the one that it needs.
func (s *liveScan) watchMarkers(v segment.Visitor) segment.Visitor {
	next := v.Transaction
	v.Transaction = func(t *segment.Transaction) error {
		if t.MarkerProblem != nil {
			s.unmarked = append(s.unmarked, t)
			s.unmarked = s.unmarked[max(0, len(s.unmarked)-cli.MaxMissingMarkers):]
			s.unmarkedTotal++
		}
		if next == nil {
			return nil
		}
		return next(t)
	}
	return v
}

// confirmUnmarked reports the missing markers if their records still exist. Otherwise the
// cleaner may have removed both between two requests, and the read must start over.
func (s *liveScan) confirmUnmarked(ctx context.Context) error {
	for _, t := range s.unmarked {
		if err := s.source.requireBatch(ctx, t.LastOffset); err != nil {
			return fmt.Errorf("reading offset %d again: %w", t.LastOffset, err)
		}
	}
	for _, t := range s.unmarked {
		p := *t.MarkerProblem
		p.File = fmt.Sprintf("%s on broker %d", s.Partition, s.Leader)
		p.Position = -1
		s.source.problems.Report(p)
	}
	s.source.problems.MissingMarkers += s.unmarkedTotal - int64(len(s.unmarked)) // their records are unknown too
	return nil
}

// requireBatch returns errCompacted unless the batch that ends at an offset still has
// records, under the leader with which the scan began.
func (l *live) requireBatch(ctx context.Context, last int64) error {
	found := false
	cur := &leader.Cursor{Partition: l.at, Next: last, End: last + 1, Size: minFetchBytes}
	cur.Consume = func(f *leader.Fetched) error {
		cur.Next = cur.End
		b, rest, err := batchdecode.Next(f.RecordBatches)
		for err == nil && b.LastOffset() < last {
			b, rest, err = batchdecode.Next(rest)
		}
		found = err == nil && b.LastOffset() == last && b.RecordCount() > 0
		return err
	}
	l.client.Read(ctx, broker.ReadUncommitted, []*leader.Cursor{cur})
	err := cur.Err
	cur.Err = nil
	if err == nil && (!found || l.at.LeaderEpoch != l.epoch) {
		return errCompacted
	}
	return err
}
