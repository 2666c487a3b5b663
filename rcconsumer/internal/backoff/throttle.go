package backoff

import (
	"context"
	"sync"
	"time"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/rcconsumer/internal/notify"
)

// Throttles tracks each broker's ListOffsets throttle time (KIP-219). A request
// sent too early waits inside kgo and blocks all other requests to that broker,
// including fetches. Once a broker has throttled, it gets one request at a time,
// because any response may throttle again.
//
// The zero value is ready and safe for concurrent use.
type Throttles struct {
	mu      sync.Mutex
	brokers map[int32]*throttle
}

type throttle struct {
	until    time.Time
	inFlight bool
	urgent   int           // number of waiting urgent requests
	freed    chan struct{} // capacity 1; signalled when inFlight is cleared
}

// Record records the throttle time of a response.
func (t *Throttles) Record(broker int32, d time.Duration) {
	if d <= 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.brokers == nil {
		t.brokers = make(map[int32]*throttle)
	}
	if t.brokers[broker] == nil {
		t.brokers[broker] = &throttle{freed: make(chan struct{}, 1)}
	}
	if until := time.Now().Add(d); until.After(t.brokers[broker].until) {
		t.brokers[broker].until = until
	}
}

// Remaining returns the broker's remaining throttle time, which is <= 0 if it is
// not throttling.
func (t *Throttles) Remaining(broker int32, now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.brokers[broker]; e != nil {
		return e.until.Sub(now)
	}
	return 0
}

// recheckInterval bounds the delay if another waiter receives the freed signal.
const recheckInterval = time.Second

// Acquire waits until a request may be sent to the broker or ctx is done. Urgent
// requests go first. The caller must call release after it has recorded the
// response's throttle time.
func (t *Throttles) Acquire(ctx context.Context, broker int32, urgent bool) (release func()) {
	t.mu.Lock()
	e := t.brokers[broker]
	t.mu.Unlock()
	if e == nil {
		return func() {}
	}
	if urgent {
		t.addUrgent(e, 1)
		defer t.addUrgent(e, -1)
	}
	for ctx.Err() == nil {
		acquired, wait := t.tryAcquire(e, urgent)
		if acquired {
			return func() { t.release(e) }
		}
		contexts.SleepUnless(ctx, wait, e.freed)
	}
	return func() {}
}

// tryAcquire admits a request or returns the delay until the next attempt.
func (t *Throttles) tryAcquire(e *throttle, urgent bool) (acquired bool, wait time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	wait = time.Until(e.until)
	if wait > 0 {
		return false, wait
	}
	if e.inFlight || (e.urgent > 0 && !urgent) {
		return false, recheckInterval
	}
	e.inFlight = true
	return true, 0
}

func (t *Throttles) addUrgent(e *throttle, n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e.urgent += n
}

func (t *Throttles) release(e *throttle) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e.inFlight = false
	notify.Signal(e.freed)
}
