package rcconsumer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/recycle"
	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/fetchsession"
	"example.com/readcommitted/rcconsumer/internal/monitor"
	"example.com/readcommitted/rcconsumer/internal/notify"
	"example.com/readcommitted/rcconsumer/internal/readreplica"
)

// fetcher sends Fetch requests to one broker, one at a time. Its goroutine runs
// until the broker leaves the cluster or the consumer closes.
type fetcher struct {
	c    *Consumer
	id   int32
	stop context.CancelFunc // ends the goroutine
	wake chan struct{}      // capacity 1

	mu sync.Mutex
	// parts holds exactly the partitions whose fetcher field is this one.
	parts partitionList
	// active holds the parts that are not parked, in fetch order.
	active partitionList
	// parked holds the others. It is empty unless the fetch session has them.
	parked parkedSet
	// sentAt is when the Fetch in flight was sent, or zero if none is. Its response is overdue
	// after dueAt.
	sentAt, dueAt time.Time

	// failures holds the failed requests since the last response, for Health. It is reset when
	// the last partition leaves.
	failures  monitor.SharedStreak
	longPolls interrupter

	// Each response is counted in one of these from its arrival until its lease is released;
	// in the second if its plan was liveOnly.
	buffered, bufferedLive bufferedResponses

	// hasLive is set if the latest plan found a live partition.
	hasLive atomic.Bool
	// liveCheckDue is set by countPoll, and cleared by beginPlan.
	liveCheckDue atomic.Bool

	ahead readAhead

	// The rest is used only by the run goroutine.

	session fetchsession.Session
	size    fetchSizer
	// planParts and planTargets are scratch memory, so a plan is valid only until the next.
	planParts   []*partition
	planTargets []fetchTarget
	// retries counts the failed requests since the last response.
	retries int
	// fastEmptyResponses counts consecutive responses that returned early without progress.
	fastEmptyResponses int
	// notBefore only grows. No request is sent before it, after a throttle, a failure, a fast
	// empty response or a response of a neighbour.Trickle.
	notBefore time.Time
	// pacedUntil is like notBefore, but applies only while a partition is skipped for its full
	// buffer, and not after a seek or a new partition.
	pacedUntil time.Time
	// backloggedSince is when backlogged became true, or zero if it is false.
	backloggedSince time.Time
	// slowApplication is set if the fetcher has just been backlogged for liveFetchDelay or more.
	slowApplication bool
	// liveDisplaced is set from a response that left out the records of a live partition until
	// the next plan. A liveOnly response never sets it, so that a backlog cannot starve.
	liveDisplaced bool
	// liveFetchAt is the earliest time of a liveLongPoll.
	liveFetchAt time.Time
	// liveRoundTrip is how long the latest empty liveLongPoll took beyond its max wait.
	liveRoundTrip time.Duration
	logLimiter    backoff.LogLimiter
	// expectedBytes is the size of the last response if it exceeded its request, otherwise 0.
	// The next request reserves at least that.
	expectedBytes int64
	// discarded is set if the last response did not fit the budget. The next is then admitted
	// in any case, so that a large batch cannot starve.
	discarded bool
	// interrupted is set if the last request was cancelled. If the next one fails, the cause
	// may be the closed connection, so it does not count.
	interrupted bool
}

func newFetcher(c *Consumer, id int32) *fetcher {
	f := &fetcher{c: c, id: id, wake: make(chan struct{}, 1), parked: parkedSet{byKey: make(map[partitionKey]*parkedPartition)}}
	f.ahead.init(f)
	return f
}

// wakeup makes the fetcher and its read-ahead plan their next requests.
func (f *fetcher) wakeup() {
	notify.Signal(f.wake)
	f.ahead.wakeup()
}

func (f *fetcher) add(p *partition) {
	f.mu.Lock()
	f.parts.add(p)
	f.active.add(p)
	f.mu.Unlock()
}

func (f *fetcher) remove(p *partition) {
	f.mu.Lock()
	f.active.remove(p)
	f.parts.remove(p)
	if f.parts.len() == 0 {
		f.failures.Reset() // an unused broker does not affect Health
	}
	f.mu.Unlock()
}

func (f *fetcher) hasPartitions() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.parts.len() > 0
}

func (f *fetcher) partitions() []*partition {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.parts.all())
}

// rotate moves the served partitions to the end of the fetch order. A broker
// fills a response in request order, so a fixed order would starve the last ones.
func (f *fetcher) rotate(served map[*partition]bool) {
	if len(served) == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	all := f.active.all()
	waiting, moved := all[:0], f.planParts[:0]
	for _, p := range all {
		if served[p] {
			moved = append(moved, p)
		} else {
			waiting = append(waiting, p)
		}
	}
	copy(all[len(waiting):], moved)
}

func (f *fetcher) run(ctx context.Context) {
	defer f.closeSession()
	defer f.c.budget.Withdraw(f.wake)
	defer f.ahead.stopTimer()
	for ctx.Err() == nil {
		f.waitBackoff(ctx, time.Until(f.notBefore))
		// This step sees every earlier change. A wakeup left from the budget's queue would
		// queue the fetcher again, and idle fetchers would wake each other without end.
		notify.Clear(f.wake)
		if f.longPolls.takeUrgent() {
			f.pacedUntil = time.Time{}
			notify.Sleep(ctx, assignmentLinger, nil)
		}
		notify.Sleep(ctx, f.step(ctx), f.wake)
	}
}

// step sends one Fetch if it can, and returns how long to wait for a wakeup.
func (f *fetcher) step(ctx context.Context) time.Duration {
	now := time.Now()
	scope, wait := f.checkBacklog(now)
	if wait > 0 {
		f.c.budget.Withdraw(f.wake)
		return wait
	}
	share := f.maxRequestBytes()
	if scope.liveOnly() {
		share = min(share, minBacklog)
	}
	l, needsRoom := f.c.budget.Reserve(f.wake, share, f.expectedBytes)
	if l == nil && (!needsRoom || !f.c.onlyPausedBuffered()) {
		return maxStall
	}
	f.beginPlan()
	pl := f.plan(now, scope)
	f.hasLive.Store(pl.hasLive || pl.hasParked)
	wait = f.delay(&pl, now)
	switch {
	case wait > 0 && l == nil:
		f.c.budget.Withdraw(f.wake)
	case wait > 0:
		l.Cancel()
	case l == nil:
		l = f.reserveEvicting(share)
		if l == nil {
			return maxStall
		}
		fallthrough
	default:
		f.fetch(ctx, &pl, l, min(share, l.Bytes()))
	}
	if scope == liveCheck {
		return 0 // the other partitions may be due
	}
	return wait
}

// delay returns how long a plan must wait, or 0 if it can be sent.
func (f *fetcher) delay(pl *fetchPlan, now time.Time) time.Duration {
	switch {
	case len(pl.targets) == 0 && !pl.hasParked && pl.scope.liveOnly():
		return min(pl.idleTime(now), maxStall)
	case len(pl.targets) == 0 && !pl.hasParked:
		return pl.idleTime(now)
	case pl.skippedFull:
		return max(0, f.pacedUntil.Sub(now))
	default:
		return 0
	}
}

// maxWait returns how long the broker may wait for the data of pl.
func (f *fetcher) maxWait(pl *fetchPlan) time.Duration {
	wait := pl.maxWait(f.c.cfg.maxWait)
	if pl.backlogs == 0 && f.expectedBytes > 0 {
		return 0 // a long poll would tie up the large reservation
	}
	if pl.scope == liveLongPoll {
		// The backlog's next request waits for this one. That is harmless only if the application
		// has been slow for some time. One that does not poll may come back fast.
		slowFor := time.Since(f.backloggedSince) - f.c.timeWithoutPoll(time.Now())
		wait = max(0, min(wait, slowFor/2, maxStall))
	}
	if f.ahead.running.Load() {
		wait = min(wait, aheadLongPoll)
	}
	return wait
}

// fetch sends one request for at most maxBytes and handles its response.
func (f *fetcher) fetch(ctx context.Context, pl *fetchPlan, l *fetchbuf.Lease, maxBytes int64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pl.preferLag(f.c.cfg.preferLag)
	wait := f.maxWait(pl)
	if pl.backlogs == 0 || f.c.cfg.minBytes > 1 {
		wait = f.longPolls.begin(wait, cancel)
	}
	session := f.sessionFor(pl)
	aheadLimits := f.c.deps.aheadLimits()
	responseBytes := min(maxBytes, f.ahead.beginFetch(pl, aheadLimits))
	partitionBytes := f.maxPartitionBytes(pl, maxBytes)
	f.size.begin(min(responseBytes, int64(max(1, len(pl.targets)))*partitionBytes), f.c.cfg.fetchTimeout())
	req := pl.request(&f.c.cfg, session, responseBytes, partitionBytes, wait)
	resp, memory, err := f.roundTrip(ctx, timedFetch{req, pl.byName, f.size.timeout - f.c.cfg.requestTimeout}, wait)
	received := time.Now()
	reconnecting := f.interrupted // kgo may still have been closing the connection
	f.interrupted = ctx.Err() != nil
	if err != nil {
		l.Cancel()
		f.session.Reset(err)
		if ctx.Err() == nil && errors.Is(err, os.ErrDeadlineExceeded) {
			err = f.handleTimeout(err)
		}
		if !reconnecting {
			f.handleFailure(ctx, err)
		}
		return
	}
	f.retries = 0
	defer f.applyThrottle(received, time.Duration(resp.ThrottleMillis)*time.Millisecond)
	if !f.buffer(resp, l, maxBytes, memory, pl.scope.liveOnly()) {
		f.session.Discard(resp)
		return
	}
	defer l.Release()
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		if !f.session.Reset(err) {
			f.handleFailure(ctx, err)
		}
		return
	}
	f.failures.Reset()
	r := &fetchResponse{
		FetchResponse: resp, plan: pl, broker: f.id, lease: l, maxBytes: responseBytes, received: received,
		incremental: session != nil && !session.IsFull(), aheadLimits: aheadLimits,
	}
	f.ahead.startIfEarned()
	progressed := f.handleResponse(r)
	f.size.received(r)
	pause := f.ahead.observe(r, received.Sub(f.size.sentAt))
	f.notBefore = later(f.notBefore, received.Add(pause))
	if session != nil {
		f.updateSession(pl, resp)
	}
	switch {
	case progressed, pl.scope == allPartitions:
		f.pace(progressed, pl.skippedFull, wait, received.Sub(f.size.sentAt))
	case pl.scope == liveLongPoll:
		f.paceLive(received, wait)
	}
}

func (f *fetcher) roundTrip(ctx context.Context, req kmsg.Request, wait time.Duration) (*kmsg.FetchResponse, *recycle.Buffer, error) {
	defer f.longPolls.end()
	f.beginRequest(wait + lateResponseGrace)
	defer f.endRequest()
	defer f.c.meta.refreshAfter(wait+metadataRefreshGrace, f.failures.Load().Since)() // the leader may have moved or died
	return f.c.sendFetch(ctx, f.c.cl.Broker(int(f.id)), req)
}

// buffer charges a response to the budget. It returns false if the response does
// not fit; the next request then reserves enough for it.
func (f *fetcher) buffer(resp *kmsg.FetchResponse, l *fetchbuf.Lease, requested int64, memory *recycle.Buffer, liveOnly bool) bool {
	size := l.RetainedSize(resp)
	f.expectedBytes = 0
	if fetchbuf.Oversized(size, requested) {
		f.expectedBytes = size
	}
	f.discarded = !l.Fill(size, f.discarded)
	if f.discarded {
		memory.Release()
		return false
	}
	buffered := &f.buffered
	if liveOnly {
		buffered = &f.bufferedLive
	}
	buffered.count.Add(1)
	buffered.bytes.Add(size)
	buffered.unpolledBytes.Add(size)
	l.Buffer = memory
	l.OnPolled = func() {
		if buffered.unpolledBytes.Add(-size)+size >= minBacklog {
			f.wakeup()
		}
	}
	l.OnRelease = func() {
		buffered.count.Add(-1)
		buffered.bytes.Add(-size)
		f.wakeup()
	}
	return true
}

const (
	// metadataRefreshGrace is how long a Fetch may exceed its max wait before the
	// consumer refreshes metadata to check on the broker.
	metadataRefreshGrace = time.Second
	// lateResponseGrace is how long a Fetch may exceed its max wait before Health
	// reports it. It allows for large responses on slow links.
	lateResponseGrace = 5 * time.Second
)

// sessionFor returns the fetch session if the plan qualifies for it, or nil. A
// sessionless request does not affect an existing session.
func (f *fetcher) sessionFor(pl *fetchPlan) *fetchsession.Session {
	if pl.byName || pl.probe || f.c.cfg.noSessions || !f.session.ShouldUse(len(pl.targets), time.Now()) {
		return nil
	}
	return &f.session
}

// updateSession advances the fetch session. It starts over if the broker's state of a
// partition is unknown.
func (f *fetcher) updateSession(pl *fetchPlan, resp *kmsg.FetchResponse) {
	throttled := resp.ThrottleMillis > 0
	if (!throttled || f.session.IsFull()) && slices.ContainsFunc(pl.targets, func(t fetchTarget) bool { return !t.handled }) {
		f.session.Discard(resp)
		return
	}
	f.session.HandleResponse(resp, time.Now())
}

// handleFailure reports a failed request and backs off.
func (f *fetcher) handleFailure(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	f.retries++
	now := time.Now()
	f.failures.Fail(err, now)
	f.c.meta.refreshFailing(f.failures.Load().Since)
	if isUnreachable(err) {
		f.c.monitor.RequestFailed(err)
	}
	f.notBefore = later(f.notBefore, now.Add(max(minBackoff, f.c.cfg.backoff(f.retries))))
	f.fallBackToLeader(err)
	err = fmt.Errorf("fetch from broker %d: %w", f.id, err)
	if f.logLimiter.Allow(err, now) {
		f.c.report.fetchError("", -1, err)
	}
	f.c.reportAuthFailure(err)
	if broker.IsTooLarge(err) {
		f.c.injectError("", -1, err) // a retry would fail in the same way
	}
}

// overdueSince returns the send time of the Fetch in flight if it is overdue, or
// the zero time.
func (f *fetcher) overdueSince(now time.Time) time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now.After(f.dueAt) {
		return f.sentAt
	}
	return time.Time{}
}

// beginRequest records a Fetch whose response is due within d.
func (f *fetcher) beginRequest(d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sentAt = time.Now()
	f.dueAt = f.sentAt.Add(d)
}

func (f *fetcher) endRequest() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sentAt = time.Time{}
}

// waitBackoff sleeps for d. After a failure it keeps refreshing metadata,
// because electing a new leader takes time.
func (f *fetcher) waitBackoff(ctx context.Context, d time.Duration) {
	if f.retries > 0 && d > 0 {
		stop := f.c.meta.refreshAfter(time.Second, f.failures.Load().Since)
		defer stop()
	}
	notify.Sleep(ctx, d, nil)
}

// maxStall bounds how long a fetchable partition waits for an unrelated long
// poll or wakeup. kgo.FetchMaxWait may be hours.
const maxStall = 500 * time.Millisecond

// pace backs off when empty responses return early, to prevent a busy loop. If a
// partition was skipped for a full buffer, the backoff ends once it has room.
func (f *fetcher) pace(progressed, skippedFull bool, wait, took time.Duration) {
	if progressed || wait > 0 && took >= wait/2 {
		f.fastEmptyResponses = 0
		return
	}
	f.fastEmptyResponses++
	until := time.Now().Add(backoff.Exponential(f.fastEmptyResponses, 5*time.Millisecond, max(min(f.c.cfg.maxWait, maxStall), 100*time.Millisecond)))
	if skippedFull {
		f.pacedUntil = until
	} else {
		f.notBefore = later(f.notBefore, until)
	}
}

// applyThrottle delays the next Fetch by the broker's throttle time (KIP-219).
// An earlier Fetch would block heartbeats and commits to the same broker. The
// delay is not capped, because kgo enforces it anyway, but a long throttle at a
// follower moves its partitions back to their leaders.
func (f *fetcher) applyThrottle(since time.Time, d time.Duration) {
	if d <= 0 {
		return
	}
	f.notBefore = later(f.notBefore, since.Add(d))
	if d >= minLoggedThrottle {
		f.c.report.log(kgo.LogLevelInfo, "broker is throttling fetches", "broker", f.id, "throttle", d)
	}
	if d >= readreplica.IdleTimeout {
		f.fallBackToLeader(fmt.Errorf("throttled for %v", d))
	}
}

const minLoggedThrottle = time.Second

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// minBackoff is a lower bound for kgo.RetryBackoffFn that prevents busy loops.
const minBackoff = 20 * time.Millisecond

// closeSessionTimeout bounds how long Close waits for a broker, as in kgo.
const closeSessionTimeout = time.Second

// closeSession frees the session's slot in the broker's cache.
func (f *fetcher) closeSession() {
	if f.session.ID() == 0 || f.notBefore.After(time.Now()) { // a throttled or failing broker would hold up Close
		return
	}
	ctx, cancel := context.WithTimeout(f.c.cl.Context(), closeSessionTimeout)
	defer cancel()
	req := kmsg.NewPtrFetchRequest()
	req.SessionID = f.session.ID() // the default epoch, -1, closes it
	for range 2 {                  // the first attempt may get the connection of the cancelled Fetch
		if _, err := req.RequestWith(ctx, f.c.cl.Broker(int(f.id))); err == nil {
			return
		}
	}
}
