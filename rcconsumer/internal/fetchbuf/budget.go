// Package fetchbuf holds fetched data until a poll returns it, and keeps that data
// within the consumer's memory limit.
package fetchbuf

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/recycle"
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
	onDemand bool  // MaxConcurrentFetches(0): fetch only after an empty poll

	pollRecords, pollBytes atomic.Int64 // the limit of the latest poll
	expansion              atomic.Int64 // see RecordExpansion

	// undecided is the bytes of batches that wait for another response. They are no part of held, because they
	// must not keep that response from being requested. See Limit.
	undecided  atomic.Int64
	surplus    atomic.Int64 // the rest of the responses in which such batches have waited; see loan
	waits      *WaitPool    // nil unless the process shares the memory for them
	ownHistory waitHistory  // unless waits has it

	mu        sync.Mutex
	released  int64 // the part of held that has waited, apart from paused partitions; as of the latest WaitRoom
	reserved  int64 // bytes reserved by requests in flight
	held      int64 // bytes of responses and decoded batches
	decoded   int64 // the part of held that is decoded batches
	records   int   // in decoded batches
	inFlight  int
	responses int
	waiters   []chan<- struct{} // wake channels of the waiting fetchers
	// away holds those that have a lease from ReserveLive. They keep their places, but hold up no other.
	away map[chan<- struct{}]bool

	largeSent time.Time // send time of the in-flight request that exceeds the free bytes; zero if none

	waitingPolls int
	emptyPoll    bool          // a non-blocking poll was empty since the last response
	starvedSince time.Time     // when the current wait of the application began; zero if none
	starved      time.Duration // the sum of its earlier waits
}

// largeRequestTimeout bounds how long a request that exceeds the free bytes keeps
// other such requests waiting.
const largeRequestTimeout = 500 * time.Millisecond

// NewBudget returns a budget. maxConcurrent is the value of kgo.MaxConcurrentFetches. waits may be nil.
func NewBudget(limit int64, maxConcurrent int, waits *WaitPool) *Budget {
	b := &Budget{limit: limit, waits: waits, slots: max(1, maxConcurrent), onDemand: maxConcurrent == 0, away: make(map[chan<- struct{}]bool)}
	if maxConcurrent < 0 {
		b.slots = math.MaxInt
	}
	return b
}

// Reserve admits a request for up to want bytes, or queues the fetcher and
// returns nil. expected is the size of the response if it is likely to exceed
// the request, otherwise 0. needsRoom reports that a poll is waiting for records
// and only buffered data blocks the request.
func (b *Budget) Reserve(wake chan<- struct{}, want, expected int64) (l *Lease, needsRoom bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.reserveLocked(wake, want, expected, b.responses)
}

// ReserveBesidePaused is Reserve for a buffer that has only paused records. They take no slot from a
// waiting poll, because each request would then evict them.
func (b *Budget) ReserveBesidePaused(wake chan<- struct{}, want, expected int64) (l *Lease, needsRoom bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.reserveLocked(wake, want, expected, 0)
}

func (b *Budget) reserveLocked(wake chan<- struct{}, want, expected int64, bufferedSlots int) (l *Lease, needsRoom bool) {
	if !slices.Contains(b.waiters, wake) {
		b.waiters = append(b.waiters, wake)
	}
	free := b.freeLocked()
	large := expected > 0 && expected > free
	demand := !b.starvedSince.IsZero()
	switch {
	case b.firstWaiterLocked() != wake, b.onDemand && !demand:
		return nil, false
	case b.inFlight+bufferedSlots >= b.slots:
		return nil, demand && b.inFlight < b.slots
	case b.held > 0 && free < max(expected, min(want, b.minReservation())):
		// Reservations alone never block a request, because every idle long poll
		// holds one.
		return nil, demand
	case large && time.Since(b.largeSent) < largeRequestTimeout:
		return nil, false // one at a time, unless that broker is slow
	}
	if large {
		b.largeSent = time.Now()
	}
	l = &Lease{budget: b, slots: 1, large: large, bytes: max(1, min(want, free), expected)}
	b.reserved += l.bytes
	b.inFlight += l.slots
	b.withdrawLocked(wake)
	return l, false
}

// ReserveAhead admits a read-ahead request for want bytes, or returns nil. It takes no slot,
// never waits, and leaves room for an ordinary request.
func (b *Budget) ReserveAhead(want int64) *Lease {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.freeLocked()-want < b.minReservation() {
		return nil
	}
	b.reserved += want
	return &Lease{budget: b, bytes: want}
}

// ReserveLive admits a small request beyond the limit, for a fetcher that Reserve has queued. It returns
// nil unless buffered bytes are the reason. The caller bounds the sum of these requests.
func (b *Budget) ReserveLive(wake chan<- struct{}, want int64) *Lease {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.slots != math.MaxInt || b.held == 0 || b.freeLocked() >= b.minReservation() {
		return nil
	}
	b.reserved += want
	b.inFlight++
	b.away[wake] = true
	return &Lease{budget: b, slots: 1, bytes: want, waiter: wake}
}

// minReservation returns the free bytes that a request needs, unless it wants
// fewer. This keeps a nearly full buffer from degrading into single-batch
// fetches.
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
	if first := b.firstWaiterLocked(); first != nil {
		notify.Signal(first)
	}
}

func (b *Budget) firstWaiterLocked() chan<- struct{} {
	for _, wake := range b.waiters {
		if !b.away[wake] {
			return wake
		}
	}
	return nil
}

// AddWaitingPolls counts polls that start (1) or stop (-1) waiting for records.
func (b *Budget) AddWaitingPolls(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.setDemandLocked(b.waitingPolls+n, b.emptyPoll)
	b.wakeLocked()
}

// RecordEmptyPoll allows one request after a non-blocking poll found no records.
func (b *Budget) RecordEmptyPoll() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.setDemandLocked(b.waitingPolls, true)
	b.wakeLocked()
}

func (b *Budget) setDemandLocked(waitingPolls int, emptyPoll bool) {
	b.waitingPolls = waitingPolls
	b.emptyPoll = emptyPoll
	switch demand := waitingPolls > 0 || emptyPoll; {
	case demand && b.starvedSince.IsZero():
		b.starvedSince = time.Now()
	case !demand:
		b.starved = b.starvedLocked()
		b.starvedSince = time.Time{}
	}
}

// InDemand reports whether the application is waiting for records.
func (b *Budget) InDemand() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.starvedSince.IsZero()
}

// Starved returns the total time that the application has waited for records.
func (b *Budget) Starved() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.starvedLocked()
}

func (b *Budget) starvedLocked() time.Duration {
	if b.starvedSince.IsZero() {
		return b.starved
	}
	return b.starved + time.Since(b.starvedSince)
}

// addDecoded charges a chunk of n bytes, or frees it if the values are negative.
func (b *Budget) addDecoded(n int64, records int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held += n
	b.decoded += n
	b.records += records
	if n < 0 && b.responses < b.slots {
		b.wakeLocked()
	}
}

// exceedsLocked reports whether n more bytes would exceed the limit by over 10 %.
func (b *Budget) exceedsLocked(n int64) bool { return b.held+n-b.Limit() > b.limit/10 }

// TooMuchDecoded reports whether decoded batches must be freed before another is
// decoded.
func (b *Budget) TooMuchDecoded() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.decoded > 0 && b.exceedsLocked(0)
}

// Crowded reports whether decoded batches are about to be freed for others.
func (b *Budget) Crowded() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.decoded > 0 && b.Limit()-b.held < b.minReservation()
}

// maxAheadBytes limits the records that are decoded ahead of polls, if a tenth of
// the budget is more.
const maxAheadBytes = 16 << 20

// maxDecoders is the number of goroutines that share that memory.
const maxDecoders = 4

// DecoderShare returns the size of the largest chunk that may be decoded ahead.
func (b *Budget) DecoderShare() int64 { return min(b.limit/10, maxAheadBytes) / maxDecoders }

// RecordExpansion notes the size of a compressed batch on the wire, and that of its records.
func (b *Budget) RecordExpansion(wire, decoded int64) { b.expansion.Store(decoded / max(1, wire)) }

// FitsDecoder reports whether a compressed batch would fit DecoderShare, if it expands like the latest. Otherwise
// the decoder would discard it, and a poll decode it again.
func (b *Budget) FitsDecoder(wire int64) bool { return wire*b.expansion.Load() <= b.DecoderShare() }

// minAheadBytes is the size up to which records are decoded ahead of small polls.
const minAheadBytes = 1 << 20

// ExpectPoll makes the decoders prepare enough records for a poll of this size.
func (b *Budget) ExpectPoll(l Limit) {
	if b.pollRecords.Load() != int64(l.Records) {
		b.pollRecords.Store(int64(l.Records))
		b.pollBytes.Store(l.Bytes)
	}
}

// CanDecodeAhead reports whether the next poll needs more records, and there is
// memory for n more chunks.
func (b *Budget) CanDecodeAhead(n int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	needed := b.decoded < minAheadBytes || (int64(b.records) < b.pollRecords.Load() && b.decoded < b.pollBytes.Load())
	return needed && b.decoded <= int64(maxDecoders-n)*b.DecoderShare() && !b.exceedsLocked(int64(n)*b.DecoderShare())
}

// Full reports whether there is no room to fetch more.
func (b *Budget) Full() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.responses >= b.slots || (b.held > 0 && b.Limit()-b.held < b.minReservation())
}

// Ample reports whether buffered data leaves three quarters of the bytes, and a slot.
func (b *Budget) Ample() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.responses < b.slots && b.held <= b.limit/4
}

func (b *Budget) freeLocked() int64 { return b.Limit() - b.held - b.reserved }

// Slots returns the limit on requests in flight plus buffered responses.
func (b *Budget) Slots() int { return b.slots }

// LimitsFetches reports whether kgo.MaxConcurrentFetches is set.
func (b *Budget) LimitsFetches() bool { return b.slots < math.MaxInt }

// Buffered returns the buffered bytes.
func (b *Budget) Buffered() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.held
}

// Lease is one Fetch's share of the budget. It starts as a reservation, which
// ends with Cancel or Fill. A response is a single allocation, so all of it
// stays charged until its last reference is released.
type Lease struct {
	budget    *Budget
	bytes     int64
	slots     int // 0 for read-ahead, otherwise 1
	large     bool
	waited    atomic.Int64    // the part of bytes that counts in the WaitPool
	waiter    chan<- struct{} // set by ReserveLive
	estimated bool            // see RetainedSize
	LiveOnly  bool            // the request was only for live partitions
	Buffer    *recycle.Buffer // the memory of the response if it is reusable, otherwise nil
	OnRelease func()          // called when the last reference is released; may be nil
	OnPolled  func()          // called once, when a poll reaches the response or it is released; may be nil
	loan      loan
	borrowed  []markerwait.Borrowed // see CompletedFetch.Borrow
	polled    atomic.Bool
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
	b.inFlight -= l.slots
	delete(b.away, l.waiter)
	if l.large {
		b.largeSent = time.Time{}
	}
	b.wakeLocked()
}

// Fill turns the reservation into a response of size bytes, with one reference
// for the caller. A broker returns a whole batch however little was requested.
// If such a response does not fit, Fill cancels the lease and returns false.
func (l *Lease) Fill(size int64) bool {
	b := l.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	l.unreserveLocked()
	if Oversized(size, l.bytes) && b.held > 0 && b.exceedsLocked(size) {
		return false
	}
	l.bytes = size
	l.loan = loan{budget: b, size: size, leased: true}
	l.Retain()
	b.held += size
	b.responses += l.slots
	b.setDemandLocked(b.waitingPolls, false)
	return true
}

// Oversized reports whether a response exceeds its request by more than framing.
func Oversized(size, requested int64) bool { return size-requested > requested/10 }

// DropRecords frees the charge for the response's record bytes, into which no buffered batch may point.
func (l *Lease) DropRecords(bytes int) {
	if l.Buffer != nil { // the lease itself keeps reusable memory reachable
		return
	}
	l.budget.mu.Lock()
	defer l.budget.mu.Unlock()
	l.bytes -= int64(bytes)
	l.budget.held -= int64(bytes)
	l.loan.endLeaseLocked()
	l.budget.wakeLocked()
}

// MarkPolled records that a poll has reached the response.
func (l *Lease) MarkPolled() {
	if !l.polled.Swap(true) && l.OnPolled != nil {
		l.OnPolled()
	}
}

// Polled reports whether a poll has reached the response, or it was released.
func (l *Lease) Polled() bool { return l.polled.Load() }

// Retain adds a reference to the response.
func (l *Lease) Retain() { l.refs.Add(1) }

// Release drops a reference. The last one frees the bytes and the slot.
func (l *Lease) Release() {
	if l.refs.Add(-1) > 0 {
		return
	}
	b := l.budget
	b.mu.Lock()
	b.held -= l.bytes
	l.loan.endLeaseLocked()
	b.responses -= l.slots
	b.wakeLocked()
	b.mu.Unlock()
	b.waits.addReleased(-l.waited.Load())
	l.repay()
	l.Buffer.Release()
	l.MarkPolled()
	if l.OnRelease != nil {
		l.OnRelease()
	}
}
