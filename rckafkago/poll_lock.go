package rckafkago

import (
	"context"
	"time"
)

// turnstile is a mutex whose waiters respect a context, and can make the holder hurry.
type turnstile struct {
	taken  chan struct{} // capacity 1
	urgent chan struct{} // unbuffered
}

func newTurnstile() turnstile {
	return turnstile{taken: make(chan struct{}, 1), urgent: make(chan struct{})}
}

func (t turnstile) enter(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	select {
	case t.taken <- struct{}{}:
		return nil
	default:
	}
	select {
	case t.taken <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// enterSoon ends the waits of those who are ahead. It does not select on both channels, because
// each round would lose its place in the queue.
func (t turnstile) enterSoon() {
	entered := make(chan struct{})
	defer close(entered)
	go func() {
		for {
			select {
			case t.urgent <- struct{}{}:
			case <-entered:
				return
			}
		}
	}()
	t.taken <- struct{}{}
}

func (t turnstile) leave() { <-t.taken }

// interruptible returns a context for the holder that ends after d, or at enterSoon.
func (t turnstile) interruptible(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, d)
	go func() {
		select {
		case <-t.urgent:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}
