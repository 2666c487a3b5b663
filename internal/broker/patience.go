package broker

import (
	"sync"
	"time"
)

// patienceMemory is how long a slow response counts. It spans several responses that each take
// almost kgo's default timeout.
const patienceMemory = 30 * time.Second

// Patience tells a broker that hangs from one that is slow, for a request that recurs. With a fixed
// limit, every request to an overloaded broker would cause further ones, and heartbeats would queue
// behind those. The zero value is ready to use, and it is safe for concurrent use.
type Patience struct {
	mu      sync.Mutex
	slowest time.Duration
	// expires is patienceMemory after the latest delay of at least half of slowest.
	expires time.Time
}

// Observe records the delay of a response. Do not pass that of a failure.
func (p *Patience) Observe(delay time.Duration, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if slowest := p.slowestLocked(now); 2*delay >= slowest {
		p.slowest = max(slowest, delay)
		p.expires = now.Add(patienceMemory)
	}
}

// Limit returns the delay after which to suspect that the broker hangs: twice the longest recent
// one, and at least [SlowAfter].
func (p *Patience) Limit(now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(SlowAfter, 2*p.slowestLocked(now))
}

func (p *Patience) slowestLocked(now time.Time) time.Duration {
	if now.Before(p.expires) {
		return p.slowest
	}
	return 0
}
