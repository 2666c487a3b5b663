package rcconsumer

import (
	"context"
	"sync"
)

// endRequests limits the requests in flight of all endWatches of a consumer. A request outlasts its watch, so calls of
// RecordsToEnd with short deadlines would pile up goroutines behind a silent broker. The zero value has none in flight.
type endRequests struct {
	mu       sync.Mutex
	inFlight map[endTarget]chan struct{}
}

// endTarget is a leader's ID, or one of the constants. Each has a limit of its own, so a silent broker delays no other.
type endTarget int32

const (
	endMetadata endTarget = -1 - iota
	endLookups
)

// maxEndRequests leaves room for Metadata requests that reach a broker that responds, beside those that wait for a silent one.
const maxEndRequests = 16

// send calls request once its target has room, unless stopped is closed first.
func (r *endRequests) send(target endTarget, stopped <-chan struct{}, request func() error) error {
	inFlight := r.of(target)
	select {
	case inFlight <- struct{}{}:
		defer func() { <-inFlight }()
		return request()
	case <-stopped:
		return context.Canceled
	}
}

func (r *endRequests) of(target endTarget) chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.inFlight == nil {
		r.inFlight = make(map[endTarget]chan struct{})
	}
	if r.inFlight[target] == nil {
		r.inFlight[target] = make(chan struct{}, maxEndRequests)
	}
	return r.inFlight[target]
}
