package rcconsumer

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// broker fetches from one broker, one request at a time, on a goroutine that
// lives until the broker has left the cluster or the consumer is closed.
type broker struct {
	c    *Consumer
	id   int32
	stop context.CancelFunc // ends the goroutine
	wake chan struct{}      // capacity 1

	mu    sync.Mutex
	parts []*partition // asked for here, in the order of their turns
	sent  time.Time    // when the Fetch in flight was sent; zero if none is
	due   time.Time    // when its answer is late

	ails      sharedStreak // requests without a usable answer
	longPolls interrupter

	// Buffered responses of this broker:
	responses     atomic.Int32
	responseBytes atomic.Int64

	// Of the goroutine alone:
	session     session
	failures    int       // requests that failed, in a row
	hasty       int       // answers in a row that brought nothing and did not wait
	notBefore   time.Time // throttled, backing off or pacing: nothing is sent
	paced       time.Time // nothing is sent while a partition waits for room
	told        once
	expected    int64 // size of the last response if it was oversized, otherwise 0
	discarded   bool  // the last response did not fit the buffer
	interrupted bool  // the last request was cancelled
}

func newBroker(c *Consumer, id int32) *broker {
	return &broker{c: c, id: id, wake: make(chan struct{}, 1)}
}

// poke makes the loop look again at what it could fetch.
func (b *broker) poke() {
	signal(b.wake)
}

func (b *broker) add(p *partition) {
	b.mu.Lock()
	if !slices.Contains(b.parts, p) {
		b.parts = append(b.parts, p)
	}
	b.mu.Unlock()
}

func (b *broker) remove(p *partition) {
	b.mu.Lock()
	b.parts = slices.DeleteFunc(b.parts, func(q *partition) bool { return q == p })
	if len(b.parts) == 0 {
		b.ails.ended() // nobody asks it any more
	}
	b.mu.Unlock()
}

func (b *broker) serves() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.parts) > 0
}

// turn returns the partitions in the order of their turns.
func (b *broker) turn() []*partition {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.parts)
}

// rotate puts partitions that had their turn at the end: a broker fills an
// answer in the order of the request.
func (b *broker) rotate(served map[*partition]bool) {
	if len(served) == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	slices.SortStableFunc(b.parts, func(p, q *partition) int {
		switch {
		case served[p] == served[q]:
			return 0
		case served[q]:
			return -1
		default:
			return 1
		}
	})
}

func (b *broker) run(ctx context.Context) {
	defer b.closeSession()
	defer b.c.budget.withdraw(b.wake)
	for ctx.Err() == nil {
		b.rest(ctx, time.Until(b.notBefore))
		if b.longPolls.takeUrgent() {
			b.paced = time.Time{}
			sleep(ctx, assignmentLinger, nil)
		}
		sleep(ctx, b.step(ctx), b.wake)
	}
}

// step sends one Fetch if it can, and returns how long to wait for a wakeup.
func (b *broker) step(ctx context.Context) time.Duration {
	if b.backlogged() {
		b.c.budget.withdraw(b.wake)
		return aside
	}
	share := b.share()
	l, needsRoom := b.c.budget.reserve(b.wake, share, b.expected)
	if l == nil && (!needsRoom || !b.c.onlyPausedBuffered()) {
		return aside
	}
	now := time.Now()
	pl := b.plan(now)
	wait := b.delay(&pl, now)
	switch {
	case wait > 0 && l == nil:
		b.c.budget.withdraw(b.wake)
	case wait > 0:
		l.cancel()
	case l == nil:
		if l = b.reserveEvicting(share); l == nil {
			return aside
		}
		fallthrough
	default:
		b.fetch(ctx, &pl, l, min(share, l.Bytes()))
	}
	return wait
}

// delay returns how long a plan must wait, or 0 if it can be sent.
func (b *broker) delay(pl *plan, now time.Time) time.Duration {
	switch {
	case len(pl.wanted) == 0:
		return pl.wait(now)
	case pl.leftOut:
		return max(0, b.paced.Sub(now))
	default:
		return 0
	}
}

// minBacklog is how many bytes a broker may always be ahead, within the budget.
const minBacklog = 1 << 20

// backlogged reports whether the broker is far enough ahead of the application:
// one response of kgo.FetchMaxBytes is being polled and the next is buffered.
func (b *broker) backlogged() bool {
	return b.responses.Load() >= 2 && b.responseBytes.Load() >= max(minBacklog, int64(b.c.limits.answer.Load())) &&
		(b.c.pauses.none() || slices.ContainsFunc(b.turn(), (*partition).pollable))
}

// share is how many bytes one Fetch of this broker may ask for, so that the
// brokers together leave room for what is buffered.
func (b *broker) share() int64 {
	brokers := int64(b.c.busy())
	return min(int64(b.c.limits.answer.Load()), max(1, b.c.cfg.bufferBytes/(brokers+1)))
}

// fetch sends one request for at most maxBytes and handles its response.
func (b *broker) fetch(ctx context.Context, pl *plan, l *lease, maxBytes int64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pl.preferLag(b.c.cfg.preferLag)
	wait := pl.longPoll(b.c.cfg.maxWait)
	if !pl.expectsData && b.expected > 0 {
		wait = 0 // a long poll would keep the large reservation from other brokers
	}
	if !pl.expectsData || b.c.cfg.minBytes > 1 {
		wait = b.longPolls.begin(wait, cancel)
	}
	req := pl.request(&b.c.cfg, int32(maxBytes), b.c.limits.partition.Load(), wait)
	within := b.prepare(pl, req)
	sent := time.Now()
	resp, release, err := b.roundTrip(ctx, req, wait)
	reconnecting := b.interrupted // kgo may still have been closing the connection
	b.interrupted = ctx.Err() != nil
	if err != nil {
		l.cancel()
		b.session.broken(err)
		if !reconnecting {
			b.failed(ctx, err)
		}
		return
	}
	b.failures = 0
	defer b.throttled(time.Now(), time.Duration(resp.ThrottleMillis)*time.Millisecond)
	if !b.buffer(resp, l, maxBytes, release) {
		b.session.discard(resp)
		return
	}
	defer l.drop()
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		if !b.session.broken(err) {
			b.failed(ctx, err)
		}
		return
	}
	b.ails.ended()
	got := b.deliver(pl, resp, l)
	if resp.ThrottleMillis == 0 && (!within || b.session.IsFull()) {
		pl.noteOmitted()
	}
	if within {
		b.remember(pl, resp)
	}
	b.pace(got, pl.leftOut, wait, time.Since(sent))
}

func (b *broker) roundTrip(ctx context.Context, req kmsg.Request, wait time.Duration) (*kmsg.FetchResponse, func(), error) {
	defer b.longPolls.end()
	b.sends(wait + lateAnswer)
	defer b.answered()
	defer b.c.meta.watch(wait + lateFetch)() // the leader may have moved or died
	return b.c.fetch(ctx, b.id, req)
}

// buffer counts a response against the budget. It reports false if the response
// does not fit; the next request then reserves enough for it.
func (b *broker) buffer(resp *kmsg.FetchResponse, l *lease, requested int64, release func()) bool {
	if release == nil {
		release = func() {}
	}
	size := retainedSize(resp)
	b.expected = 0
	if oversized(size, requested) {
		b.expected = size
	}
	if b.discarded = !l.fill(size, b.discarded); b.discarded {
		release()
		return false
	}
	b.responses.Add(1)
	b.responseBytes.Add(size)
	l.release = func() {
		release()
		b.responses.Add(-1)
		b.responseBytes.Add(-size)
		b.poke()
	}
	return true
}

const (
	// lateFetch is how long after its wait a Fetch may be unanswered before
	// metadata is asked whether the broker is still there.
	lateFetch = time.Second
	// lateAnswer is how long after its wait Health calls it late: a large answer
	// takes a while over a slow link.
	lateAnswer = 5 * time.Second
)

// prepare makes the request part of the broker's fetch session, if it is to be.
func (b *broker) prepare(pl *plan, req kmsg.Request) (within bool) {
	full, withIDs := req.(*kmsg.FetchRequest)
	if !withIDs || pl.alone || b.c.cfg.noSessions || !b.session.wants(len(pl.wanted), time.Now()) {
		return false // without a session, which leaves the one there is as it is
	}
	b.session.prepare(full)
	return true
}

// remember goes on with the session, and looks at what the answer left out.
func (b *broker) remember(pl *plan, resp *kmsg.FetchResponse) {
	full := b.session.IsFull()
	b.session.answered(resp, time.Now())
	if !full {
		b.unchanged(pl, resp)
		return
	}
	for i := range pl.wanted {
		if !pl.wanted[i].settled { // the first answer has everything, or is none
			b.session.broken(nil)
			return
		}
	}
}

// failed backs off after a request that got no usable answer.
func (b *broker) failed(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	b.failures++
	now := time.Now()
	b.ails.failed(err, now)
	if isTransport(err) {
		b.c.watch.failed(err)
	}
	b.notBefore = later(b.notBefore, now.Add(max(minBackoff, b.c.cfg.backoff(b.failures))))
	b.desert(err)
	b.c.meta.refresh()
	err = fmt.Errorf("fetch from broker %d: %w", b.id, err)
	if b.told.fresh(err, now) {
		b.c.report.fetchError("", -1, err)
	}
	b.c.requestFailed(err)
	if isTooLarge(err) {
		b.c.inject("", -1, err) // would fail again in the same way, for ever
	}
}

// late is when a Fetch was sent whose answer is late, zero if none is.
func (b *broker) late(now time.Time) time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.After(b.due) {
		return b.sent
	}
	return time.Time{}
}

// sends notes that a Fetch is on its way whose answer is due after d.
func (b *broker) sends(d time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.sent = time.Now()
	b.due = b.sent.Add(d)
}

// answered ends that.
func (b *broker) answered() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.sent = time.Time{}
}

// rest lets a pause pass. In a long one after failures the leaders may move: a
// dead broker's successor is elected some time after it died.
func (b *broker) rest(ctx context.Context, d time.Duration) {
	if b.failures > 0 && d > 0 {
		rested := b.c.meta.watch(time.Second)
		defer rested()
	}
	sleep(ctx, d, nil)
}

// aside bounds how long a partition is held up by a wait that is not its own:
// kgo.FetchMaxWait may be hours.
const aside = 500 * time.Millisecond

// pace keeps a broker that answers nothing at once from being asked in a loop.
// Where a partition waits for room the pause ends as soon as there is some.
func (b *broker) pace(got, leftOut bool, wait, took time.Duration) {
	if got || wait > 0 && took >= wait/2 {
		b.hasty = 0
		return
	}
	b.hasty++
	until := time.Now().Add(backoff(b.hasty, 5*time.Millisecond, max(min(b.c.cfg.maxWait, aside), 100*time.Millisecond)))
	if leftOut {
		b.paced = until
	} else {
		b.notBefore = later(b.notBefore, until)
	}
}

// throttled leaves the broker alone for as long as it asks (KIP-219): sent any
// earlier, our next Fetch would hold up heartbeats and commits on their way to the
// same broker. No wait is too long, since kgo keeps to it in any case; but no
// follower is worth a long one.
func (b *broker) throttled(since time.Time, d time.Duration) {
	if d <= 0 {
		return
	}
	b.notBefore = later(b.notBefore, since.Add(d))
	if d >= throttleTold {
		b.c.report.log(kgo.LogLevelInfo, "a broker asks not to be asked for a while", "broker", b.id, "throttle", d)
	}
	if d >= idleRecheck {
		b.desert(fmt.Errorf("throttled for %v", d))
	}
}

// throttleTold is how long a throttle is worth a log line.
const throttleTold = time.Second

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// minBackoff is the shortest pause after a failed request, whatever
// kgo.RetryBackoffFn says: nothing may spin.
const minBackoff = 20 * time.Millisecond

// closeSessionTimeout bounds how long Close waits for a broker, as in kgo.
const closeSessionTimeout = time.Second

// closeSession frees the session's slot in the broker's cache.
func (b *broker) closeSession() {
	if b.session.ID() == 0 || b.notBefore.After(time.Now()) { // a throttled or failing broker would hold up Close
		return
	}
	ctx, cancel := context.WithTimeout(b.c.cl.Context(), closeSessionTimeout)
	defer cancel()
	req := kmsg.NewPtrFetchRequest()
	req.SessionID = b.session.ID() // the default epoch, -1, closes it
	for range 2 {                  // the first attempt may get the connection of the cancelled Fetch
		if _, err := req.RequestWith(ctx, b.c.cl.Broker(int(b.id))); err == nil {
			return
		}
	}
}
