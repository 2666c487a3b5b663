package neighbour

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"example.com/readcommitted/rcconsumer/internal/backoff"
)

// Login is the result of an attempt to connect.
type Login struct {
	Took time.Duration
	Err  error // nil if it succeeded
	// Cancelled is set if the client gave up, and Rejected if the broker responded with Err.
	Cancelled, Rejected bool
}

// ErrSlowLogin is the reason for giving way to a login that has neither succeeded nor failed.
// At max.connections, Kafka does not refuse connections but stops accepting them.
var ErrSlowLogin = errors.New("a connection takes unusually long to open")

const (
	// A login is slow after slowFactor times the usual duration, plus slowGrace. The first one
	// to an address is slow after firstLoginTimeout.
	slowFactor        = 1.25
	slowGrace         = 400 * time.Millisecond
	firstLoginTimeout = 3 * time.Second
	// maxGuessedLogin bounds the duration that is assumed for a login that never ended.
	maxGuessedLogin = 3 * time.Second

	// quietPeriod is the time without extra logins after a failure that is no refusal, in which
	// the clients of a restarted broker reconnect.
	quietPeriod = 5 * time.Second
	// After a refusal, it doubles from firstRefusalBackoff to maxRefusalBackoff.
	firstRefusalBackoff = 10 * time.Second
	maxRefusalBackoff   = 5 * time.Minute
	// refusalMemory is how long the lower limits stay after that hold.
	refusalMemory = 5 * time.Minute
	// Each refusal doubles the time between logins, up to maxSlowdowns times.
	maxSlowdowns = 3

	// MinConnections is the fewest extra connections that are faster than the ordinary one.
	MinConnections = 2
)

// broker is the state of one address.
type broker struct {
	usedAt time.Time

	pending   []time.Time // the starts of the logins in flight that are not slow yet
	lastLogin time.Time   // the latest start
	// recent holds the durations of the latest two logins that did not fail, or zeros.
	recent [2]time.Duration

	// A failure is a login that failed or is slow. failingSince is the first of the latest series,
	// and failing is set until a login succeeds.
	failedAt, failingSince time.Time
	failing                bool
	failure                error // of failedAt

	// A refusal is a failure for which read-ahead may be to blame. A hold has at most one.
	refusals     int
	refusalUntil time.Time
	limit        int       // of connections; 0 if no refusal has set one
	notBefore    time.Time // of extra logins; never before refusalUntil

	holders, connections int // the extra ones, including those that are opening
	slots                int // of all holders
}

// advance counts the logins that have become slow, and forgets old refusals.
func (b *broker) advance(now time.Time) {
	b.usedAt = now
	if now.Sub(b.refusalUntil) > refusalMemory {
		b.refusals = 0
		b.limit = 0
	}
	timeout := b.timeout()
	for len(b.pending) > 0 && now.Sub(b.pending[0]) >= timeout {
		slowAt := b.pending[0].Add(timeout)
		b.pending = b.pending[1:]
		b.fail(ErrSlowLogin, false, slowAt)
	}
}

// timeout returns the duration from which a login is slow. It uses the faster of two logins,
// because one may have waited for a free connection or a new token.
func (b *broker) timeout() time.Duration {
	usual := min(cmp.Or(b.recent[0], b.recent[1]), b.recent[1])
	if usual == 0 {
		return firstLoginTimeout
	}
	return time.Duration(slowFactor*float64(usual)) + slowGrace
}

func (b *broker) begin(now time.Time) {
	b.pending = append(b.pending, now)
	b.lastLogin = now
}

func (b *broker) end(l Login, now time.Time) {
	began := now.Add(-l.Took)
	b.lastLogin = later(b.lastLogin, began)
	b.removePending(began)
	switch {
	case l.Cancelled && l.Took >= b.timeout():
		// Giving way cancels a slow login. If all have become slow, the timeout must still follow.
		b.record(min(2*l.Took, maxGuessedLogin))
	case l.Cancelled:
	case l.Err != nil:
		b.fail(l.Err, l.Rejected, now)
	default:
		b.failing = false
		b.record(l.Took)
	}
}

func (b *broker) record(took time.Duration) { b.recent = [2]time.Duration{b.recent[1], max(1, took)} }

// removePending removes the login that began closest to a time, if it is pending.
func (b *broker) removePending(began time.Time) {
	if len(b.pending) == 0 {
		return
	}
	distance := func(t time.Time) time.Duration { return t.Sub(began).Abs() }
	closest := slices.MinFunc(b.pending, func(s, t time.Time) int { return cmp.Compare(distance(s), distance(t)) })
	if distance(closest) < slowGrace/2 {
		i := slices.Index(b.pending, closest)
		b.pending = slices.Delete(b.pending, i, i+1)
	}
}

func (b *broker) fail(err error, rejected bool, now time.Time) {
	if !b.failing {
		b.failing = true
		b.failingSince = now
	}
	b.failedAt = later(b.failedAt, now)
	b.failure = err
	b.notBefore = later(b.notBefore, now.Add(quietPeriod))
	if (rejected || b.connections > 0) && !now.Before(b.refusalUntil) {
		b.refuse(now)
	}
}

func (b *broker) refuse(now time.Time) {
	b.refusals++
	if b.connections > 1 { // otherwise their number is not the cause
		b.limit = max(MinConnections, b.connections/2)
	}
	delay := backoff.Exponential(b.refusals, firstRefusalBackoff, maxRefusalBackoff)
	delay += rand.N(delay / 2) // the processes of a fleet must not return together
	b.refusalUntil = now.Add(delay)
	b.notBefore = later(b.notBefore, b.refusalUntil)
}

// nextLogin returns the earliest time of an extra login, provided that none is pending.
func (b *broker) nextLogin(interval time.Duration) time.Time {
	return later(b.notBefore, b.lastLogin.Add(interval<<min(b.refusals, maxSlowdowns)))
}
