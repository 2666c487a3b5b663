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

// reads runs the searches of one collection.
type reads struct {
	*Collector
	short    bool // the budget left out searches in the previous collection
	deferred int  // searches that it has left out in this one
}

// monitor dates the positions with as few reads as it can. It returns a failure of a lookup by time.
func (rs *reads) monitor(ctx context.Context, positions []position, now time.Time) error {
	tailIf := func(due func(position, time.Time) bool) func(position) *tail {
		return func(pos position) *tail {
			if pos.tail == nil || !due(pos, now) {
				return nil
			}
			return pos.tail
		}
	}
	prober := prober{leaders: rs.Leaders, now: now}
	prober.lookUp(ctx, slices.DeleteFunc(slices.Clone(positions), func(pos position) bool { return !pos.firstSight() }), 1)
	rs.run(ctx, positions, tailIf(position.standsStill))
	prober.lookUp(ctx, positions, lookupsPerCollection)
	rs.run(ctx, positions, tailIf(position.doubtful))
	for i, pos := range positions {
		if pos.collapses(now) && pos.undatedRecord(now) {
			positions[i].nextDated = pos.log.tailAt(tailKey{start: pos.offset(), uncommitted: pos.tail.uncommitted, dated: true}, pos.partition)
		}
	}
	rs.run(ctx, positions, func(pos position) *tail { return pos.nextDated })
	return prober.err
}

func (pos position) firstSight() bool { return pos.log.createdIn == pos.log.usedIn }

// standsStill reports whether the commit stands still. At first sight, that is likely if nothing has
// been written lately.
func (pos position) standsStill(now time.Time) bool {
	return pos.tail.standsStill ||
		pos.firstSight() && (*pos.row.Readable <= shortTail || pos.log.times.apparentAge(pos.partition.LSO-1, now) >= firstLookupAge.Seconds())
}

// run runs the search that tailOf returns for each position, unless it is nil, is decided or has run.
func (rs *reads) run(ctx context.Context, positions []position, tailOf func(position) *tail) {
	if rs.Classify > 0 {
		rs.runAt(ctx, broker.ReadCommitted, positions, tailOf)
		rs.runAt(ctx, broker.ReadUncommitted, positions, tailOf)
	}
}

func (rs *reads) runAt(ctx context.Context, isolation int8, positions []position, tailOf func(position) *tail) {
	byLog := map[*logMemory]*search{}
	var searches []*search
	var due []*tail
	for _, pos := range positions {
		t := tailOf(pos)
		if t == nil || t.uncommitted != (isolation == broker.ReadUncommitted) || t.decided() || t.end > 0 {
			continue
		}
		t.schedule(int64(rs.Classify))
		due = append(due, t)
		if byLog[t.log] == nil {
			byLog[t.log] = newSearch(pos.partition, t.lso)
			byLog[t.log].replicaFetchBytes = rs.replicaFetchBytes
			searches = append(searches, byLog[t.log])
		}
		byLog[t.log].add(t)
	}

	for _, s := range searches {
		s.takeTurns(rs.short)
	}
	slices.SortStableFunc(searches, func(a, b *search) int { return cmp.Compare(a.waitingSince, b.waitingSince) })
	cursors := make([]*leader.Cursor, len(searches))
	for i, s := range searches {
		cursors[i] = &s.Cursor
	}
	if budget := cmp.Or(rs.ReadBudget, math.MaxInt64) - rs.fetched; budget > 0 {
		rs.fetched += rs.Leaders.ReadWithin(ctx, isolation, cursors, budget)
	}
	for _, s := range searches {
		rs.overBudget = rs.overBudget || s.Err == nil && !s.CompactedTail && len(s.tails) > 0
		s.finish()
	}
	for _, t := range due {
		if t.servedIn < t.usedIn && t.err == nil && !t.decided() {
			rs.deferred++
		}
	}
}
