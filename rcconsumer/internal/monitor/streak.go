package monitor

import (
	"sync"
	"time"
)

// Streak records consecutive failures of an operation. The zero value has none.
type Streak struct {
	Since, Last time.Time // times of the first and latest failure
	Err         error     // the latest error
}

// Fail records a failure.
func (s *Streak) Fail(err error, now time.Time) {
	if !s.Active() {
		s.Since = now
	}
	s.Last = now
	s.Err = err
}

// Reset ends the streak.
func (s *Streak) Reset() {
	if s.Active() {
		*s = Streak{}
	}
}

// Active reports whether there was a failure since the last Reset.
func (s Streak) Active() bool { return s.Err != nil }

// CompactStreak is a Streak that takes one word while it has no failure. Copies are
// independent.
type CompactStreak struct{ s *Streak }

// Fail records a failure.
func (c *CompactStreak) Fail(err error, now time.Time) {
	c.s = new(c.Load())
	c.s.Fail(err, now)
}

// Reset ends the streak.
func (c *CompactStreak) Reset() { c.s = nil }

// Active reports whether there was a failure since the last Reset.
func (c *CompactStreak) Active() bool { return c.s != nil && c.s.Active() }

// Load returns the streak.
func (c *CompactStreak) Load() Streak {
	if c.s == nil {
		return Streak{}
	}
	return *c.s
}

// SharedStreak is a Streak that is safe for concurrent use. It takes no other
// lock while it holds its own.
type SharedStreak struct {
	mu sync.Mutex
	s  Streak
}

// Fail records a failure.
func (s *SharedStreak) Fail(err error, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.s.Fail(err, now)
}

// Reset ends the streak.
func (s *SharedStreak) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.s.Reset()
}

// Load returns a copy of the streak.
func (s *SharedStreak) Load() Streak {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.s
}

// Rounds tracks the streaks of keys that are checked together, such as the
// topics in a Metadata response. A key's streak ends with the first round in
// which it does not fail. It is safe for concurrent use.
type Rounds[K comparable] struct {
	mu         sync.Mutex
	last, next map[K]Streak
}

// Fail records a failure in the current round.
func (r *Rounds[K]) Fail(k K, err error, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.last[k]
	s.Fail(err, now)
	if r.next == nil {
		r.next = make(map[K]Streak)
	}
	r.next[k] = s
}

// EndRound completes the current round.
func (r *Rounds[K]) EndRound() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last = r.next
	r.next = nil
}

// Failing reports whether k failed in the last completed round.
func (r *Rounds[K]) Failing(k K) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, failed := r.last[k]
	return failed
}

// Each calls fn for each key that failed in the last completed round. fn must
// not call methods of r.
func (r *Rounds[K]) Each(fn func(K, Streak)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k, s := range r.last {
		fn(k, s)
	}
}
