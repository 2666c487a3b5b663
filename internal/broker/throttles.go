package broker

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// MaxThrottled is how long a broker may withhold every Fetch response. Kafka never serves
// a batch that exceeds what the quota allows in its whole window, by default 10 seconds.
const MaxThrottled = 10 * time.Minute

// ErrQuotaTooLow means that a broker has withheld every Fetch response for [MaxThrottled].
var ErrQuotaTooLow = fmt.Errorf("a quota has allowed no response for %s; consumer_byte_rate may be too low for one batch", MaxThrottled)

// Throttles tracks the throttle time of each broker's Fetch responses (KIP-219). kgo would
// wait too, but within the request's timeout, and it would hold up all other requests to
// that broker.
//
// The zero value is ready and safe for concurrent use.
type Throttles struct {
	mu      sync.Mutex
	brokers map[int32]throttle
}

type throttle struct {
	until    time.Time     // of the next request
	withheld time.Duration // the sum of the throttle times since a response was served
}

// Record notes a broker's response. Its only error is [ErrQuotaTooLow].
func (t *Throttles) Record(broker int32, r FetchResult) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	state := t.brokers[broker]
	if until := time.Now().Add(r.Throttle); !r.delayed && until.After(state.until) {
		state.until = until
	}
	if r.Throttled() {
		state.withheld += r.Throttle
	} else {
		state.withheld = 0
	}
	if t.brokers == nil {
		t.brokers = make(map[int32]throttle)
	}
	t.brokers[broker] = state
	if state.withheld > MaxThrottled {
		return ErrQuotaTooLow
	}
	return nil
}

// Wait blocks until a broker accepts the next Fetch. Its only error is that of ctx.
func (t *Throttles) Wait(ctx context.Context, broker int32) error {
	for {
		t.mu.Lock()
		remaining := time.Until(t.brokers[broker].until)
		t.mu.Unlock()
		if remaining <= 0 {
			return nil
		}
		select {
		case <-time.After(remaining):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
