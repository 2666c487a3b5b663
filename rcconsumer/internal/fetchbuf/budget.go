// Package fetchbuf holds fetched data until a poll returns it, and keeps that data
// within the consumer's memory limit.
package fetchbuf

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"example.com/readcommitted/rcconsumer/internal/notify"
)

// Budget admits Fetch requests within BufferBytes and kgo.MaxConcurrentFetches.
// A request reserves bytes and a slot before it is sent, and its response keeps
// both until the last record of it is returned or dropped. Fetchers are admitted
// in FIFO order, so a broker with large responses cannot starve.
//
// No other lock is taken under mu.
type Budget struct {
	limit    int64 // bytes
	slots    int   // requests in flight plus buffered responses
	onDemand bool  // MaxConcurrentFetches(0): fetch only for a poll that found nothing

	mu        sync.Mutex
	reserved  int64 // bytes, by requests in flight
	held      int64 // bytes of responses and decoded batches
	decoded   int64 // the part of held that is decoded batches
	inFlight  int
	responses int
	waiters   []chan<- struct{} // wake channels of the waiting fetchers

	largeSent time.Time // of the request in flight that expects more than the free bytes; zero if none

	waitingPolls int
	emptyPoll    bool // a poll that does not wait has found nothing since the last response
}

// largeRequestTimeout bounds how long a request that exceeds the free bytes keeps
// other such requests waiting.
const largeRequestTimeout = 500 * time.Millisecond

// NewBudget returns a budget. maxConcurrent is the value of kgo.MaxConcurrentFetches.
func NewBudget(limit int64, maxConcurrent int) *Budget {
	b := &Budget{limit: limit, slots: max(1, maxConcurrent), onDemand: maxConcurrent == 0}
	if maxConcurrent < 0 {
		b.slots = math.MaxInt
	}
	return b
}

// Reserve admits a request for up to want bytes, or queues the fetcher and returns
// nil. expected is the size of the response if it is likely to exceed the request,
// otherwise 0. needsRoom reports that a poll has found nothing and that only
// buffered data is in the way.
func (b *Budget) Reserve(wake chan<- struct{}, want, expected int64) (l *Lease, needsRoom bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !slices.Contains(b.waiters, wake) {
		b.waiters = append(b.waiters, wake)
	}
	free := b.limit - b.held - b.reserved
	large := expected > 0 && expected > free
	demand := b.waitingPolls > 0 || b.emptyPoll
	switch {
	case b.waiters[0] != wake, b.onDemand && !demand:
		return nil, false
	case b.inFlight+b.responses >= b.slots:
		return nil, demand && b.inFlight == 0
	case b.held > 0 && free < max(expected, min(want, b.minReservation())):
		// Reservations alone block nobody: an idle fetcher always has one.
		return nil, demand
	case large && time.Since(b.largeSent) < largeRequestTimeout:
		return nil, false // one at a time, unless that broker is slow
	}
	if large {
		b.largeSent = time.Now()
	}
	l = &Lease{budget: b, large: large, bytes: max(1, min(want, free), expected)}
	b.reserved += l.bytes
	b.inFlight++
	b.withdrawLocked(wake)
	return l, false
}

// minReservation is the smallest reservation, unless less is wanted. It keeps a full
// buffer from degrading into fetches of single batches.
func (b *Budget) minReservation() int64 { return max(1, b.limit/8) }

// Withdraw takes a fetcher out of the queue.
func (b *Budget) Withdraw(wake chan<- struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.withdrawLocked(wake)
}

func (b *Budget) withdrawLocked(wake chan<- struct{}) {
	if i := slices.Index(b.waiters, wake); i >= 0 {
		b.waiters = slices.Delete(b.waiters, i, i+1)
		b.wakeLocked()
	}
}

func (b *Budget) wakeLocked() {
	if len(b.waiters) > 0 {
		notify.Signal(b.waiters[0])
	}
}

// AddWaitingPolls counts polls that start (1) or stop (-1) waiting for records.
func (b *Budget) AddWaitingPolls(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waitingPolls += n
	b.wakeLocked()
}

// RecordEmptyPoll allows one request for a poll that found nothing and does not wait.
func (b *Budget) RecordEmptyPoll() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.emptyPoll = true
	b.wakeLocked()
}

// AddDecoded counts the bytes of a decoded batch, or frees them if n is negative.
func (b *Budget) AddDecoded(n int64) {
	if n == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held += n
	b.decoded += n
	if n < 0 && b.responses < b.slots {
		b.wakeLocked()
	}
}

// exceedsLocked reports whether n more bytes would exceed the limit by over 10 %.
func (b *Budget) exceedsLocked(n int64) bool { return b.held+n-b.limit > b.limit/10 }

// TooMuchDecoded reports whether decoded batches must go before another is decoded.
func (b *Budget) TooMuchDecoded() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.decoded > 0 && b.exceedsLocked(0)
}

// Full reports whether there is no room to fetch more.
func (b *Budget) Full() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.responses >= b.slots || b.held > 0 && b.limit-b.held < b.minReservation()
}

// Slots returns the limit on requests in flight plus buffered responses.
func (b *Budget) Slots() int { return b.slots }

// Buffered returns the buffered bytes.
func (b *Budget) Buffered() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.held
}

// Lease is one Fetch's share of the budget. It starts as a reservation, which
// ends with cancel or fill. A response is a single allocation, so all of it
// stays counted until its last reference is dropped.
type Lease struct {
	budget    *Budget
	bytes     int64
	large     bool
	OnRelease func() // called when the last reference is dropped; may be nil
	refs      atomic.Int32
}

// Bytes returns the size of the reservation, or of the response after Fill.
func (l *Lease) Bytes() int64 { return l.bytes }

// Cancel returns an unused reservation.
func (l *Lease) Cancel() {
	l.budget.mu.Lock()
	defer l.budget.mu.Unlock()
	l.unreserveLocked()
}

func (l *Lease) unreserveLocked() {
	b := l.budget
	b.reserved -= l.bytes
	b.inFlight--
	if l.large {
		b.largeSent = time.Time{}
	}
	b.wakeLocked()
}

// Fill turns the reservation into a response of size bytes, with one reference
// for the caller. A broker returns a whole batch however little was requested;
// unless force is set, fill refuses such a response if it does not fit.
func (l *Lease) Fill(size int64, force bool) bool {
	b := l.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	l.unreserveLocked()
	if !force && Oversized(size, l.bytes) && b.held > 0 && b.exceedsLocked(size) {
		return false
	}
	l.bytes = size
	l.Retain()
	b.held += size
	b.responses++
	b.emptyPoll = false
	return true
}

// Oversized reports whether a response exceeds its request by more than framing.
func Oversized(size, requested int64) bool { return size-requested > requested/10 }

func (l *Lease) Retain() { l.refs.Add(1) }

func (l *Lease) Release() {
	if l.refs.Add(-1) > 0 {
		return
	}
	b := l.budget
	b.mu.Lock()
	b.held -= l.bytes
	b.responses--
	b.wakeLocked()
	b.mu.Unlock()
	if l.OnRelease != nil {
		l.OnRelease()
	}
}
