package monitor

import (
	"sync"
	"time"
)

// Streak is a thing that fails again and again, from its first failure to its
// first success. The zero value has not failed.
type Streak struct {
	Since, Last time.Time // of the first and of the latest failure
	Err         error     // of the latest one
}

func (s *Streak) Fail(err error, now time.Time) {
	if !s.Active() {
		s.Since = now
	}
	s.Last, s.Err = now, err
}

func (s *Streak) Reset() {
	if s.Active() {
		*s = Streak{}
	}
}

// Active reports whether the streak goes on.
func (s Streak) Active() bool { return s.Err != nil }

// SharedStreak is a streak that several goroutines look at. Its lock is the last
// one to be taken, and nothing is done under it.
type SharedStreak struct {
	mu sync.Mutex
	s  Streak
}

func (s *SharedStreak) Fail(err error, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.s.Fail(err, now)
}

func (s *SharedStreak) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.s.Reset()
}

func (s *SharedStreak) Load() Streak {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.s
}

// Rounds are streaks of things that are looked at together, again and again:
// what a round does not name has not failed in it. Between the rounds it tells
// of the last one.
type Rounds[K comparable] struct {
	mu         sync.Mutex
	last, next map[K]Streak
}

// Fail notes a failure in the round that goes on.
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

// EndRound ends a round.
func (r *Rounds[K]) EndRound() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last, r.next = r.next, nil
}

// Failing reports whether something failed in the last round.
func (r *Rounds[K]) Failing(k K) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, failed := r.last[k]
	return failed
}

// Each calls fn for what failed in the last round.
func (r *Rounds[K]) Each(fn func(K, Streak)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k, s := range r.last {
		fn(k, s)
	}
}
