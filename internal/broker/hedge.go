package broker

import (
	"context"
	"sync"
	"time"
)

const (
	// maxHedged limits the requests of one call.
	maxHedged = 4
	// hedgeAfter exceeds the longest throttle time of a request quota, by default 1 second.
	hedgeAfter = 1500 * time.Millisecond
	// SlowAfter is the time after which [HedgeSlow] repeats a request.
	SlowAfter = time.Second
)

// Hedge keeps one broker from failing a request that kgo may send to any, and sends to the
// next each time. It calls send again when a call is slow or its connection fails, and returns
// the first other result, or else the last. Calls are concurrent, and must change nothing.
func Hedge[Result any](ctx context.Context, send func(context.Context) (Result, error)) (Result, error) {
	return hedge(ctx, hedgeAfter, true, send)
}

// HedgeSlow is like [Hedge] for a caller with a backoff of its own. It repeats only slow
// calls, and fails once all calls so far have failed.
func HedgeSlow[Result any](ctx context.Context, send func(context.Context) (Result, error)) (Result, error) {
	return hedge(ctx, SlowAfter, false, send)
}

// HedgeRecurring is like [HedgeSlow], but patience decides which call is slow, and learns from the
// first that succeeds.
func HedgeRecurring[Result any](ctx context.Context, patience *Patience, send func(context.Context) (Result, error)) (Result, error) {
	var succeeded sync.Once // the calls that one pause has delayed count as one
	return hedge(ctx, patience.Limit(time.Now()), false, func(ctx context.Context) (Result, error) {
		began := time.Now()
		result, err := send(ctx)
		if err == nil {
			succeeded.Do(func() { patience.Observe(time.Since(began), time.Now()) })
		}
		return result, err
	})
}

// hedge leaves earlier requests in flight, in case their brokers are only slow.
func hedge[Result any](ctx context.Context, delay time.Duration, repeatFailed bool, send func(context.Context) (Result, error)) (Result, error) {
	type outcome struct {
		result Result
		err    error
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	outcomes := make(chan outcome, maxHedged)
	slow := time.NewTimer(delay)
	defer slow.Stop()
	sent, failed := 0, 0
	start := func() {
		if sent == maxHedged {
			return
		}
		sent++
		slow.Reset(delay)
		running.Go(func() {
			result, err := send(ctx)
			outcomes <- outcome{result, err}
		})
	}
	start()
	for {
		select {
		case <-slow.C:
			start()
		case o := <-outcomes:
			if o.err == nil {
				return o.result, nil
			}
			failed++
			if repeatFailed {
				if ctx.Err() != nil || !IsRetriable(o.err) {
					return o.result, o.err
				}
				start()
			}
			if failed == sent {
				return o.result, o.err
			}
		}
	}
}
