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
	prober := prober{leaders: rs.Leaders, now: now}
	prober.lookUp(ctx, slices.DeleteFunc(slices.Clone(positions), func(pos position) bool { return !pos.firstSight() }), 1)
	rs.run(ctx, positions, func(pos position) *tail { return pos.ifStill(pos.tail, now) })
	prober.lookUp(ctx, positions, lookupsPerCollection)
	rs.run(ctx, positions, func(pos position) *tail {
		if pos.tail == nil || !pos.doubtful(now) {
			return nil
		}
		return pos.tail
	})
	for i, pos := range positions {
		if pos.collapses(now) && pos.undatedRecord(now) {
			positions[i].nextDated = pos.log.tailAt(tailKey{start: pos.offset(), uncommitted: pos.tail.uncommitted, dated: true}, pos.partition)
		}
	}
	rs.run(ctx, positions, func(pos position) *tail { return pos.nextDated })
	// Alerts depend on the ages, so those get the budget first.
	rs.run(ctx, positions, func(pos position) *tail { return pos.ifStill(pos.rest, now) })
	return prober.err
}

func (pos position) firstSight() bool { return pos.log.createdIn == pos.log.usedIn }

// ifStill returns one of the position's searches if its start stands still, and otherwise nil. At first
// sight, that is likely if nothing has been written lately.
func (pos position) ifStill(t *tail, now time.Time) *tail {
	if t == nil || t.standsStill {
		return t
	}
	if pos.firstSight() && (t.lso-t.next <= shortTail || pos.log.times.apparentAge(pos.partition.LSO-1, now) >= firstLookupAge.Seconds()) {
		return t
	}
	return nil
}

// run runs the search that each of tailsOf returns for each position, unless it is nil, is decided or has run.
func (rs *reads) run(ctx context.Context, positions []position, tailsOf ...func(position) *tail) {
	if rs.Classify > 0 {
		rs.runAt(ctx, broker.ReadCommitted, positions, tailsOf)
		rs.runAt(ctx, broker.ReadUncommitted, positions, tailsOf)
	}
}

func (rs *reads) runAt(ctx context.Context, isolation int8, positions []position, tailsOf []func(position) *tail) {
	byLog := map[*logMemory]*search{}
	var searches []*search
	var due []*tail
	for _, pos := range positions {
		for _, tailOf := range tailsOf {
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
		rs.overBudget = rs.overBudget || s.Err == nil && !s.EmptyTail && len(s.tails) > 0
		s.finish()
	}
	for _, t := range due {
		if t.servedIn < t.usedIn && t.err == nil && !t.decided() {
			rs.deferred++
		}
	}
}
