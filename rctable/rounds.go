package rctable

import (
	"context"
	"sync"
)

// round is one read to the end, for the calls of Sync that precede its start.
type round struct {
	done chan struct{}
	err  error // set before done is closed
}

// rounds passes the requests of Sync to the goroutine that polls. The zero value has none.
type rounds struct {
	mu        sync.Mutex
	next      *round             // nil unless one is requested
	interrupt context.CancelFunc // nil before the first call of interruptAtRequest
}

// request returns a round that has not started yet.
func (rs *rounds) request() *round {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.next == nil {
		rs.next = &round{done: make(chan struct{})}
	}
	if rs.interrupt != nil {
		rs.interrupt()
	}
	return rs.next
}

// interruptAtRequest calls interrupt once a round is requested, which may be at once.
func (rs *rounds) interruptAtRequest(interrupt context.CancelFunc) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.interrupt = interrupt
	if rs.next != nil {
		interrupt()
	}
}

// start returns the function that ends the requested round, if there is one.
func (rs *rounds) start() (end func(error)) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	r := rs.next
	rs.next = nil
	return func(err error) {
		if r != nil {
			r.err = err
			close(r.done)
		}
	}
}
