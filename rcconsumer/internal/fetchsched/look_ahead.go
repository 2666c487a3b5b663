package fetchsched

// A partition may need a marker beyond the LSO, which only a request at read_uncommitted
// returns. The isolation level is per request, so such partitions get one of their own: a look-ahead. It takes the
// place of a plan that has skipped them, with the same scope and limits. The two kinds alternate, and neither
// waits for new records while a look-ahead is due. Each scope alternates by itself, or the requests for live
// partitions could take all those of one kind.

// LookAheadPlan returns an empty plan to replace pl, if a look-ahead is next.
func (s *Schedule) LookAheadPlan(pl *Plan) (next Plan, due bool) {
	next = Plan{now: pl.now, scope: pl.scope, lookAhead: true, live: pl.HasLive(), stalled: pl.stalled, leavesStalled: pl.leavesStalled, focused: pl.focused}
	// An empty plan is not sent, so it would never give way to a look-ahead, and the fetcher would spin.
	return next, pl.skippedLookAhead && (!s.lookedAhead[pl.scope] || pl.empty())
}

// LookAhead reports whether the request is a look-ahead.
func (pl *Plan) LookAhead() bool { return pl.lookAhead }

// alternate follows each request. One whose records were discarded or withheld is repeated, because the
// budget or a quota could otherwise always hit the same kind.
func (s *Schedule) alternate(r *Result) {
	// Idle partitions have no records to withhold. If they were repeated, a lasting throttle would starve look-aheads.
	withheld := r.Throttle > 0 && r.Bytes == 0 && (s.plan.lookAhead || s.plan.backlogs > 0)
	if !withheld && r.Outcome != Discarded {
		s.lookedAhead[s.plan.scope] = s.plan.lookAhead
	}
}
