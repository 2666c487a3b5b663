package tracker

import (
	"slices"
	"time"
)

// This file keeps failing partitions from taking the handlers of the others.
//
// In an outage, an attempt may last until its timeout, and the oldest jobs are those that fail. The
// attempts that will probably fail therefore have a queue of their own, and together only the failing
// partitions' share of the handlers.

// suspectQueue returns jobs in the order of their arrival, so that no failing partition starves another.
type suspectQueue struct {
	jobs    []*Job
	running int // including orphans
	// Other ready jobs go first until yieldUntil. They so get half the time of even a single handler.
	yieldUntil time.Duration
}

// isSuspect is false for the first attempts beside a few failing records.
func isSuspect(j *Job) bool {
	p := j.Partition
	return p.failing && (j.Attempts > 0 || p.brake.on)
}

func (t *Tracker) addSuspect(j *Job) {
	t.suspects.jobs = append(t.suspects.jobs, j)
	j.Partition.suspects++
}

func (t *Tracker) suspectMayStart() bool {
	if len(t.suspects.jobs) == 0 {
		return false
	}
	handlers := ceilDiv(t.cfg.Concurrency*t.failing, len(t.parts))
	if t.failing < len(t.parts) {
		handlers = min(handlers, t.cfg.Concurrency-1)
	}
	return t.suspects.running < max(1, handlers)
}

func (t *Tracker) takeSuspect() *Job {
	j := shift(&t.suspects.jobs)
	j.Partition.suspects--
	j.suspect = true
	t.suspects.running++
	return j
}

func (q *suspectQueue) endAttempt(j *Job) {
	if j.suspect {
		q.running--
	}
}

// yield follows a suspect attempt that has failed.
func (q *suspectQueue) yield(j *Job, now time.Duration) { q.yieldUntil = now + (now - j.attemptAt) }

func (t *Tracker) setFailing(p *Partition, failing bool) {
	switch {
	case failing == p.failing:
	case failing:
		t.failing++
	default:
		t.failing--
		t.clearSuspects(p)
	}
	p.failing = failing
}

// clearSuspects returns a partition's jobs to the ready queue.
func (t *Tracker) clearSuspects(p *Partition) {
	if p.suspects == 0 {
		return
	}
	ofPartition := func(j *Job) bool { return j.Partition == p }
	for _, j := range t.suspects.jobs {
		if ofPartition(j) {
			t.ready.push(j)
		}
	}
	t.suspects.jobs = slices.DeleteFunc(t.suspects.jobs, ofPartition)
	p.suspects = 0
}
