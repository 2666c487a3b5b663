package rcconsumer

import (
	"context"
	"math"
	"sync"
	"time"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/rcconsumer/internal/notify"
)

const (
	// minRefreshInterval is the shortest time between two Metadata requests, except for a new
	// assignment.
	minRefreshInterval = 100 * time.Millisecond
	// electionTime is how long a cluster may take to replace a leader that has crashed. It
	// covers the default broker.session.timeout.ms of 9 s.
	electionTime = 11 * time.Second
	// electionRefreshInterval is the longest time between two requests for a leader that has
	// been failing for less than electionTime.
	electionRefreshInterval = time.Second
	// outageRefreshInterval is the time between two requests for an older failure. It is
	// the default of kgo.MetadataMinAge.
	outageRefreshInterval = 5 * time.Second
)

// metadataSchedule decides when the next Metadata request is due. The backoff follows from
// the age of each failure, so a long outage does not delay the response to a new failure,
// and any number of failures share one request. It is safe for concurrent use.
type metadataSchedule struct {
	wake chan struct{} // capacity 1; interval may have shrunk

	mu     sync.Mutex
	sentAt time.Time // of the latest request
	// interval is the time from sentAt to the next request. It only shrinks until then.
	interval time.Duration
}

// refreshWithin schedules a request at most interval after the previous one.
func (s *metadataSchedule) refreshWithin(interval time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.interval = min(s.interval, interval)
	notify.Signal(s.wake)
}

// refresh schedules a request after a single event. For a failure that may recur, use
// refreshFailing.
func (s *metadataSchedule) refresh() { s.refreshWithin(minRefreshInterval) }

// refreshNow is refresh without the rate limit, for a new assignment.
func (s *metadataSchedule) refreshNow() { s.refreshWithin(0) }

// refreshFailing schedules a request for a broker or partition that has been failing since
// the given time.
func (s *metadataSchedule) refreshFailing(since time.Time) {
	s.refreshWithin(failureInterval(time.Since(since), minRefreshInterval, electionRefreshInterval))
}

// failureInterval returns the time between two requests for a failure of the given age. Until
// electionTime, it doubles from first to limit.
func failureInterval(age, first, limit time.Duration) time.Duration {
	if age >= electionTime {
		return outageRefreshInterval
	}
	return min(age+first, limit)
}

// refreshWhileWaiting calls refreshFailing every second, until done is called. It
// detects a leader change while a request to the old leader hangs. failingSince is zero
// unless that request is a retry.
func (s *metadataSchedule) refreshWhileWaiting(failingSince time.Time) (done func()) {
	if failingSince.IsZero() {
		failingSince = time.Now().Add(electionRefreshInterval)
	}
	return notify.Repeat(electionRefreshInterval, electionRefreshInterval, func() { s.refreshFailing(failingSince) })
}

// dueWithin reports whether a request is scheduled for the next d.
func (s *metadataSchedule) dueWithin(d time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.interval-time.Since(s.sentAt) <= d
}

// await blocks until a request is due, and records it as sent. It returns false once ctx is done.
func (s *metadataSchedule) await(ctx context.Context) bool {
	for ctx.Err() == nil {
		wait := s.claim(time.Now())
		if wait <= 0 {
			return true
		}
		contexts.SleepUnless(ctx, wait, s.wake)
	}
	return false
}

// claim returns the time until a request is due. If none is left, it begins the next interval.
func (s *metadataSchedule) claim(now time.Time) (wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	wait = s.interval - now.Sub(s.sentAt)
	if wait <= 0 {
		s.sentAt = now
		s.interval = math.MaxInt64
	}
	return wait
}
