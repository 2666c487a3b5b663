package leader

import (
	"context"
	"errors"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/segment"
)

// firstSearchBytes is the size of a search's first Fetch. The record and its marker are usually near.
const firstSearchBytes = 16 << 10

// RecordsAt is like [Client.OffsetsAt], but finds only plain and committed records, for the end of a window. ListOffsets also
// finds aborted records, and markers, whose timestamps are the broker's clock and can be hours ahead of the records'.
//
// If a Fetch fails or a batch is corrupt, the result is late or -1, so that the window includes the failure.
func (c *Client) RecordsAt(ctx context.Context, partitions []*Partition, b cli.Bound) map[*Partition]int64 {
	offsets := c.OffsetsAt(ctx, partitions, b)
	searches := make(map[*Partition]*TimeSearch)
	var cursors []*Cursor
	for _, p := range partitions {
		if from, listed := offsets[p]; listed && from >= 0 {
			searches[p] = NewTimeSearch(b.Millis(), from)
			cursors = append(cursors, searches[p].cursor(new(*p))) // the copy keeps a failure from the caller's partition
		}
	}
	c.Read(ctx, broker.ReadUncommitted, cursors)
	for p, s := range searches {
		offsets[p] = s.Offset()
	}
	return offsets
}

// TimeSearch finds the first plain or committed record at or after a time, in batches that are in offset order.
// It trusts the markers, and no list of aborted transactions.
type TimeSearch struct {
	millis, from int64
	found        int64           // -1 if none
	undecided    map[int64]int64 // by producer, the first such record of a transaction whose marker is still to come
}

// NewTimeSearch returns a search for a time in Unix milliseconds, which ignores the records before an offset.
func NewTimeSearch(millis, from int64) *TimeSearch {
	return &TimeSearch{millis: millis, from: from, found: -1, undecided: make(map[int64]int64)}
}

// Offset returns the record's offset, or -1 if there is none so far.
func (s *TimeSearch) Offset() int64 { return s.found }

// Done reports whether no later batch can change the result.
func (s *TimeSearch) Done() bool {
	if s.found < 0 {
		return false
	}
	for _, offset := range s.undecided {
		if offset < s.found {
			return false
		}
	}
	return true
}

// Add applies the next batch.
func (s *TimeSearch) Add(b *segment.Batch) error {
	producer := b.ProducerID()
	first, isUndecided := s.undecided[producer]
	switch {
	case b.Kind == abortset.Commit && isUndecided:
		if s.found < 0 || first < s.found {
			s.found = first
		}
		delete(s.undecided, producer)
		return nil
	case b.Kind == abortset.Abort, b.Kind == abortset.EmptyControl:
		delete(s.undecided, producer)
		return nil
	case b.IsControl(), isUndecided, s.found >= 0:
		return nil
	}

	offset, err := FirstAt(b, s.millis, s.from)
	switch {
	case offset < 0:
	case b.Kind == abortset.Transactional && producer >= 0: // Kafka writes no marker for producer ID -1
		s.undecided[producer] = offset
	default:
		s.found = offset
	}
	return err
}

// FirstAt returns the first offset of a batch that is at or after both a time in Unix milliseconds and an offset, or -1.
func FirstAt(b *segment.Batch, millis, from int64) (int64, error) {
	if b.Magic() == 2 && b.MaxTimestamp() < millis {
		return -1, nil
	}
	records, err := b.Decode(from)
	for _, r := range records {
		if r.Timestamp.UnixMilli() >= millis {
			return r.Offset, nil
		}
	}
	return -1, err
}

// cursor returns the read that feeds the search, until it is done or at the high watermark.
func (s *TimeSearch) cursor(p *Partition) *Cursor {
	cur := &Cursor{Partition: p, Next: s.from, End: p.HW, Size: firstSearchBytes}
	cur.Consume = func(f *Fetched) error {
		cur.Grow()
		for batches := pass.NewBatchReader(f.RecordBatches, cur.Next); cur.Next < cur.End; {
			raw, err := batches.Next()
			if errors.Is(err, batchdecode.ErrTruncated) { // a broker cuts the last batch at the size limit
				return nil
			}
			if err != nil {
				return err
			}
			b, err := segment.NewBatch(raw)
			if err == nil {
				err = s.Add(&b)
			}
			if err != nil {
				return err
			}
			cur.Next = max(cur.Next, b.LastOffset()+1)
			if s.Done() {
				cur.End = cur.Next
			}
		}
		return nil
	}
	return cur
}
