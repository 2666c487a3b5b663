package tracker

import (
	"time"
)

// This file keeps partitions whose attempts time out from taking the handlers of the others.
//
// In such an outage the oldest jobs are those that fail, and each holds a handler until its timeout.
// These suspects therefore have a queue of their own, and together only a part of the handlers.

// streak is a partition's failures since its latest success.
type streak struct {
	failures int
	timeouts int           // those of them that were slow
	since    time.Duration // the first
}

// timingOut is false after a single timeout, which healthy partitions have too.
func (s *streak) timingOut() bool { return s.timeouts >= 2 }

// isTimeout reports whether an attempt that has just failed took far longer than a success.
func (t *Tracker) isTimeout(j *Job, now time.Duration) bool {
	return now-j.attemptAt >= max(TickInterval, 2*t.jobTime.mean)
}

func (t *Tracker) extendStreak(j *Job, now time.Duration) {
	s := &j.Partition.streak
	if s.failures == 0 {
		s.since = now
	}
	s.failures++
	if j.suspect {
		t.suspects.yieldUntil = now + (now - j.attemptAt)
	}
	if s.timingOut() || !t.isTimeout(j, now) {
		return
	}
	s.timeouts++
	if s.timingOut() {
		t.timingOut++
	}
}

func (t *Tracker) endStreak(p *Partition) {
	if p.streak.timingOut() {
		t.timingOut--
	}
	p.streak = streak{}
	t.clearSuspects(p)
}

// suspectQueue returns jobs in the order of their arrival, so that no failing partition starves another.
type suspectQueue struct {
	jobs    []*Job
	running int // including orphans
	// Other ready jobs go first until yieldUntil. They so get half the time of even a single handler.
	yieldUntil time.Duration
	movedAt    time.Duration // when the first of jobs became that
	overdue    bool          // that was maxSuspectWait ago
}

// maxSuspectWait keeps attempts that never return from stalling the queue.
const maxSuspectWait = time.Minute

// isSuspect is false for the first attempts beside a few records that keep timing out.
func isSuspect(j *Job) bool {
	p := j.Partition
	return p.streak.timingOut() && (j.Attempts > 0 || p.brake.on)
}

func (t *Tracker) addSuspect(j *Job, now time.Duration) {
	if len(t.suspects.jobs) == 0 {
		t.suspects.move(now)
	}
	t.suspects.jobs = append(t.suspects.jobs, j)
	j.Partition.suspects++
}

// suspectMayStart allows the suspects their partitions' share of the handlers, or else half.
func (t *Tracker) suspectMayStart() bool {
	if len(t.suspects.jobs) == 0 {
		return false
	}
	handlers := max(1, t.cfg.Concurrency/2, t.cfg.Concurrency*t.timingOut/len(t.parts))
	return t.suspects.running < handlers || t.suspects.overdue
}

func (t *Tracker) takeSuspect(now time.Duration) *Job {
	j := shift(&t.suspects.jobs)
	j.Partition.suspects--
	j.suspect = true
	t.suspects.running++
	t.suspects.move(now)
	return j
}

func (q *suspectQueue) move(now time.Duration) {
	q.movedAt = now
	q.overdue = false
}

func (q *suspectQueue) tick(now time.Duration) { q.overdue = now-q.movedAt >= maxSuspectWait }

func (q *suspectQueue) endAttempt(j *Job) {
	if j.suspect && j.leads {
		q.running--
	}
}

// clearSuspects returns a partition's jobs to the ready queue.
func (t *Tracker) clearSuspects(p *Partition) {
	if p.suspects == 0 {
		return
	}
	t.suspects.jobs = t.makeReadyAgain(t.suspects.jobs, p)
	p.suspects = 0
}
