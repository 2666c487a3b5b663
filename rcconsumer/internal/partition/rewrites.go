package partition

import "slices"

// The log cleaner removes a key's record once a later one exists. If that one is beyond the end of a load, the load lacks
// the key, although the key has existed all along. The removal leaves an offset gap, and the cleaner never passes the
// LSO. So a response with a gap says how far the load must read on.

// rewrites has sorted, disjoint ranges. In each, the cleaner may have removed a record in favour of a later one of
// the same range. A load must not end inside a range.
type rewrites []rewrite

type rewrite struct{ first, end int64 }

// add merges a range with those that it overlaps or precedes. It forgets the ranges that the position has left.
func (rs *rewrites) add(r rewrite, position int64) {
	first := r.first
	*rs = slices.DeleteFunc(*rs, func(old rewrite) bool {
		merges := old.end > first
		if merges {
			r = rewrite{min(r.first, old.first), max(r.end, old.end)}
		}
		return merges || old.end <= position
	})
	*rs = append(*rs, r)
}

// extend returns the lowest offset from end on that is not inside a range.
func (rs rewrites) extend(end int64) int64 {
	for _, r := range rs {
		if r.first < end {
			end = max(end, r.end)
		}
	}
	return end
}

// noteGapLocked follows a response that begins at first, and lacks a record for some offset.
func (p *State) noteGapLocked(pr *Response, first int64) {
	// If markers are hidden, a gap follows each transaction, and even a load at the tail would never be at its end.
	if pr.Target.live && p.markerAccessLocked().Hidden {
		return
	}
	end := pr.Part.LastStableOffset
	if end < 0 { // a broker need not give one at read_uncommitted
		end = pr.Part.HighWatermark
	}
	p.load.rewrites.add(rewrite{first, end}, p.pos.Next)
}

// ShortenRewrites follows a truncation of the log to end. Later loads would otherwise wait for the lost offsets.
func (p *State) ShortenRewrites(end int64) {
	p.lockPassive()
	defer p.unlock()
	for i := range p.load.rewrites {
		r := &p.load.rewrites[i]
		r.end = min(r.end, end)
	}
}
