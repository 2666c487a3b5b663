package rcconsumer

import (
	"context"
	"sync"
	"time"
)

const (
	// maxInterrupts is the number of long polls that one series of changes may cancel.
	maxInterrupts = 3
	// interruptCooldown without a change ends the series.
	interruptCooldown = time.Second
	// shortPoll is the wait of a Fetch that cannot be interrupted.
	shortPoll = 20 * time.Millisecond
	// assignmentLinger lets partitions that change together share a request.
	assignmentLinger = time.Millisecond
)

// interrupter keeps a seek, a resume or a new partition from waiting behind an
// idle long poll. Cancelling a Fetch closes its connection, so after
// maxInterrupts the fetcher sends short polls until the changes stop.
type interrupter struct {
	mu         sync.Mutex
	cancel     context.CancelFunc // of the idle long poll in flight, or nil
	urgent     bool               // a partition is missing from the latest request
	lastChange time.Time
	count      int // cancellations in this series
}

// interrupt asks for a new request.
func (i *interrupter) interrupt() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.urgent, i.lastChange = true, time.Now()
	if i.cancel != nil {
		i.cancel()
		i.cancel = nil
		i.count++
	}
}

// shorten interrupts, and switches to short polls at once.
func (i *interrupter) shorten() {
	i.interrupt()
	i.mu.Lock()
	defer i.mu.Unlock()
	i.count = maxInterrupts
}

// takeUrgent reports whether interrupt was called since the previous call.
func (i *interrupter) takeUrgent() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	urgent := i.urgent
	i.urgent = false
	return urgent
}

// begin registers an idle long poll and returns how long it may wait.
func (i *interrupter) begin(wait time.Duration, cancel context.CancelFunc) time.Duration {
	i.mu.Lock()
	defer i.mu.Unlock()
	if time.Since(i.lastChange) >= interruptCooldown {
		i.count = 0
	}
	if i.urgent || i.count >= maxInterrupts || wait <= shortPoll {
		return min(wait, shortPoll)
	}
	i.cancel = cancel
	return wait
}

// end unregisters the request.
func (i *interrupter) end() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.cancel = nil
}

// fetchNow wakes the partition's fetcher, and interrupts an idle long poll that
// lacks the partition at its current offset.
func (c *Consumer) fetchNow(p *partition) {
	p.mu.Lock()
	source := p.sourceLocked()
	missing := (!p.planned || p.plannedGen != p.gen) && p.fetchableLocked() && !p.parked.After(time.Now())
	p.mu.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	b := c.brokers[source]
	if b == nil {
		return
	}
	if missing {
		b.longPolls.interrupt()
	}
	if missing && c.budget.Slots() < len(c.brokers) { // any broker's long poll may hold the slot
		for _, other := range c.brokers {
			other.longPolls.shorten()
		}
	}
	b.poke()
}
