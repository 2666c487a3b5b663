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

// While the application is busy, a fetcher holds back its requests for new records; see
// fetchsched.HandlerBusy. A loop that reads to the end must not stop early, and may call
// Position.CaughtUp only once after a partition's last record:
//
//   - A request is held back too briefly to outdate the end offsets, unless the application ignores
//     positions. fetch_left_out.go keeps them current for the partitions that requests leave out.
//   - A poll that follows a getter awaits held requests and outdated end offsets before it empties the buffer.
//   - If an end offset is outdated all the same, CaughtUp returns false. Its refresh then ends a waiting
//     poll, because no further record may come.

// pacing is the application's side of this. It is safe for concurrent use.
type pacing struct {
	stableWaits atomic.Int32   // calls of WaitStable in progress
	demand      notify.Waiters // the fetchers that hold back

	// looked is set at the start and by each getter, and cleared by the next records.
	looked    atomic.Bool
	use       atomic.Int32 // of positions; it only grows
	firstLook sync.Once

	outdatedAt monitor.AtomicTime // when the latest partition became outdated
	// asked is set from a CaughtUp that could not tell until the next refresh. answered is set
	// from that refresh until a poll returns.
	asked, answered atomic.Bool
}

// The values of pacing.use.
const (
	positionsUndecided = iota
	positionsIgnored   // no getter has followed the first records
	positionsRead
)

func (pc *pacing) ignoresPositions() bool { return pc.use.Load() == positionsIgnored }

// holdsMayBeLong reports whether a held request may have left end offsets behind, and no getter has marked them as outdated.
func (pc *pacing) holdsMayBeLong() bool {
	use := pc.use.Load()
	if use == positionsRead {
		pc.firstLook.Do(func() {}) // waits for a first getter that is still marking them
	}
	return use == positionsIgnored
}

// followsLook precedes an attempt to return records, and reports whether a getter may follow them.
func (pc *pacing) followsLook() bool {
	looked := pc.looked.Load()

	// The first records were not followed by a getter. The swap fails if one has just been called.
	if !looked && pc.use.Load() == positionsUndecided {
		pc.use.CompareAndSwap(positionsUndecided, positionsIgnored)
	}
	return looked
}

// beginStableWait keeps fetchers from holding back until end is called.
func (pc *pacing) beginStableWait() (end func()) {
	pc.stableWaits.Add(1)
	pc.demand.Signal()
	return func() { pc.stableWaits.Add(-1) }
}

// look begins each getter of positions.
func (c *Consumer) look() {
	c.pacing.looked.Store(true)
	c.pacing.firstLook.Do(func() {
		// Holds were long until now. CaughtUp would be true for an old end offset, and a loop would stop before
		// the end.
		if c.pacing.use.Swap(positionsRead) == positionsIgnored {
			c.outdateHeld(c.allPartitions())
		}
	})
}

// outdateHeld outdates the partitions whose request was held back, and has it sent.
func (c *Consumer) outdateHeld(partitions []*partition.State) {
	for _, p := range partitions {
		p.OutdateIfHeld()
	}
	c.pacing.demand.Signal()
}

func (c *Consumer) anyHeld() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.fetchers {
		if f.Held() {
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

// ask records that CaughtUp could not tell.
func (o outdatedEnds) ask() {
	o.c.pacing.asked.Store(true)

	// The refresh may have arrived since the Position was read. No other would then end the next poll.
	if !o.p.Snapshot().EndsOutdated {
		o.c.endsRefreshed()
	}
}

// endsRefreshed wakes the polls that wait for an outdated end offset.
func (c *Consumer) endsRefreshed() {
	if takeFlag(&c.pacing.asked) {
		c.pacing.answered.Store(true)
	}
	c.pollQueue.changed.Broadcast()
}

// pacer is a fetcher's side.
type pacer struct {
	c    *Consumer
	held atomic.Bool // a request was held back, and there was no response since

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

// busy returns fetchsched.Snapshot.Busy.
func (pr *pacer) busy() bool {
	if pr.latest != nil && pr.latest.Polled() {
		pr.latest = nil
	}

	// Under ReturnOnProgress and during WaitStable, the application waits for end offsets, even if it takes no
	// records.
	c := pr.c
	return pr.latest != nil && !c.cfg.returnOnProgress && c.pacing.stableWaits.Load() == 0 && !c.budget.InDemand()
}

// hold records that a request is held back, and signals wake once that must end. A poll that
// reaches the latest response does so by itself.
func (pr *pacer) hold(wake chan<- struct{}, brief bool) {
	pr.held.Store(true)
	pr.c.pacing.demand.Add(wake)

	// A poll or the first getter may have signalled between the fetcher's decision and Add. The fetcher would miss
	// that, and sleep through the whole hold.
	if !pr.busy() || !brief && !pr.c.pacing.ignoresPositions() {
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

// releaseHeld makes awaitEnds wait for the held requests, if a poll for that many records may empty the buffer.
func (c *Consumer) releaseHeld(ctx context.Context, records int64) {
	if c.mayAwaitEnds(ctx) && c.anyHeld() && c.BufferedFetchRecords() <= records {
		// The response covers the other partitions too, for which another goroutine may call CaughtUp meanwhile.
		c.outdateHeld(slices.DeleteFunc(c.allPartitions(), func(p *partition.State) bool { return !p.Pollable() }))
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
		if len(awaited) == 0 || c.ctx.Err() != nil || c.awaitChange(ctx, changed) != nil {
			return
		}
	}
}
