package txns

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/codec"
)

// The history can have gigabytes, and a proof needs four of its records. So a search reads it in passes, each from
// another time up to the producer's next marker:
//
//	                  earliest    -4 h   -15 min   written   next marker
//	first pass                                   [-----------|
//	                                                     [---|    if the record's timestamp is far off
//	later passes      [-----------[------[-------------------|    for the state that has begun the epoch
//
// Without the transactional ID, a pass reads all partitions in step, until one of them has the producer.

// historySearch is the search for one transaction. It keeps its progress across failures.
type historySearch struct {
	wanted Unmarked
	until  int64   // the timestamp after which no state is a proof
	starts []int64 // the timestamps of the remaining passes

	// candidates are the partitions that can have the states, and failed those of them that the current pass still lacks.
	candidates, failed []int32
	readFrom           map[int32]int64 // where each has last been read from, up to until
	cutShort           bool            // a pass has reached its limit
	latest             ending
}

// newHistorySearch takes the timestamps of a record, and of the producer's next marker or NotMarked.
func newHistorySearch(u Unmarked, writtenAt, markedAt int64) *historySearch {
	before := func(at int64, d time.Duration) int64 { return max(0, at-d.Milliseconds()) }
	latest := min(markedAt, time.Now().UnixMilli())
	writtenAt = min(writtenAt, latest) // the application has set it
	return &historySearch{
		wanted: u, until: markedAt + clockSkew.Milliseconds(), readFrom: make(map[int32]int64), latest: ending{Result: Result{Doubt: NoHistory}},
		starts: []int64{
			before(writtenAt, time.Minute), before(latest, time.Minute), before(latest, 15*time.Minute),
			before(writtenAt, 15*time.Minute), before(writtenAt, 4*time.Hour), broker.Earliest,
		},
	}
}

// run returns what the history shows. After an error, a later call goes on.
func (s *historySearch) run(ctx context.Context, r *logReader) (ending, error) {
	if s.candidates == nil {
		s.candidates = r.in.statePartitions(ctx, s.wanted.ProducerID, len(r.topic.Leaders))
	}
	for len(s.starts) > 0 && s.mayLearnMore() {
		if err := s.pass(ctx, r); err != nil {
			return ending{}, err
		}
		s.starts = s.starts[1:]
	}
	if s.cutShort && (s.mayLearnMore() || s.latest.Doubt == NotEnded) {
		s.latest.Doubt = TooLong
	}
	return s.latest, nil
}

// mayLearnMore reports whether earlier states could give a proof.
func (s *historySearch) mayLearnMore() bool {
	return s.latest.Doubt == NoHistory || s.latest.Doubt == Compacted
}

// statePartitions returns those that can have a producer's states. That is each one without DESCRIBE on its transactional ID.
func (in *Inspector) statePartitions(ctx context.Context, producerID int64, partitions int) (all []int32) {
	req := kmsg.NewPtrListTransactionsRequest()
	req.ProducerIDFilters = []int64{producerID}
	resp, _ := req.RequestWith(ctx, in.bounded(in.Client.Request)) // one broker's failure leaves the others' results
	if resp != nil && len(resp.TransactionStates) == 1 {
		return []int32{StatePartition(resp.TransactionStates[0].TransactionalID, partitions)}
	}
	for partition := range int32(partitions) {
		all = append(all, partition)
	}
	return all
}

// pass reads from starts[0] on.
func (s *historySearch) pass(ctx context.Context, r *logReader) error {
	history := NewHistory([]Unmarked{s.wanted})
	cursors := s.newCursors(history)
	r.seek(ctx, cursors, s.starts[0])
	from := make(map[int32]int64)
	for _, c := range cursors {
		from[c.partition] = c.next
		if earlier, read := s.readFrom[c.partition]; read && earlier <= c.next {
			c.done = true
		}
	}

	// A pass that has not met the transaction leaves half of the bytes to the others.
	half := *r.left / 2
	err := r.read(ctx, cursors, func() int64 {
		if len(s.starts) == 1 || history.ending(s.wanted).Doubt == NotEnded {
			return 0
		}
		return half
	})
	if errors.Is(err, errOverLimit) {
		s.cutShort = true
	} else if err != nil {
		return err
	}

	if err := s.endPass(cursors, from); err != nil {
		return err
	}
	if found := history.ending(s.wanted); found.Doubt != NoHistory || s.latest.Doubt == NoHistory {
		found.TransactionalID = cmp.Or(found.TransactionalID, s.latest.TransactionalID)
		s.latest = found
	}
	return nil
}

// endPass returns the first failure of a candidate.
func (s *historySearch) endPass(cursors []*logCursor, from map[int32]int64) (err error) {
	s.failed = nil
	for _, c := range cursors {
		earlier, read := s.readFrom[c.partition]
		switch {
		case !slices.Contains(s.candidates, c.partition):
		case c.err != nil:
			s.failed = append(s.failed, c.partition)
			err = cmp.Or(err, c.err)
		case c.done && from[c.partition] >= 0 && (!read || from[c.partition] < earlier):
			s.readFrom[c.partition] = from[c.partition]
		}
	}
	return err
}

func (s *historySearch) newCursors(history *History) (cursors []*logCursor) {
	partitions, decompressor := s.candidates, codec.New()
	if len(s.failed) > 0 {
		partitions = s.failed
	}
	for _, partition := range partitions {
		states := history.NewReader()
		cursors = append(cursors, &logCursor{partition: partition, visit: func(b batchdecode.Batch) (bool, error) {
			if b.BaseTimestamp() > s.until {
				return false, nil
			}
			err := states.addBatch(b, decompressor)
			found := history.ending(s.wanted)
			if found.TransactionalID != "" && len(s.candidates) > 1 {
				s.candidates = []int32{partition}
				for _, other := range cursors {
					other.done = other.done || other.partition != partition
				}
			}
			return !found.passed && (found.Doubt == NoHistory || found.Doubt == NotEnded), err
		}})
	}
	return cursors
}

// maxStateBatchBytes limits the decompressed size of a batch of states.
const maxStateBatchBytes = 16 << 20

func (r *StateReader) addBatch(b batchdecode.Batch, d batchdecode.Decompressor) error {
	records, err := b.Records(d, maxStateBatchBytes)
	if err != nil {
		return err
	}
	for record := new(batchdecode.Record); records.Next(record); {
		r.Add(record.Offset, record.Timestamp, record.Key, record.Value)
	}
	return records.Err()
}
