package partition

import (
	"cmp"
	"time"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/cursor"
)

// Lookups holds the requests that a partition needs from its leader. Each is nil unless it is due.
// The caller must send them and apply their results.
type Lookups struct {
	Leader     int32
	Reset      *ResetJob
	Validation *Validation
	TailCheck  *TailCheck
	// Wait is the time until another is due, or 0 if only an event can make it so.
	Wait time.Duration
}

// NextLookups returns the requests that are due, and records that they are in flight.
func (p *State) NextLookups(now time.Time, throttles *backoff.Throttles) Lookups {
	p.lockPassive()
	defer p.unlock()
	due := Lookups{Leader: p.leader}
	if p.cursor.StartCheck() {
		due.TailCheck = &TailCheck{Partition: p, Offset: p.cursor.Offset(), since: p.cursor.EmptySince()}
	}
	resets := p.cursor.State() == cursor.AwaitReset && p.listingAt != p.leader
	validates := p.mustValidateLocked() && p.validatingAt != p.leader
	failingSince := cmp.Or(p.failures.list.Load().Since, now)
	switch {
	case p.leader == NoLeader, !resets && !validates:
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

// TailCheck asks whether tiered storage may explain the empty responses at an offset.
type TailCheck struct {
	Partition *State
	Offset    int64
	since     time.Time // identifies the series of empty responses
}

// ApplyTailCheck applies the result of a check.
func (p *State) ApplyTailCheck(check *TailCheck, result broker.Tail) {
	p.lock()
	defer p.unlock()
	p.cursor.FinishCheck(check.since, result, time.Now())
}
