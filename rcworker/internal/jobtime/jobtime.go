// Package jobtime estimates the time of a job from the first attempts that have succeeded.
package jobtime

import "time"

const (
	// The lengths of the moving average and of the history.
	shortMemory, longMemory = 16, 1024
	// fadeSamples is the least number of samples over which the guess falls to about a third.
	fadeSamples = 8
	// Before the first sample, a key's queue holds cautiousQueue jobs, or stuckQueue after EndCaution.
	cautiousQueue = 3
	stuckQueue    = 16
)

// Estimate is not safe for concurrent use.
type Estimate struct {
	queueTime time.Duration
	mean      time.Duration // it follows a change quickly
	// longMean bridges a dip of mean, which would admit a burst of jobs whose quickest deepen the dip.
	longMean time.Duration
	history  history // it gives longMean, from the first sample on
	// guess is a cautious estimate. It fades as the running jobs end, because the quickest finish first.
	guess time.Duration
}

// New returns an estimate for queues whose jobs may take queueTime in all.
func New(queueTime time.Duration) Estimate {
	return Estimate{
		queueTime: queueTime, history: history{recentTime: queueTime / 2},
		longMean: queueTime/stuckQueue + 1, guess: queueTime/cautiousQueue + 1,
	}
}

// Add records the time of a job that has ended beside running others. One that has outlasted a whole queue
// does not count for more.
func (e *Estimate) Add(sample time.Duration, running int, now time.Duration) {
	sample = min(sample, e.queueTime)
	e.history.add(job{sample, now}, max(longMemory, 2*running))
	e.mean += (sample - e.mean) / time.Duration(min(len(e.history.jobs), shortMemory))
	e.longMean = e.history.mean()
	e.guess -= e.guess / time.Duration(max(fadeSamples, running))
}

// EndCaution drops the guess, for a caller that would otherwise get no sample.
func (e *Estimate) EndCaution() { e.guess = 0 }

// Mean returns the usual time of a job, or 0 before the first sample.
func (e *Estimate) Mean() time.Duration { return e.mean }

// Cautious is like Mean, but higher until there are enough samples.
func (e *Estimate) Cautious() time.Duration { return max(e.mean, e.longMean, e.guess) }

// HasRoom reports whether a queue of that many jobs may get another.
func (e *Estimate) HasRoom(jobs int) bool { return time.Duration(jobs)*e.Cautious() < e.queueTime }
