package rcconsumer

import (
	"cmp"
	"time"

	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/cursor"
)

// dueLookups holds the requests that a partition needs from its leader. Each is nil unless it is due.
// The caller must send them and apply their results.
type dueLookups struct {
	Leader     int32
	Reset      *resetJob
	Validation *validation
	TailCheck  *tailCheck
	// Wait is the time until another is due, or 0 if only an event can make it so.
	Wait time.Duration
}

// NextLookups returns the requests that are due, and records that they are in flight.
func (p *partition) NextLookups(now time.Time, throttles *backoff.Throttles) dueLookups {
	p.lockPassive()
	defer p.unlock()
	due := dueLookups{Leader: p.leader}
	if p.cursor.StartCheck() {
		due.TailCheck = &tailCheck{Partition: p, Offset: p.cursor.Offset(), since: p.cursor.EmptySince()}
	}
	resets := p.cursor.State() == cursor.AwaitReset && p.listingAt != p.leader
	validates := p.mustValidateLocked() && p.validatingAt != p.leader
	failingSince := cmp.Or(p.failures.list.Load().Since, now)
	switch {
	case p.leader == noLeader, !resets && !validates:
	case p.cursor.BackoffUntil().After(now):
		due.Wait = p.cursor.BackoffUntil().Sub(now)
	case validates:
		due.Validation = p.startValidationLocked(failingSince)
	default:
		due.Wait = max(0, throttles.Remaining(p.leader, now))
		if due.Wait == 0 {
			due.Reset = p.startResetLocked(failingSince)
		}
	}
	return due
}

// tailCheck asks whether tiered storage may explain the empty responses at an offset.
type tailCheck struct {
	Partition *partition
	Offset    int64
	since     time.Time // identifies the series of empty responses
}

// ApplyTailCheck applies the result of a check. local is set if it has ruled out tiered storage.
func (p *partition) ApplyTailCheck(check *tailCheck, local bool) {
	p.lock()
	defer p.unlock()
	p.cursor.FinishCheck(check.since, local, time.Now())
}
