package rcworker

import (
	"context"
	"slices"
	"sync"
)

const (
	// maxAbandonedBytes is the limit for one topic.
	maxAbandonedBytes = minBacklogBytes
	// abandonedOverhead is added to each output, so that small ones of one topic cannot fill kgo's buffer of 50,000 records.
	abandonedOverhead = 2 << 10
)

// abandonedWrites has the writes of ProduceSync whose callers have timed out, while kgo still has their outputs. In an outage, each
// retry would add copies without a limit. And after a handover, they could follow the next owner's outputs of the same key.
// It is safe for concurrent use, and the zero value is empty.
type abandonedWrites struct {
	mu     sync.Mutex
	byCall map[*callContext]int
	bytes  map[string]int64 // by topic
	left   chan struct{}    // closed at the next remove; nil unless a caller waits
}

func (a *abandonedWrites) add(s *syncWrite) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byCall == nil {
		a.byCall = make(map[*callContext]int)
		a.bytes = make(map[string]int64)
	}
	a.byCall[s.call]++
	for i := range s.outputs {
		a.bytes[s.outputs[i].topic] += s.outputs[i].bytes + abandonedOverhead
	}
}

func (a *abandonedWrites) remove(s *syncWrite) {
	a.mu.Lock()
	defer a.mu.Unlock()
	subtract(a.byCall, s.call, 1)
	for i := range s.outputs {
		subtract(a.bytes, s.outputs[i].topic, s.outputs[i].bytes+abandonedOverhead)
	}
	if a.left != nil {
		close(a.left)
		a.left = nil
	}
}

func subtract[K comparable, N int | int64](counts map[K]N, key K, n N) {
	counts[key] -= n
	if counts[key] == 0 {
		delete(counts, key)
	}
}

// awaitRoom waits until no included topic is at its limit.
func (a *abandonedWrites) awaitRoom(ctx context.Context, includes func(topic string) bool) error {
	for left := a.ifFull(includes); left != nil; left = a.ifFull(includes) {
		if err := awaitClose(ctx, left); err != nil {
			return err
		}
	}
	return nil
}

// ifFull returns the channel to wait for, or nil if there is room.
func (a *abandonedWrites) ifFull(includes func(topic string) bool) <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	for topic, bytes := range a.bytes {
		if bytes >= maxAbandonedBytes && includes(topic) {
			if a.left == nil {
				a.left = make(chan struct{})
			}
			return a.left
		}
	}
	return nil
}

// hasAny reports whether a write is from a call of one of the partitions with these contexts.
func (a *abandonedWrites) hasAny(partitions map[*callContext]bool) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for c := range a.byCall {
		if partitions[c] || slices.ContainsFunc(c.partitions, func(p *callContext) bool { return partitions[p] }) {
			return true
		}
	}
	return false
}
