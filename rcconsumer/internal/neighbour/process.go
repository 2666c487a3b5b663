// Package neighbour limits what the read-ahead of a process takes from the other clients of a
// broker: connections, logins and quota. It does no I/O and reads no clock.
//
// A login is a dial with its TLS, ApiVersions and SASL handshakes.
//
//   - [Process] records the logins of all its consumers.
//   - [Holder] decides when one consumer opens extra connections to one broker, and when it
//     gives way.
//   - [Quota] remembers a throttle, and the rate that stays below the quota.
package neighbour

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"
)

// maxConnections bounds the extra connections of a process.
const maxConnections = 64

// memory is how long the state of an unused broker or quota is kept. No rule looks back further.
const memory = throttleMemory

// Process is the state that the consumers of a process share. The zero value is ready for use.
// It is safe for concurrent use.
type Process struct {
	// LoginInterval replaces the time between two logins if it is positive, for tests whose
	// backlogs are tiny. It must be set before the first use.
	LoginInterval time.Duration

	mu        sync.Mutex // guards the fields below, and every broker, Holder and quota
	consumers int
	brokers   map[string]*broker // by address
	quotas    map[quotaKey]*quota
	// The sums over brokers:
	holders atomic.Int32 // read without the lock
	slots   int
}

// AddConsumer must precede a consumer's other calls, and RemoveConsumer must follow them.
func (p *Process) AddConsumer(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.forget(now)
	p.consumers++
}

// RemoveConsumer undoes AddConsumer. Refusals and throttles are remembered for later consumers.
func (p *Process) RemoveConsumer() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.consumers--
}

// forget drops the state that is too old to matter. Without consumers, it also drops state from
// the future: each test of an application that uses testing/synctest restarts the clock.
func (p *Process) forget(now time.Time) {
	stale := func(usedAt time.Time) bool {
		return now.Sub(usedAt) > memory || (p.consumers == 0 && usedAt.After(now))
	}
	maps.DeleteFunc(p.brokers, func(_ string, b *broker) bool { return b.holders == 0 && stale(b.usedAt) })
	maps.DeleteFunc(p.quotas, func(_ quotaKey, q *quota) bool { return stale(q.usedAt) })
}

// broker returns the state of an address, with slow logins counted up to now.
func (p *Process) broker(address string, now time.Time) *broker {
	b := p.brokers[address]
	if b == nil {
		p.forget(now)
		if p.brokers == nil {
			p.brokers = make(map[string]*broker)
		}
		b = new(broker)
		p.brokers[address] = b
	}
	b.advance(now)
	return b
}

// HasHolders reports whether any consumer has or wants extra connections.
func (p *Process) HasHolders() bool { return p.holders.Load() > 0 }

// BeginLogin records that any client of the process dials an address. It is needed only while
// the process HasHolders.
func (p *Process) BeginLogin(address string, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.broker(address, now).begin(now)
}

// EndLogin records the result of a login.
func (p *Process) EndLogin(address string, l Login, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.broker(address, now).end(l, now)
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
