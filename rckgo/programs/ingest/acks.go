package main

import (
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
)

// acks converts out-of-order acknowledgements into in-order commit marks. A mark
// covers all earlier records, so none of them may still be in flight.
type acks struct {
	mark func(*kgo.Record)

	mu      sync.Mutex
	first   int64 // sequence number of pending[0]
	pending []pendingAck
	closed  bool
}

type pendingAck struct {
	record *kgo.Record
	acked  bool
}

// track registers a record and returns its sequence number. Records must be
// tracked in offset order.
func (a *acks) track(r *kgo.Record) (number int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pending = append(a.pending, pendingAck{record: r})
	return a.first + int64(len(a.pending)) - 1
}

// ack acknowledges a record and marks the end of the fully acknowledged prefix.
func (a *acks) ack(number int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pending[number-a.first].acked = true
	var last *kgo.Record
	for len(a.pending) > 0 && a.pending[0].acked {
		last = a.pending[0].record
		a.pending = a.pending[1:]
		a.first++
	}
	if last != nil && !a.closed {
		a.mark(last)
	}
}

// close disables further marks.
func (a *acks) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
}
