package jobtime

import (
	"slices"
	"time"
)

const (
	// A job is slow if it took over slowFactor times the recent mean.
	slowFactor = 3
	// A series of slow jobs lasts until a quick one ends seriesGap after its latest.
	seriesGap = time.Second
	// stallJobs is the shortest series that can be a stall.
	stallJobs = 4

	reviewInterval = time.Second
)

type job struct{ took, endedAt time.Duration }

// sum is a number of jobs and their total time.
type sum struct {
	jobs  int
	total time.Duration
}

func (s sum) with(j job) sum      { return sum{s.jobs + 1, s.total + j.took} }
func (s sum) plus(o sum) sum      { return sum{s.jobs + o.jobs, s.total + o.total} }
func (s sum) mean() time.Duration { return s.total / time.Duration(max(1, s.jobs)) }

// history is the mean of many jobs, in which a stall counts only while it is recent. It cannot forget all
// jobs by time: at a low rate, it would lose the rare slow ones that make up most of a long queue's time.
type history struct {
	recentTime time.Duration
	jobs       []job // oldest first

	// A review computes both sums. Each job since then counts in both.
	recent, usual sum
	reviewAt      time.Duration
}

func (h *history) mean() time.Duration { return max(h.recent.mean(), h.usual.mean()) }

// add keeps between length and twice as many jobs.
func (h *history) add(j job, length int) {
	if j.endedAt >= h.reviewAt || len(h.jobs) >= 2*length {
		h.jobs = slices.Delete(h.jobs, 0, max(0, len(h.jobs)-length))
		h.recent = sumSince(h.jobs, j.endedAt-h.recentTime)
		h.usual = sumWithoutStalls(h.jobs, slowFactor*h.recent.mean())
		h.reviewAt = j.endedAt + reviewInterval
	}
	h.jobs = append(h.jobs, j)
	h.recent = h.recent.with(j)
	h.usual = h.usual.with(j)
}

// sumSince includes earlier jobs if it would have fewer than shortMemory.
func sumSince(jobs []job, since time.Duration) (s sum) {
	for _, j := range slices.Backward(jobs) {
		if j.endedAt < since && s.jobs >= shortMemory {
			break
		}
		s = s.with(j)
	}
	return s
}

func sumWithoutStalls(jobs []job, slowAbove time.Duration) (s sum) {
	var slow series
	for _, j := range jobs {
		if j.took > slowAbove {
			slow.add(j)
			continue
		}
		s = s.with(j)
		if j.endedAt-slow.end >= seriesGap {
			s = s.plus(slow.unlessStall())
			slow = series{}
		}
	}
	return s.plus(slow.unlessStall())
}

// series holds slow jobs that have ended close together.
type series struct {
	sum
	start, end time.Duration
}

func (s *series) add(j job) {
	if s.jobs == 0 {
		s.start = j.endedAt - j.took
	}
	s.sum = s.with(j)
	s.end = j.endedAt
}

// unlessStall returns no jobs if several have overlapped. Those of one slow key never do, and it may come back.
func (s *series) unlessStall() sum {
	if s.jobs >= stallJobs && s.total > (s.end-s.start)*3/2 {
		return sum{}
	}
	return s.sum
}
