package rcconsumer

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/monitor"
	"example.com/readcommitted/rcconsumer/internal/notify"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// While the application is busy, a fetcher defers its requests for new records; see
// fetchsched.HandlerBusy. A loop that reads to the end must not stop early, and may call
// Position.CaughtUp only once after a partition's last record:
//
//   - A request is deferred too briefly to outdate the end offsets, unless the application ignores
//     positions. fetch_left_out.go keeps them current for the partitions that requests leave out.
//   - A poll that follows a getter awaits deferred requests and outdated end offsets before it empties the buffer.
//   - If an end offset is outdated all the same, CaughtUp returns false. Its refresh then ends a waiting
//     poll, because no further record may come.

// pacing holds the application's state, on which the deferrals of requests depend. A getter is a method that
// returns positions, such as Consumer.Position. It is safe for concurrent use.
type pacing struct {
	demand notify.Waiters // the fetchers that defer a request

	use       atomic.Int32 // positionsUndecided, positionsIgnored or positionsRead
	firstRead sync.Once    // the transition to positionsRead
	// positionWasRead is set by each getter, and cleared by the next returned records. It is also set at
	// the start, because a getter may follow the first records.
	positionWasRead atomic.Bool

	outdatedAt monitor.AtomicTime // when the latest partition became outdated

	// After CaughtUp was false because of outdated end offsets, a poll must return even without records:
	//
	//	idle --wantRefresh--> refreshWanted --endsRefreshed--> refreshArrived --a poll returns--> idle
	//
	// Both are set if another CaughtUp finds outdated end offsets before that poll.
	refreshWanted, refreshArrived atomic.Bool
}

// The states of pacing.use, which decide how long a fetcher may defer a request. No transition goes back.
const (
	// positionsUndecided is the initial state. Deferrals are brief, because CaughtUp may follow the first records.
	// A getter leads to positionsRead. Without one, the poll after those records leads to positionsIgnored.
	positionsUndecided = iota
	// positionsIgnored allows long deferrals, which save requests but let the end offsets fall behind. A getter
	// marks them as outdated, and leads to positionsRead.
	positionsIgnored
	// positionsRead is final. Deferrals are brief, so the end offsets stay current.
	positionsRead
)

func (pc *pacing) ignoresPositions() bool { return pc.use.Load() == positionsIgnored }

// deferralsMayBeLong reports whether a deferred request may have left end offsets behind, and no getter has marked them as outdated.
func (pc *pacing) deferralsMayBeLong() bool {
	use := pc.use.Load()
	if use == positionsRead {
		pc.firstRead.Do(func() {}) // waits for a first getter that is still marking them
	}
	return use == positionsIgnored
}

// expectsPositionRead reports whether the application will probably read a position after the next records.
// Only polls may call it, because it also makes the transition to positionsIgnored.
func (pc *pacing) expectsPositionRead() bool {
	wasRead := pc.positionWasRead.Load()

	// The first records were not followed by a getter. The swap fails if one has just been called.
	if !wasRead && pc.use.Load() == positionsUndecided {
		pc.use.CompareAndSwap(positionsUndecided, positionsIgnored)
	}
	return wasRead
}

// recordPositionRead must be called by each getter before it takes its snapshot.
func (c *Consumer) recordPositionRead() {
	c.pacing.positionWasRead.Store(true)
	c.pacing.firstRead.Do(func() {
		// Deferrals were long until now. CaughtUp would be true for an old end offset, and a loop would stop before
		// the end.
		if c.pacing.use.Swap(positionsRead) == positionsIgnored {
			c.outdateDeferred(c.allPartitions())
		}
	})
}

// outdateDeferred outdates the partitions whose request was deferred, and has it sent.
func (c *Consumer) outdateDeferred(partitions []*partition.State) {
	for _, p := range partitions {
		p.OutdateIfDeferred()
	}
	c.pacing.demand.Signal()
}

func (c *Consumer) anyDeferred() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.fetchers {
		if f.Deferred() {
			return true
		}
	}
	return false
}

// takeFlag clears a flag, and reports whether it was set. It writes only then.
func takeFlag(flag *atomic.Bool) bool { return flag.Load() && flag.Swap(false) }

// outdatedEnds is in a Position whose end offsets are outdated. In any other, it is zero.
type outdatedEnds struct {
	c *Consumer
	p *partition.State
}

// wantRefresh makes the next refresh of end offsets end a poll, so that the application calls CaughtUp again.
func (o outdatedEnds) wantRefresh() {
	o.c.pacing.refreshWanted.Store(true)

	// The refresh may have arrived since the Position was read. No other would then end the next poll.
	if !o.p.Snapshot().EndsOutdated {
		o.c.endsRefreshed()
	}
}

// endsRefreshed wakes the polls that wait for an outdated end offset.
func (c *Consumer) endsRefreshed() {
	if takeFlag(&c.pacing.refreshWanted) {
		c.pacing.refreshArrived.Store(true)
	}
	c.pollQueue.changed.Broadcast()
}

// pacer holds one fetcher's state of pacing.
type pacer struct {
	c        *Consumer
	deferred atomic.Bool // a request was deferred, and there was no response since

	// latest is the last response with records, unless its request had a backlog or a poll has
	// reached it. It is used only by the fetcher's goroutine.
	latest *fetchbuf.Lease
}

// received records a response with records for polls.
func (pr *pacer) received(response *fetchbuf.Lease, hadBacklog bool) {
	pr.latest = response
	// A backlog is limited by the buffer, not by pacing.
	if hadBacklog {
		pr.latest = nil
	}
}

// busy reports whether the application has yet to reach the latest response, and waits for nothing.
func (pr *pacer) busy() bool {
	if pr.latest != nil && pr.latest.Polled() {
		pr.latest = nil
	}

	// Under ReturnOnProgress, the application waits for end offsets, even if it takes no records.
	c := pr.c
	return pr.latest != nil && !c.cfg.returnOnProgress && !c.budget.InDemand()
}

// deferRequest records that a request is deferred, and signals wake once that must end. A poll that
// reaches the latest response does so by itself.
func (pr *pacer) deferRequest(wake chan<- struct{}, brief bool) {
	pr.deferred.Store(true)
	pr.c.pacing.demand.Add(wake)

	// A poll or the first getter may have signalled between the fetcher's decision and Add. The fetcher would miss
	// that, and sleep through the whole deferral.
	if !pr.busy() || (!brief && !pr.c.pacing.ignoresPositions()) {
		notify.Signal(wake)
	}
}

// maxEndsWait bounds how long an outdated partition delays polls, in all.
const maxEndsWait = 500 * time.Millisecond

// mayAwaitEnds reports whether a poll has time for a refresh. ctx is nil if it must not wait.
func (c *Consumer) mayAwaitEnds(ctx context.Context) bool {
	if ctx == nil {
		return false
	}
	deadline, ok := ctx.Deadline()
	return !ok || time.Until(deadline) >= partition.MaxEndsAge+c.monitor.RoundTrip()
}

// releaseDeferred makes awaitEnds wait for the deferred requests, if a poll for that many records may empty the buffer.
func (c *Consumer) releaseDeferred(ctx context.Context, records int64) {
	if c.mayAwaitEnds(ctx) && c.anyDeferred() && c.BufferedFetchRecords() <= records {
		// The response covers the other partitions too, for which another goroutine may call CaughtUp meanwhile.
		c.outdateDeferred(slices.DeleteFunc(c.allPartitions(), func(p *partition.State) bool { return !p.Pollable() }))
	}
}

// awaitEnds waits for the outdated partitions that a poll for that many records may leave empty.
func (c *Consumer) awaitEnds(ctx context.Context, records int64) {
	if !c.mayAwaitEnds(ctx) {
		return
	}

	since := time.Now().Add(-maxEndsWait)
	if c.pacing.outdatedAt.Get(c.monitor.Start).Before(since) { // the usual case, which must not visit every partition
		return
	}

	// A partition with a backlog is refreshed only by a Fetch. If that needs memory or a slot that only this
	// poll can free, the wait would just time out. With more buffered than the poll takes, it is not the last.
	mayFetch := c.cfg.maxConcurrent < 0 && !c.budget.Full() && c.budget.Buffered() < fetchsched.MinPrefetchShare && c.BufferedFetchRecords() <= records

	// An unresponsive broker must not keep the poll from returning the buffered records.
	ctx, cancel := context.WithTimeout(ctx, maxEndsWait)
	defer cancel()
	for awaited := c.allPartitions(); ; {
		changed := c.pollQueue.changed.Wait()
		awaited = slices.DeleteFunc(awaited, func(p *partition.State) bool { return !p.AwaitsEnds(since, records, mayFetch) })

		// Once Close has begun, no refresh will come and awaitChange returns at once, so the loop would spin until the
		// timeout.
		if len(awaited) == 0 || c.ctx.Err() != nil || c.awaitChange(ctx, changed) != nil {
			return
		}
	}
}
