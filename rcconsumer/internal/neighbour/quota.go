package neighbour

import (
	"math"
	"time"
)

// Kafka sums the bytes of a quota's clients over the last 10 to 11 s. Until the sum exceeds the
// quota for that whole window, it gives no sign. It then withholds every response until enough
// bytes have left the window, so a burst stalls all those clients for several seconds.
const quotaWindowSeconds = 11

const (
	quotaWindow = quotaWindowSeconds * time.Second

	// throttleMemory is how long the latest throttle limits the rate, if another has preceded it by
	// between minRepeat and throttleMemory. A full window causes many; a single one may have been
	// a brief overload, and limits the rate for briefMemory.
	throttleMemory = time.Hour
	briefMemory    = 30 * time.Second
	minRepeat      = 500 * time.Millisecond
	// safeShare is that limit, relative to the mean rate of the window before the throttle.
	safeShare = 0.75
	// maxBurst is how far requests may run ahead of the limit.
	maxBurst = 250 * time.Millisecond

	// A burst is over once recoveredShare of its bytes have left the window. Until then a backlog
	// is read at trickleShare of the mean rate. A throttled response is empty, so with the usual
	// size it would stall the live partitions too, and use up what is left for other clients.
	recoveredShare = 0.1
	trickleShare   = 0.01
	// The window's length varies within each second, so it has room if no request has been
	// throttled for trickleTimeout.
	trickleTimeout = 1500 * time.Millisecond
	// trickleInterval is the longest pause after such a response.
	trickleInterval = 250 * time.Millisecond
)

type quotaKey struct{ address, clientID string }

// Quota is the use of one broker's quota by the consumers of a process that have one client ID.
// It is safe for concurrent use.
type Quota struct {
	p   *Process
	key quotaKey
}

// Quota returns the quota of a client ID at an address.
func (p *Process) Quota(address, clientID string) Quota { return Quota{p, quotaKey{address, clientID}} }

type quota struct {
	usedAt time.Time
	// samples covers the window, oldest first. Each starts at least a second after the previous.
	samples []sample

	// The first and the latest throttle, with no throttleMemory between two; zero if there was none.
	firstThrottledAt, throttledAt time.Time
	// These describe the window that ended at measuredAt, with the first throttle of a series.
	measuredAt  time.Time
	rate        float64 // bytes per second
	recoveredAt time.Time

	// paidAt is when the bytes so far are within the limit.
	paidAt time.Time
}

type sample struct {
	start time.Time
	bytes int64
}

// with calls fn with the locked state.
func (q Quota) with(now time.Time, fn func(*quota)) {
	q.p.mu.Lock()
	defer q.p.mu.Unlock()
	state := q.p.quotas[q.key]
	if state == nil {
		if q.p.quotas == nil {
			q.p.quotas = make(map[quotaKey]*quota)
		}
		state = new(quota)
		q.p.quotas[q.key] = state
	}
	state.usedAt = now
	for len(state.samples) > 0 && now.Sub(state.samples[0].start) >= quotaWindow {
		state.samples = state.samples[1:]
	}
	fn(state)
}

// Received records the bytes of a response.
func (q Quota) Received(bytes int64, now time.Time) {
	q.with(now, func(q *quota) {
		if len(q.samples) == 0 || now.Sub(q.samples[len(q.samples)-1].start) >= time.Second {
			q.samples = append(q.samples, sample{start: now})
		}
		q.samples[len(q.samples)-1].bytes += bytes
	})
}

// Charge counts bytes against the limit, if there is one.
func (q Quota) Charge(bytes int64, now time.Time) {
	q.with(now, func(q *quota) {
		debt := max(0, q.paidAt.Sub(now).Seconds()) + float64(bytes)/q.limit(now)
		// Ordinary requests are never held back, so the debt needs a ceiling.
		q.paidAt = now.Add(time.Duration(min(debt, quotaWindowSeconds) * float64(time.Second)))
	})
}

// Throttled records a throttled response.
func (q Quota) Throttled(now time.Time) {
	q.with(now, func(q *quota) {
		if now.Sub(q.throttledAt) > throttleMemory {
			q.firstThrottledAt = now
		}
		q.throttledAt = now
		if now.Sub(q.measuredAt) >= quotaWindow {
			q.measure(now)
		}
	})
}

func (q *quota) measure(now time.Time) {
	total, expired := q.total(), 0.0
	q.measuredAt = now
	q.rate = total / quotaWindowSeconds
	q.recoveredAt = now
	for _, s := range q.samples {
		if expired < recoveredShare*total {
			expired += float64(s.bytes)
			q.recoveredAt = s.start.Add(quotaWindow)
		}
	}
}

// total returns the bytes in the window.
func (q *quota) total() (bytes float64) {
	for _, s := range q.samples {
		bytes += float64(s.bytes)
	}
	return bytes
}

// limit returns bytes per second.
func (q *quota) limit(now time.Time) float64 {
	remembered := briefMemory
	if q.throttledAt.Sub(q.firstThrottledAt) >= minRepeat {
		remembered = throttleMemory
	}
	if now.Sub(q.throttledAt) > remembered {
		return math.Inf(1)
	}
	return max(1, safeShare*q.rate)
}

// Allowance is what a quota allows at one time.
type Allowance struct {
	// Spare is the bytes per second by which the process is below the limit, or +Inf.
	Spare float64
	// Delay is the time until the next range may be requested.
	Delay time.Duration
	// Suspended is set while the window holds the bytes that have caused a throttle. Nothing is
	// read ahead then.
	Suspended bool
	// Trickle is the rate for a consumer whose read-ahead has filled the window, or 0 once there
	// is room again.
	Trickle Trickle
}

// Allow returns the current allowance.
func (q Quota) Allow(now time.Time) (a Allowance) {
	q.with(now, func(q *quota) {
		a.Spare = q.limit(now) - q.total()/quotaWindowSeconds
		if !math.IsInf(a.Spare, 1) {
			a.Delay = max(0, q.paidAt.Sub(now.Add(maxBurst)))
		}
		a.Suspended = now.Sub(q.measuredAt) < quotaWindow
		if now.Before(q.recoveredAt) && now.Sub(q.throttledAt) < trickleTimeout {
			a.Trickle = Trickle(trickleShare * q.rate)
		}
	})
	return a
}

// InWindow reports whether bytes that were received at a time still count against a quota.
func InWindow(received, now time.Time) bool { return now.Sub(received) < quotaWindow }

// Trickle is a rate in bytes per second. The zero value is no limit.
type Trickle float64

// MaxBytes returns the size limit of a request.
func (t Trickle) MaxBytes() int64 {
	if t == 0 {
		return math.MaxInt32
	}
	return max(1, int64(float64(t)*trickleInterval.Seconds()))
}

// Pause returns the time between a response and the next request.
func (t Trickle) Pause(bytes int64) time.Duration {
	if t == 0 {
		return 0
	}
	return time.Duration(min(trickleInterval.Seconds(), float64(bytes)/float64(t)) * float64(time.Second))
}
