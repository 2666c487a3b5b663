package rcconsumer

import (
	"context"
	"sync"
	"time"
)

// notifySignal wakes the receiver of a channel of capacity 1 without blocking.
func notifySignal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

func notifySleep(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	if d <= 0 {
		return
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-wake:
	case <-t.C:
	}
}

// notifyBroadcaster wakes everybody who waits for it.
type notifyBroadcaster struct {
	mu sync.Mutex
	ch chan struct{} // closed when the bell rings; nil while nobody waits
}

func (b *notifyBroadcaster) Wait() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch == nil {
		b.ch = make(chan struct{})
	}
	return b.ch
}

func (b *notifyBroadcaster) Broadcast() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch != nil {
		close(b.ch)
		b.ch = nil
	}
}
