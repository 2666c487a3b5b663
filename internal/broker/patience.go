package broker

import (
	"sync"
	"time"
)

const (
	// maxPatience is less than the 9 s that a cluster takes by default to replace a broker that
	// hangs, and less than kgo's default timeout.
	maxPatience = 8 * time.Second
	// patienceMemory is how long a slow response counts. It spans several that take maxPatience.
	patienceMemory = 30 * time.Second
)

// Patience tells a broker that hangs from one that is slow, for a request that recurs. With a fixed
// limit, every request to an overloaded broker would cause further ones, and heartbeats would queue
// behind those. The zero value is ready to use, and it is safe for concurrent use.
type Patience struct {
	mu sync.Mutex
	// The two longest delays. The limit follows the second, because a single pause or outage says
	// nothing about the next response.
	longest, second time.Duration
	// expires is patienceMemory after the latest delay of at least half of second and of SlowAfter.
	expires time.Time
}

// Observe records the delay of a response. Do not pass that of a failure.
func (p *Patience) Observe(delay time.Duration, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !now.Before(p.expires) {
		p.longest = 0
		p.second = 0
	}
	if 2*delay < max(SlowAfter, min(p.second, maxPatience)) {
		return
	}
	p.second = max(p.second, min(p.longest, delay))
	p.longest = max(p.longest, delay)
	p.expires = now.Add(patienceMemory)
}

// Limit returns the delay after which to suspect that the broker hangs. It is [SlowAfter], unless
// the broker has recently been slow more than once.
func (p *Patience) Limit(now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !now.Before(p.expires) {
		return SlowAfter
	}
	return min(max(SlowAfter, 2*p.second), maxPatience)
}
