// Package jobtime estimates the time of a job from the first attempts that have succeeded.
package jobtime

import "time"

const (
	// The lengths of the two moving averages.
	shortMemory, longMemory = 16, 512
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
	// A past stall keeps queues short, but it looks like a burst of slow jobs, which may return and must then
	// fit a drain. So only later samples make longMean forget, and time does not.
	longMean time.Duration
	samples  int // their number, up to the length of longMean
	// guess is a cautious estimate. It fades as the running jobs end, because the quickest finish first.
	guess time.Duration
}

// New returns an estimate for queues whose jobs may take queueTime in all.
func New(queueTime time.Duration) Estimate {
	return Estimate{queueTime: queueTime, longMean: queueTime/stuckQueue + 1, guess: queueTime/cautiousQueue + 1}
}

// Add records the time of a job that has ended beside running others. One that has outlasted a whole queue
// does not count for more.
func (e *Estimate) Add(sample time.Duration, running int) {
	sample = min(sample, e.queueTime)
	e.samples = min(e.samples+1, max(longMemory, running))
	e.mean += (sample - e.mean) / time.Duration(min(e.samples, shortMemory))
	e.longMean += (sample - e.longMean) / time.Duration(e.samples)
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
