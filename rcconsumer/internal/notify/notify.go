// Package notify wakes waiting goroutines through channels, so that a wait can be
// combined with a timer or a context.
package notify

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Signal wakes the receiver of a channel of capacity 1 without blocking.
func Signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// Clear discards a pending signal. Call it before checking the condition.
func Clear(wake <-chan struct{}) {
	select {
	case <-wake:
	default:
	}
}

// Repeat calls fn after first and then every interval, until stop is called. It needs no
// goroutine before the first call.
func Repeat(first, interval time.Duration, fn func()) (stop func()) {
	stopped := make(chan struct{})
	t := time.AfterFunc(first, func() {
		for {
			fn()
			select {
			case <-stopped:
				return
			case <-time.After(interval):
			}
		}
	})
	return func() {
		if !t.Stop() {
			close(stopped)
		}
	}
}

// Waiters is a set of channels of capacity 1 that wait for one event. The zero value is ready and
// safe for concurrent use.
type Waiters struct {
	waiting atomic.Bool // wakes is not empty; it spares Signal the lock

	mu    sync.Mutex
	wakes []chan<- struct{} // distinct
}

// Add makes the next Signal signal wake.
func (w *Waiters) Add(wake chan<- struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !slices.Contains(w.wakes, wake) {
		w.wakes = append(w.wakes, wake)
	}
	w.waiting.Store(true)
}

// Signal signals and removes all channels.
func (w *Waiters) Signal() {
	if !w.waiting.Load() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, wake := range w.wakes {
		Signal(wake)
	}
	w.wakes = w.wakes[:0]
	w.waiting.Store(false)
}

// Broadcaster wakes all goroutines that wait for an event. The zero value is
// ready and safe for concurrent use.
type Broadcaster struct {
	mu sync.Mutex
	ch chan struct{} // closed by Broadcast; nil without waiters
}

// Wait returns a channel that the next Broadcast closes. Call it before checking
// the condition, so that no event is missed.
func (b *Broadcaster) Wait() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch == nil {
		b.ch = make(chan struct{})
	}
	return b.ch
}

// Broadcast wakes all current waiters.
func (b *Broadcaster) Broadcast() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch != nil {
		close(b.ch)
		b.ch = nil
	}
}
