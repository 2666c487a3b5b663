package rcconsumer

import (
	"cmp"
	"slices"
	"time"

	"example.com/readcommitted/rcconsumer/internal/fetchplan"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/notify"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// plan selects the partitions for the next request. It reuses the memory of the
// previous plan.
func (f *fetcher) plan(snap *fetchsched.Snapshot, scope fetchsched.Scope) fetchplan.Plan {
	f.c.plans.Add(1)
	f.unparkIfOutdated(snap)
	pl := f.planActive(snap, scope)
	if pl.ByName && !pl.Dedicated() && len(f.parked.byKey) > 0 { // the request cannot use the session
		f.unparkAll()
		pl = f.planActive(snap, scope)
	}
	if lookAhead, due := f.schedule.LookAheadPlan(&pl.Plan); due {
		return f.offerActive(snap.Now, lookAhead)
	}
	return pl
}

// spareTargets is the capacity that is not worth freeing.
const spareTargets = 16

func (f *fetcher) planActive(snap *fetchsched.Snapshot, scope fetchsched.Scope) fetchplan.Plan {
	f.mu.Lock()
	f.takeUnparkedLocked()
	f.planParts = append(f.planParts[:0], f.active.All()...)
	f.mu.Unlock()
	if cap(f.planTargets) > 4*len(f.planParts)+spareTargets { // most partitions are parked now
		f.planTargets = nil
	}
	f.planTargets = slices.Grow(f.planTargets[:0], len(f.planParts))
	empty := f.schedule.NewPlan(scope, len(f.parked.byKey) > 0)
	if empty.Focused() {
		f.planParts = longestWaits(f.planParts)
	}
	return f.offerActive(snap.Now, empty)
}

// longestWaits returns the stalled partitions, with the longest wait first. In the fetch order, one whose
// marker has just come could precede those that have had no request.
func longestWaits(parts []*partition.State) (waiting []*partition.State) {
	since := make(map[*partition.State]time.Time)
	for _, p := range parts {
		if at := p.StalledSince(); !at.IsZero() {
			since[p] = at
			waiting = append(waiting, p)
		}
	}
	slices.SortFunc(waiting, func(p, q *partition.State) int {
		return cmp.Or(since[p].Compare(since[q]), cmp.Compare(p.Key().Partition, q.Key().Partition)) // a coarse clock has ties
	})
	return waiting
}

// offerActive offers the partitions that planActive has collected to an empty plan.
func (f *fetcher) offerActive(now time.Time, empty fetchsched.Plan) fetchplan.Plan {
	pl := fetchplan.Plan{Plan: empty, Targets: f.planTargets}
	var expired []*partition.State
	skipped := false
	for _, p := range f.planParts {
		f.ahead.HandOver(p, now)
		switch target, result := p.Offer(f.id, now, &pl.Plan); result {
		case partition.Selected:
			pl.Add(target)
		case partition.ReplicaExpired:
			expired = append(expired, p)
		case partition.Skipped:
			skipped = true
		}
		if pl.Probe() {
			break
		}
	}
	if skipped {
		notify.Signal(f.leftOut)
	}
	f.c.moveReplicas(expired)
	return pl
}
