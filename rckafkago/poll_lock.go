package rckafkago

import (
	"context"
	"time"
)

// pollLock is a mutex whose waiters respect a context, and can interrupt the holder.
type pollLock struct {
	taken  chan struct{} // capacity 1
	urgent chan struct{} // unbuffered
}

func newPollLock() pollLock {
	return pollLock{taken: make(chan struct{}, 1), urgent: make(chan struct{})}
}

func (l pollLock) lock(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	select {
	case l.taken <- struct{}{}:
		return nil
	default:
	}
	select {
	case l.taken <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// lockUrgently interrupts the holder and the earlier waiters. It does not select on both channels, because
// each round would lose its place in the queue.
func (l pollLock) lockUrgently() {
	entered := make(chan struct{})
	defer close(entered)
	go func() {
		for {
			select {
			case l.urgent <- struct{}{}:
			case <-entered:
				return
			}
		}
	}()
	l.taken <- struct{}{}
}

func (l pollLock) unlock() { <-l.taken }

// interruptible returns a context for the holder that ends after d, or at lockUrgently.
func (l pollLock) interruptible(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, d)
	go func() {
		select {
		case <-l.urgent:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}
