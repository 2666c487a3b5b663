// Package readreplica tracks the follower that a partition is fetched from
// (KIP-392). It does no I/O, reads no clock and takes no lock.
package readreplica

import (
	"time"

	"example.com/readcommitted/rcconsumer/internal/backoff"
)

const (
	// IdleTimeout is how long a follower is used without evidence that it is
	// replicating. One that is cut off from its leader looks like an idle partition.
	IdleTimeout = time.Minute

	// minBackoff and maxBackoff bound how long requests omit the rack after a follower
	// failure. Given a rack, the leader would return no data and redirect to the same
	// follower.
	minBackoff = time.Second
	maxBackoff = time.Minute
	// failureTTL is how long a follower failure increases the next backoff.
	failureTTL = 5 * time.Minute
)

// State is the follower fetching state of one partition. The zero value fetches from
// the leader. It is not safe for concurrent use.
type State struct {
	follower

	failures       int // consecutive follower failures
	failedAt       time.Time
	suspendedUntil time.Time
}

type follower struct {
	selected    bool
	id          int32
	expiresAt   time.Time // when to let the leader choose again
	currentAt   time.Time // the latest evidence that the follower is replicating
	served      bool      // the partition has had its turn at the follower
	behindSince time.Time // first empty response while the leader had more; zero if none
}

// Follower returns the selected follower, if there is one.
func (s *State) Follower() (id int32, selected bool) { return s.id, s.selected }

// Is reports whether the broker is the selected follower.
func (s *State) Is(broker int32) bool { return s.selected && s.id == broker }

// Select fetches from a follower for at most ttl.
func (s *State) Select(id int32, ttl time.Duration, now time.Time) {
	s.follower = follower{selected: true, id: id, expiresAt: now.Add(ttl), currentAt: now}
}

// Clear returns to the leader, which may select a follower again.
func (s *State) Clear() { s.follower = follower{} }

// Fail returns to the leader and suspends followers for a backoff period.
func (s *State) Fail(now time.Time) {
	s.Clear()
	if now.Sub(s.failedAt) > failureTTL {
		s.failures = 0
	}
	s.failures++
	s.failedAt = now
	s.suspendedUntil = now.Add(backoff.Exponential(s.failures, minBackoff, maxBackoff))
}

// Suspended reports whether requests to the leader must omit the rack. The rack applies
// to a whole request, so the leader's other partitions are not redirected either. They
// cannot prolong the period, because only a redirected partition can fail at a follower.
func (s *State) Suspended(now time.Time) bool { return s.suspendedUntil.After(now) }

// Current records that the follower was not missing records at the given time: it
// returned some, or the leader had none either.
func (s *State) Current(at time.Time) {
	s.behindSince = (time.Time{})
	if at.After(s.currentAt) {
		s.currentAt = at
	}
}

// Served records a response of the follower in which the partition had its turn. Until then the
// TTL does not end the selection, because the partition would come back last in the fetch order.
func (s *State) Served() { s.served = s.selected }

// Prolong undoes Served, for a read that would have to start over at another broker.
func (s *State) Prolong() { s.served = false }

// Behind records that the follower lacks records which the leader has.
func (s *State) Behind(now time.Time) {
	if s.selected && s.behindSince.IsZero() {
		s.behindSince = now
	}
}

// BehindSince returns the first of the consecutive calls of Behind, or the zero time.
func (s *State) BehindSince() time.Time { return s.behindSince }

// Expired reports whether the leader must choose a replica again.
func (s *State) Expired(now time.Time) bool { return s.selected && !now.Before(s.Deadline()) }

// Deadline returns when the selected follower expires, unless Current is called.
func (s *State) Deadline() time.Time {
	if idleAt := s.currentAt.Add(IdleTimeout); !s.served || idleAt.Before(s.expiresAt) {
		return idleAt
	}
	return s.expiresAt
}
