package lag

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
)

// shortTail is the number of readable offsets up to which a monitor reads at first sight.
const shortTail = 16

// position is a row with known offsets, and the memory of its partition.
type position struct {
	row       *Row
	partition *leader.Partition
	log       *logMemory
	tail      *tail // nil if the row has no readable offsets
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
	prober := prober{leaders: c.Leaders, now: now}
	if c.monitors() {
		prober.extend(ctx, slices.DeleteFunc(slices.Clone(positions), func(pos position) bool { return !pos.firstSight() }), 1)
	}
	if c.Classify > 0 {
		wasOverBudget := c.overBudget
		c.overBudget = false
		s.Deferred = c.read(ctx, positions, broker.ReadCommitted, wasOverBudget)
		s.Deferred += c.read(ctx, positions, broker.ReadUncommitted, wasOverBudget)
	}
	if c.monitors() {
		prober.extend(ctx, positions, probesPerCollection)
		prober.narrow(ctx, positions, probesPerCollection)
		s.ProbeErr = prober.err
	}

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
		pos.tail = pos.log.tailAt(tailKey{start, r.Status == aboveLSO}, p)
		pos.tail.addGroup(r.Group)
	}
	return pos
}

func (pos position) firstSight() bool { return pos.log.createdIn == pos.log.usedIn }

// needsRead reports whether a monitor reads the records of a position. It reads none for a commit
// that moves, because the history has that age.
func (pos position) needsRead(now time.Time) bool {
	if pos.tail.standsStill {
		return true
	}
	// At first sight, a commit is likely to stand still if nothing has been written lately.
	quietFor, _ := pos.log.history.age(pos.partition.LSO-1, false, now)
	return pos.firstSight() && (*pos.row.Readable <= shortTail || quietFor >= firstProbeAge.Seconds())
}

// read runs the searches of an isolation level that are due. It returns the number that the budget
// left out. short is set if that happened in the previous collection.
func (c *Collector) read(ctx context.Context, positions []position, isolation int8, short bool) (deferred int) {
	now := time.Now()
	byLog := map[*logMemory]*search{}
	var searches []*search
	var due []*tail
	for _, pos := range positions {
		t := pos.tail
		if t == nil || t.uncommitted != (isolation == broker.ReadUncommitted) {
			continue
		}
		if t.decided() || t.end > 0 || c.monitors() && !pos.needsRead(now) {
			continue
		}
		t.schedule(int64(c.Classify))
		due = append(due, t)
		if byLog[t.log] == nil {
			byLog[t.log] = newSearch(pos.partition, t.lso)
			searches = append(searches, byLog[t.log])
		}
		byLog[t.log].add(t)
	}

	for _, s := range searches {
		s.takeTurns(short)
	}
	slices.SortStableFunc(searches, func(a, b *search) int { return cmp.Compare(a.waitingSince, b.waitingSince) })
	cursors := make([]*leader.Cursor, len(searches))
	for i, s := range searches {
		cursors[i] = &s.Cursor
	}
	if budget := cmp.Or(c.ReadBudget, math.MaxInt64) - c.fetched; budget > 0 {
		c.fetched += c.Leaders.ReadWithin(ctx, isolation, cursors, budget)
	}
	for _, s := range searches {
		c.overBudget = c.overBudget || s.Err == nil && !s.CompactedTail && len(s.tails) > 0
		s.finish()
	}
	for _, t := range due {
		if t.servedIn < t.usedIn && t.err == nil && !t.decided() {
			deferred++
		}
	}
	return deferred
}
