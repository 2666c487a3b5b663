// Package notify wakes waiting goroutines through channels, so that a wait can be
// combined with a timer or a context.
package notify

import (
	"context"
	"sync"
	"time"
)

// Signal wakes the receiver of a channel of capacity 1 without blocking.
func Signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

func Sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) {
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

// Broadcaster wakes everybody who waits for it.
type Broadcaster struct {
	mu sync.Mutex
	ch chan struct{} // closed when the bell rings; nil while nobody waits
}

func (b *Broadcaster) Wait() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch == nil {
		b.ch = make(chan struct{})
	}
	return b.ch
}

func (b *Broadcaster) Broadcast() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ch != nil {
		close(b.ch)
		b.ch = nil
	}
}
