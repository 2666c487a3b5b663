// Package hedge sends a request that any broker can serve, so that one broker that
// hangs does not delay it until the timeout.
package hedge

import (
	"context"
	"sync"
	"time"
)

const (
	// Delay is the time after which a request is repeated.
	Delay = time.Second
	// maxRequests limits the requests of one call.
	maxRequests = 4
)

type result[T any] struct {
	resp T
	err  error
}

// Request calls send every [Delay] until one call succeeds, or all calls so far have
// failed. Earlier requests stay in flight, in case their brokers are only slow. send
// relies on kgo to pick another broker each time.
func Request[T any](ctx context.Context, send func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	results := make(chan result[T], maxRequests)
	sent, failed := 0, 0
	start := func() {
		sent++
		wg.Go(func() {
			resp, err := send(ctx)
			results <- result[T]{resp, err}
		})
	}
	next := time.NewTicker(Delay)
	defer next.Stop()
	start()
	for {
		select {
		case <-next.C:
			if sent < maxRequests {
				start()
			}
		case res := <-results:
			if res.err != nil {
				failed++
			}
			if res.err == nil || failed == sent {
				return res.resp, res.err
			}
		}
	}
}
