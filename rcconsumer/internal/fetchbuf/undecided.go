package fetchbuf

import (
	"math"
	"sync/atomic"
)

// This file budgets the batches that wait for the marker of their transaction.

// WaitPool bounds those batches for several consumers, until polls have returned them. It is safe for concurrent use.
type WaitPool struct {
	limit     int64
	used      atomic.Int64
	shortages atomic.Uint64 // see Budget.Shortages
}

// NewWaitPool returns a pool of limit bytes.
func NewWaitPool(limit int64) *WaitPool { return &WaitPool{limit: limit} }

// add does nothing for nil.
func (p *WaitPool) add(n int64) {
	if p != nil {
		p.used.Add(n)
	}
}

// minUndecidedBytes is the least value of undecidedExtra.
const minUndecidedBytes = 1 << 20

// undecidedExtra returns the bytes of undecided batches that are no part of the limit.
func (b *Budget) undecidedExtra() int64 { return max(b.limit/10, minUndecidedBytes) }

// Limit returns the bytes for responses. Undecided batches can borrow up to half of them.
func (b *Budget) Limit() int64 {
	return b.limit - min(b.limit/2, max(0, b.undecided.Load()-b.undecidedExtra()))
}

// UndecidedRoom returns the bytes by which the undecided batches may grow. Only a wait that begins gets the last of
// them, so that long waits cannot make each short one download its batches twice.
func (b *Budget) UndecidedRoom(begins bool) int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	used := b.undecided.Load()
	room := b.undecidedExtra() + max(0, min(b.limit/2, b.limit-b.held-b.reserved)) - used
	if b.waits != nil {
		// Consumers that are not polled can use up the pool, so each keeps a little of its own.
		room = min(room, max(b.waits.limit-b.waits.used.Load(), minUndecidedBytes-used))
	}
	if !begins && used > 0 {
		room -= minUndecidedBytes
	}
	return min(math.MaxInt32/4, max(0, room))
}

// Undecided returns the bytes of the undecided batches.
func (b *Budget) Undecided() int64 { return b.undecided.Load() }

// RecordShortage notes that a wait has found no room for its batches.
func (b *Budget) RecordShortage() { b.shortageCounter().Add(1) }

// Shortages counts those, for all waits that share the room.
func (b *Budget) Shortages() uint64 { return b.shortageCounter().Load() }

func (b *Budget) shortageCounter() *atomic.Uint64 {
	if b.waits != nil {
		return &b.waits.shortages
	}
	return &b.shortages
}

// AddUndecided charges undecided batches, or frees them if n is negative.
func (b *Budget) AddUndecided(n int) {
	b.undecided.Add(int64(n))
	b.waits.add(int64(n))
}

// EmptyLease returns a lease with one reference, for batches that stop waiting without a response.
func (b *Budget) EmptyLease() *Lease {
	l := &Lease{budget: b}
	l.Retain()
	return l
}
