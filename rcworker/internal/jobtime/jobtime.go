// Package jobtime estimates the time of a job from the first attempts that have succeeded.
package jobtime

import "time"

const (
	maxSamples = 16
	// Before the first sample, a key's queue holds cautiousQueue jobs, or stuckQueue after EndCaution.
	cautiousQueue = 3
	stuckQueue    = 16
)

// Estimate is not safe for concurrent use.
type Estimate struct {
	queueTime time.Duration
	mean      time.Duration // a moving average
	samples   time.Duration // their number, up to maxSamples
	// guess is a cautious estimate that fades with each sample, because the quickest jobs finish first.
	guess time.Duration
}

// New returns an estimate for queues whose jobs may take queueTime in all.
func New(queueTime time.Duration) Estimate {
	return Estimate{queueTime: queueTime, mean: queueTime/stuckQueue + 1, guess: queueTime/cautiousQueue + 1}
}

// Add records the time of a job. One that has outlasted a whole queue does not count for more.
func (e *Estimate) Add(sample time.Duration) {
	e.samples = min(e.samples+1, maxSamples)
	e.mean += (min(sample, e.queueTime) - e.mean) / e.samples
	e.guess -= e.guess / 8
}

// EndCaution drops the guess, for a caller that would otherwise get no sample.
func (e *Estimate) EndCaution() { e.guess = 0 }

// Mean returns the usual time of a job.
func (e *Estimate) Mean() time.Duration { return e.mean }

// Cautious is like Mean, but higher until there are enough samples.
func (e *Estimate) Cautious() time.Duration { return max(e.mean, e.guess) }

// HasRoom reports whether a queue of that many jobs may get another.
func (e *Estimate) HasRoom(jobs int) bool { return time.Duration(jobs)*e.Cautious() < e.queueTime }
