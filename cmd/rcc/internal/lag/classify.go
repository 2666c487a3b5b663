package lag

import (
	"context"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/leader"
)

// position is a row with known offsets, and the memory of its partition.
type position struct {
	row       *Row
	partition *leader.Partition
	log       *logMemory
	tail      *tail // nil if the row has no readable offsets
	// nextDated is the search for a later timestamp, if the group's age collapses at a record without one.
	nextDated *tail
	// rest is the search after the described offsets. It is nil unless there are some, and they end below the LSO.
	rest *tail
}

// offset returns the first offset that may be deliverable. The position must have a tail.
func (pos position) offset() int64 {
	return pos.tail.next
}

// classify searches the readable offsets of the rows for a deliverable record, and gives them
// their ages.
func (c *Collector) classify(ctx context.Context, s *Snapshot) {
	c.memory.begin()
	now := time.Now()
	var positions []position
	complete := true
	for _, r := range s.Rows {
		complete = complete && r.err == nil
		if r.Readable != nil {
			positions = append(positions, c.locate(r, s.Topics[r.Topic].Partition(*r.Partition), now))
		}
	}
	reads := reads{Collector: c, short: c.overBudget}
	c.overBudget = false
	if c.monitors() {
		s.ProbeErr = reads.monitor(ctx, positions, now)
	} else {
		reads.run(ctx, positions, func(pos position) *tail { return pos.tail }, func(pos position) *tail { return pos.rest })
	}
	s.Deferred = reads.deferred

	now = time.Now()
	for _, pos := range positions {
		if orZero(pos.row.Readable) > 0 {
			pos.log.lowest = min(pos.log.lowest, pos.offset())
		}
		// A single offset may be the marker after the last record that the group has read.
		if pos.tail != nil && pos.row.Committed != nil && pos.tail.deleted > 1 {
			pos.row.Deleted = pos.tail.deleted
		}
		if pos.tail != nil && *pos.row.Readable > 0 {
			pos.tail.updateRow(pos.row, now)
		}
		if pos.rest != nil && orZero(pos.row.Readable) > 0 {
			pos.rest.trimRow(pos.row)
		}
		if c.monitors() {
			pos.estimateAge(now)
		}
	}
	c.memory.end(complete)
}

// locate returns the position of a row.
func (c *Collector) locate(r *Row, p *leader.Partition, now time.Time) position {
	pos := position{row: r, partition: p, log: c.memory.observe(p, now)}
	start := int64(-1)
	switch {
	case r.Committed != nil:
		start = *r.Committed
	case c.monitors():
		// The group may have started at the end, or may not read this partition at all.
		first, ok := pos.log.firstOffsetOf(r.Group, r.Assigned != nil && *r.Assigned)
		r.countFrom(first, ok)
		start = first
	}
	if orZero(r.Readable) > 0 || r.Status == belowLogStart {
		pos.tail = pos.log.tailAt(tailKey{start: start, uncommitted: r.Status == aboveLSO}, p)
		pos.tail.addGroup(r.Group)
	}
	if r.describedEnd > 0 && r.describedEnd < p.LSO {
		pos.rest = pos.log.tailAt(tailKey{start: r.describedEnd}, p)
		pos.rest.addGroup(r.Group)
	}
	return pos
}
