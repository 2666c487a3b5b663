package rckafkago

import (
	"context"
	"sync"
)

// pollLock is a mutex whose waiters respect a context, and can interrupt the holder.
type pollLock struct {
	taken chan struct{} // capacity 1

	mu sync.Mutex
	// urgent counts the waiting callers of lockUrgently. While it is positive, no holder blocks.
	urgent int
	// cancel ends the holder's latest wait; nil before the first.
	cancel context.CancelFunc
}

func newPollLock() *pollLock { return &pollLock{taken: make(chan struct{}, 1)} }

func (l *pollLock) lock(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if l.tryLock() {
		return nil
	}
	select {
	case l.taken <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *pollLock) tryLock() bool {
	select {
	case l.taken <- struct{}{}:
		return true
	default:
		return false
	}
}

// lockUrgently interrupts the holder and the earlier waiters.
func (l *pollLock) lockUrgently() {
	if l.tryLock() {
		return
	}
	l.addUrgent(1)
	defer l.addUrgent(-1)
	l.interrupt()
	l.taken <- struct{}{}
}

func (l *pollLock) addUrgent(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.urgent += n
}

func (l *pollLock) unlock() { <-l.taken }

// interrupt ends the holder's wait, if there is one.
func (l *pollLock) interrupt() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cancel != nil {
		l.cancel()
	}
}

// interruptible returns a context for the holder that ends at interrupt or lockUrgently. The
// holder calls it before it checks the conditions for which it may be interrupted.
func (l *pollLock) interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cancel = cancel
	if l.urgent > 0 {
		cancel()
	}
	return ctx, cancel
}
