package jobtime

import (
	"slices"
	"time"
)

const (
	// A job is slow if it took over slowFactor times the recent mean. A stall is a series of at least
	// stallJobs of them. A series lasts until a quick job ends stallGap or more after its latest one.
	slowFactor = 2
	stallJobs  = 4
	stallGap   = time.Second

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

func sumWithoutStalls(jobs []job, slow time.Duration) (s sum) {
	var series sum // of slow jobs
	var seriesEnd time.Duration
	endSeries := func() {
		if series.jobs < stallJobs {
			s = s.plus(series)
		}
		series = sum{}
	}
	for _, j := range jobs {
		if j.took > slow {
			series = series.with(j)
			seriesEnd = j.endedAt
			continue
		}
		s = s.with(j)
		if j.endedAt-seriesEnd >= stallGap {
			endSeries()
		}
	}
	endSeries()
	return s
}
