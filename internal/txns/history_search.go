package txns

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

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

	candidates []int32         // the partitions that can have the states
	readFrom   map[int32]int64 // where each has last been read from, up to until
	current    *searchPass     // nil between two passes
	cutShort   bool            // a pass has reached its limit
	latest     ending
}

// searchPass reads from one timestamp on. It outlives a failure, or each retry would use up more of the limit.
type searchPass struct {
	history *History
	cursors []*logCursor
	from    map[int32]int64 // the first offset of each cursor that has one
	reserve int64           // the bytes that it leaves to later passes, unless it has met the transaction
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
func (s *historySearch) run(ctx context.Context, r *logReader, brokers []int32) (ending, error) {
	if s.candidates == nil {
		s.candidates = r.in.statePartitions(ctx, brokers, s.wanted.ProducerID, len(r.topic.Leaders))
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
func (in *Inspector) statePartitions(ctx context.Context, brokers []int32, producerID int64, partitions int) (all []int32) {
	ids, _ := eachBroker(brokers, func(node int32) ([]string, error) { // one broker's failure leaves the others' results
		return in.listIDs(ctx, node, []int64{producerID})
	})
	ids = slices.Compact(ids)
	if len(ids) == 1 {
		return []int32{StatePartition(ids[0], partitions)}
	}
	for partition := range int32(partitions) {
		all = append(all, partition)
	}
	return all
}

// pass reads from starts[0] on.
func (s *historySearch) pass(ctx context.Context, r *logReader) error {
	if s.current == nil {
		s.current = &searchPass{history: NewHistory([]Unmarked{s.wanted}), from: make(map[int32]int64)}
		s.current.cursors = s.newCursors(s.current.history)
		if len(s.starts) > 1 {
			s.current.reserve = *r.left / 2
		}
	}
	p := s.current
	s.position(ctx, r)
	err := r.read(ctx, p.cursors, func() int64 {
		if p.history.ending(s.wanted).Doubt == NotEnded {
			return 0
		}
		return p.reserve
	})
	if errors.Is(err, errOverLimit) {
		s.cutShort = true
	} else if err != nil {
		return err
	}

	if err := s.endPass(); err != nil {
		return err
	}
	if found := p.history.ending(s.wanted); found.Doubt != NoHistory || s.latest.Doubt == NoHistory {
		found.TransactionalID = cmp.Or(found.TransactionalID, s.latest.TransactionalID)
		s.latest = found
	}
	return nil
}

// position prepares the cursors that are new, or have failed.
func (s *historySearch) position(ctx context.Context, r *logReader) {
	p := s.current
	var unplaced []*logCursor
	for _, c := range p.cursors {
		if c.err != nil && slices.Contains(s.candidates, c.partition) {
			c.err = nil
			c.done = false
		}
		if _, placed := p.from[c.partition]; !placed && !c.done {
			unplaced = append(unplaced, c)
		}
	}

	r.seek(ctx, unplaced, s.starts[0])
	for _, c := range unplaced {
		if earlier, read := s.readFrom[c.partition]; read && earlier <= c.next {
			c.done = true
		}
		if !c.done {
			p.from[c.partition] = c.next
		}
	}
}

// endPass returns the first failure of a candidate instead, if there is one.
func (s *historySearch) endPass() error {
	p := s.current
	for _, c := range p.cursors {
		if c.err == nil || !slices.Contains(s.candidates, c.partition) {
			continue
		}
		if errors.Is(c.err, kerr.OffsetOutOfRange) { // the cursor would fail for ever
			s.current = nil
		}
		return c.err
	}

	for _, c := range p.cursors {
		if from, placed := p.from[c.partition]; placed && c.done {
			s.readFrom[c.partition] = from
		}
	}
	s.current = nil
	return nil
}

func (s *historySearch) newCursors(history *History) (cursors []*logCursor) {
	decompressor := codec.New()
	for _, partition := range s.candidates {
		states := history.NewReader()
		cursors = append(cursors, &logCursor{partition: partition, visit: func(b batchdecode.Batch) (bool, error) {
			// The cleaner replaces the base timestamp of a batch that has a tombstone with a time in the future.
			if b.MaxTimestamp() > s.until {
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
