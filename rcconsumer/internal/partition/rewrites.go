package partition

import (
	"slices"

	"example.com/readcommitted/batchdecode"
)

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

// shorten ends all ranges at or below end.
func (rs rewrites) shorten(end int64) {
	for i := range rs {
		rs[i].end = min(rs[i].end, end)
	}
}

// noteGapLocked follows a response that begins at first, and lacks a record for some offset.
func (p *State) noteGapLocked(pr *Response, first int64) {
	// If markers are hidden, a gap follows each transaction, and even a load at the tail would never be at its end.
	if p.markerAccessLocked().Hidden && pr.hasOnlyNewRecords() {
		return
	}
	end := pr.Part.LastStableOffset
	if end < 0 { // a broker need not give one at read_uncommitted
		end = pr.Part.HighWatermark
	}
	p.load.rewrites.add(rewrite{first, end}, p.pos.Next)
}

// hasOnlyNewRecords reports whether all records have become stable since the latest end offsets before the request. The cleaner
// has had no time for those.
func (pr *Response) hasOnlyNewRecords() bool {
	first, _, err := batchdecode.NextUnchecked(pr.Part.RecordBatches)
	return err == nil && 0 < pr.Target.knownLSO && pr.Target.knownLSO <= first.BaseOffset()
}

// ShortenRewrites follows a truncation of the log to end. Later loads would otherwise wait for the lost offsets.
func (p *State) ShortenRewrites(end int64) {
	p.lockPassive()
	defer p.unlock()
	p.load.rewrites.shorten(end)
}
