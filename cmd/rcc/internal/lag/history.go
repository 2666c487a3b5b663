package lag

import (
	"math"
	"slices"
	"time"
)

const maxPoints = 48

// history says since when a partition's offsets have been readable. Its points are in order of
// time, and their end offsets never decrease.
type history struct{ points []point }

// point says that the offsets below lso were readable at since, and those below hw written.
type point struct {
	lso, hw int64
	// The end offsets were observed from since to until.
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

// age returns the seconds for which an offset below the end has at least been readable, and by
// how much that may be too low.
func (h *history) age(offset int64, uncommitted bool, now time.Time) (seconds, tolerance float64) {
	i := slices.IndexFunc(h.points, func(p point) bool { return p.end(uncommitted) > offset })
	if i < 0 {
		return 0, math.Inf(1)
	}
	seconds = now.Sub(h.points[i].since).Seconds()
	if i == 0 {
		return seconds, math.Inf(1)
	}
	return seconds, h.points[i].since.Sub(h.points[i-1].until).Seconds()
}
