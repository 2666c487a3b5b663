package rcconsumer

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/notify"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// While the application is busy, a fetcher holds back its requests for new records; see
// fetchsched.HandlerBusy. It also leaves out a partition that is paused or whose buffer is full.
// The end offsets are then outdated. A loop that reads to the end must not stop early, and must
// still stop:
//
//   - If the application reads positions, a poll awaits the end offsets before it empties the buffer.
//   - Otherwise Position.CaughtUp cannot tell, and returns false. The next response then ends a
//     waiting poll, because no further record may come.
//   - If CaughtUp could not tell or a poll could not wait, the end offsets are watched: fetchers
//     stop holding back for two polls, so that the next call can tell.

// pacing is the application's side of this. It is safe for concurrent use.
type pacing struct {
	// watchedPolls is the number of polls that must begin before fetchers hold back again.
	watchedPolls atomic.Int32
	stableWaits  atomic.Int32 // calls of WaitStable in progress
	// looked is set by each getter of positions, and cleared by each poll and each step of Records.
	looked atomic.Bool

	responses atomic.Uint64 // applied so far
	// asked is set from a CaughtUp that could not tell until the next response. answered is set
	// from that response until a poll returns.
	asked, answered atomic.Bool

	demand notify.Waiters // the fetchers that hold back
}

// watchedPolls covers a loop that calls CaughtUp after its poll, and one that does so before.
const watchedPolls = 2

func (pc *pacing) beginPoll() {
	if n := pc.watchedPolls.Load(); n > 0 {
		pc.watchedPolls.CompareAndSwap(n, n-1)
	}
}

func (pc *pacing) watch() {
	pc.watchedPolls.Store(watchedPolls)
	pc.demand.Signal()
}

func (pc *pacing) watched() bool { return pc.watchedPolls.Load() > 0 || pc.stableWaits.Load() > 0 }

// beginStableWait keeps fetchers from holding back until end is called.
func (pc *pacing) beginStableWait() (end func()) {
	pc.stableWaits.Add(1)
	pc.demand.Signal()
	return func() { pc.stableWaits.Add(-1) }
}

// takeFlag clears a flag, and reports whether it was set. It writes only then.
func takeFlag(flag *atomic.Bool) bool { return flag.Load() && flag.Swap(false) }

// outdatedEnds is in a Position whose end offsets are outdated. In any other, it is zero.
type outdatedEnds struct {
	c         *Consumer
	responses uint64 // pacing.responses before the position was read
}

// ask records that CaughtUp could not tell.
func (o outdatedEnds) ask() {
	o.c.pacing.asked.Store(true)
	o.c.pacing.watch()
	if o.c.pacing.responses.Load() != o.responses {
		o.c.answerCaughtUp()
	}
}

func (c *Consumer) answerCaughtUp() {
	if takeFlag(&c.pacing.asked) {
		c.pacing.answered.Store(true)
		c.pollQueue.changed.Broadcast()
	}
}

// pacer is a fetcher's side.
type pacer struct {
	c    *Consumer
	ends atomic.Int32 // one of the constants below

	// latest is the last response with records, unless its request had a backlog or a poll has
	// reached it. It is used only by the fetcher's goroutine.
	latest *fetchbuf.Lease
}

const (
	endsCurrent  int32 = iota
	endsOutdated       // a request was held back or a long pause has ended, and there was no response since
	endsAwaited        // the same, and a poll has waited for that response
)

// received records a response with records for polls.
func (pr *pacer) received(response *fetchbuf.Lease, hadBacklog bool) {
	pr.latest = response
	if hadBacklog {
		pr.latest = nil
	}
}

// busy returns fetchsched.Snapshot.Busy.
func (pr *pacer) busy() bool {
	if pr.latest != nil && pr.latest.Polled() {
		pr.latest = nil
	}
	c := pr.c
	return pr.latest != nil && !c.cfg.returnOnProgress && !c.pacing.watched() && !c.budget.InDemand()
}

// hold records that a request is held back, and signals wake once that must end. A poll that
// reaches the latest response does so by itself.
func (pr *pacer) hold(wake chan<- struct{}) {
	pr.outdate()
	pr.c.pacing.demand.Add(wake)
	if !pr.busy() {
		notify.Signal(wake)
	}
}

func (pr *pacer) outdate() { pr.ends.CompareAndSwap(endsCurrent, endsOutdated) }

func (pr *pacer) outdated() bool { return pr.ends.Load() != endsCurrent }

// refreshed records that a response was applied, or that there is no partition to request.
func (pr *pacer) refreshed() {
	awaited := pr.outdated() && pr.ends.Swap(endsCurrent) == endsAwaited
	pr.c.pacing.responses.Add(1)
	pr.c.answerCaughtUp()
	if awaited {
		pr.c.pollQueue.changed.Broadcast()
	}
}

// othersTurns returns the time that the requests to all brokers take, if they share
// kgo.MaxConcurrentFetches. Their end offsets can be no more recent than that.
func (c *Consumer) othersTurns() time.Duration {
	if c.cfg.maxConcurrent < 0 {
		return 0
	}
	return time.Duration(c.activeFetchers()) * c.monitor.RoundTrip()
}

// refreshEnds makes the end offsets current if at most that many records are left to read.
// ctx is nil if the poll must not wait.
func (c *Consumer) refreshEnds(ctx context.Context, records int64) {
	if c.budget.Buffered() >= fetchsched.MinFullBytes { // the request must wait for this poll to make room
		return
	}
	canWait := c.canAwaitEnds(ctx)
	if canWait && !c.anyEndsOutdated() { // the usual case, which must not visit every partition
		return
	}
	if c.atMostLeft(records) && (!canWait || !c.awaitEnds(ctx)) {
		c.pacing.watch()
	}
}

func (c *Consumer) anyEndsOutdated() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.fetchers {
		if f.pacer.outdated() {
			return true
		}
	}
	return false
}

// atMostLeft reports whether no broker has a backlog, and at most that many records are buffered.
func (c *Consumer) atMostLeft(records int64) bool {
	for _, p := range c.allPartitions() {
		if c.isPaused(p) {
			continue
		}
		left, backlog := p.Buffered()
		records -= left
		if records < 0 || backlog {
			return false
		}
	}
	return true
}

func (c *Consumer) canAwaitEnds(ctx context.Context) bool {
	if ctx == nil {
		return false
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < partition.MaxRequestGap+c.monitor.RoundTrip() {
		return false
	}
	return c.cfg.maxConcurrent < 0 // otherwise a request may have to wait for a slot
}

// maxEndsWait bounds how long an unresponsive broker delays one poll.
const maxEndsWait = 500 * time.Millisecond

// awaitEnds reports whether the outdated end offsets came in time. It does not wait for a response
// that was awaited before.
func (c *Consumer) awaitEnds(ctx context.Context) bool {
	var awaited []*pacer
	c.mu.Lock()
	for _, f := range c.fetchers {
		if f.pacer.ends.CompareAndSwap(endsOutdated, endsAwaited) {
			awaited = append(awaited, &f.pacer)
		}
	}
	c.mu.Unlock()
	if len(awaited) == 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, maxEndsWait)
	defer cancel()
	for {
		changed := c.pollQueue.changed.Wait()
		if !slices.ContainsFunc(awaited, func(pr *pacer) bool { return pr.ends.Load() == endsAwaited }) {
			return true
		}
		if c.ctx.Err() != nil || c.awaitChange(ctx, changed) != nil {
			return false
		}
	}
}
