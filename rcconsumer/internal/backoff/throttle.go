package backoff

import (
	"context"
	"sync"
	"time"

	"example.com/readcommitted/rcconsumer/internal/notify"
)

// Throttles are the brokers that asked not to be asked for offsets for a while
// (KIP-219). A question that is sent any earlier waits in kgo, and everything
// else that goes to the same broker waits behind it, fetches too. A broker that
// did so once is asked one question at a time from then on, since each answer may
// ask for a pause. The zero value is ready; any goroutine may use it.
type Throttles struct {
	mu      sync.Mutex
	brokers map[int32]*throttle // by broker
}

type throttle struct {
	until    time.Time
	inFlight bool          // a question is on its way
	urgent   int           // how many wait with one that others have to wait for
	freed    chan struct{} // capacity 1: busy ended
}

// Record takes over what an answer of a broker asks for.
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

// Remaining is how long the broker is to be left alone yet; not above 0 if it may be
// asked.
func (t *Throttles) Remaining(broker int32, now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.brokers[broker]; e != nil {
		return e.until.Sub(now)
	}
	return 0
}

// recheckInterval is how often somebody looks who waits for another's question.
const recheckInterval = time.Second

// Acquire waits until the broker may be asked, or for the context's end. What is
// urgent, since a partition is not read before, goes first. leave is to be
// called with the answer noted.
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
		notify.Sleep(ctx, wait, e.freed)
	}
	return func() {}
}

// tryAcquire lets a question go out, or says when to look again.
func (t *Throttles) tryAcquire(e *throttle, urgent bool) (acquired bool, wait time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if wait = time.Until(e.until); wait > 0 {
		return false, wait
	}
	if e.inFlight || e.urgent > 0 && !urgent {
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
