package lag

import (
	"math"
	"slices"
	"time"
)

// maxPoints bounds a history, apart from the probes since the latest change of its end offsets.
const maxPoints = 48

// history says since when a partition's offsets have been readable. Its points are in order of
// time, and their end offsets never decrease.
type history struct{ points []point }

// point says that the offsets below lso were readable at since, and those below hw written.
type point struct {
	lso, hw int64
	// The end offsets were observed from since to until. until is zero if the point comes from
	// timestamps instead, which prove nothing about the offsets after it.
	since, until time.Time
}

func (p point) end(uncommitted bool) int64 {
	if uncommitted {
		return p.hw
	}
	return p.lso
}

// observe records the end offsets. If they went back, the earlier points belong to another log.
func (h *history) observe(lso, hw int64, now time.Time) {
	if n := len(h.points); n > 0 {
		switch last := &h.points[n-1]; {
		case lso < last.lso:
			h.points = nil
		case lso == last.lso && hw <= last.hw:
			last.until = now
			return
		}
	}
	h.points = append(h.points, point{lso: lso, hw: hw, since: now, until: now})
	for len(h.points) > maxPoints {
		h.thin(now)
	}
}

// thin removes the point whose loss changes the ages least, relative to their size.
func (h *history) thin(now time.Time) {
	best, least := 1, math.Inf(1)
	for i := 1; i < len(h.points)-1; i++ {
		before, after := h.points[i-1].since, h.points[i+1].since
		if loss := after.Sub(before).Seconds() / max(1e-3, now.Sub(before).Seconds()); loss < least {
			best = i
			least = loss
		}
	}
	h.points = slices.Delete(h.points, best, best+1)
}

// forgetBelow removes the points that the ages of offsets from the given one on do not need.
func (h *history) forgetBelow(offset int64) {
	unneeded := 0
	for unneeded+1 < len(h.points) && h.points[unneeded+1].hw <= offset {
		unneeded++
	}
	h.points = slices.Delete(h.points, 0, unneeded)
}

// predates reports whether an offset was readable before the history begins.
func (h *history) predates(offset int64, uncommitted bool) bool {
	return offset < h.points[0].end(uncommitted)
}

// begins returns the time of the first point.
func (h *history) begins() time.Time { return h.points[0].since }

// insert records that all offsets below first have timestamps before at, which precedes the last
// point. first is negative if that holds for every offset.
func (h *history) insert(first int64, at time.Time) {
	i := slices.IndexFunc(h.points, func(p point) bool { return p.since.After(at) })
	p := point{lso: h.points[i].lso, hw: h.points[i].hw, since: at}
	if first >= 0 {
		p.lso = min(p.lso, first)
		p.hw = min(p.hw, first)
	}
	if i > 0 { // compaction or a new leader may have changed the log since that probe
		p.lso = max(p.lso, h.points[i-1].lso)
		p.hw = max(p.hw, h.points[i-1].hw)
	}
	h.points = slices.Insert(h.points, i, p)
}

// gap is the ages of two adjacent points.
type gap struct{ older, newer time.Duration }

// from returns the newer age, raised so that a point of the current collection has a finite ratio.
func (g gap) from() float64 { return float64(max(g.newer, time.Second)) }

func (g gap) ratio() float64 { return float64(g.older) / g.from() }

// middle returns the age that splits the gap into two of equal ratio.
func (g gap) middle() time.Duration { return time.Duration(math.Sqrt(float64(g.older) * g.from())) }

// gapAt returns the gap in which an offset became readable. ok is false unless it begins with a
// point from timestamps.
func (h *history) gapAt(offset int64, uncommitted bool, now time.Time) (g gap, ok bool) {
	i := h.firstAbove(offset, uncommitted)
	if i <= 0 || !h.points[i-1].until.IsZero() {
		return gap{}, false
	}
	return gap{older: now.Sub(h.points[i-1].since), newer: now.Sub(h.points[i].since)}, true
}

// firstAbove returns the index of the first point at which an offset was readable, or -1.
func (h *history) firstAbove(offset int64, uncommitted bool) int {
	return slices.IndexFunc(h.points, func(p point) bool { return p.end(uncommitted) > offset })
}

// age returns the seconds for which an offset below the end has at least been readable, and by
// how much that may be too low.
func (h *history) age(offset int64, uncommitted bool, now time.Time) (seconds, tolerance float64) {
	i := h.firstAbove(offset, uncommitted)
	if i < 0 {
		return 0, math.Inf(1)
	}
	seconds = now.Sub(h.points[i].since).Seconds()
	if i == 0 || h.points[i-1].until.IsZero() {
		return seconds, math.Inf(1)
	}
	return seconds, h.points[i].since.Sub(h.points[i-1].until).Seconds()
}
