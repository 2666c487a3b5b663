package rcconsumer

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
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

// wait is how long there is nothing to do, unless poked.
func (pl *plan) wait(now time.Time) time.Duration {
	if pl.next.IsZero() {
		return time.Hour
	}
	return pl.next.Sub(now)
}

// plan collects what the broker can be asked for now.
func (b *broker) plan(now time.Time) plan {
	var pl plan
	for _, p := range b.turn() {
		p.mu.Lock()
		back := p.recheckLocked(now)
		w, probing := p.wantLocked(b.id, now, &pl)
		p.mu.Unlock()
		if back {
			b.c.place(p)
		}
		switch {
		case w.p == nil:
		case probing:
			return plan{wanted: []wanted{w}, alone: true}
		default:
			pl.wanted = append(pl.wanted, w)
		}
	}
	return pl
}

// wantLocked returns the partition's entry in the next request, if it has one,
// and notes in pl if the partition has to wait.
func (p *partition) wantLocked(broker int32, now time.Time, pl *plan) (w wanted, probing bool) {
	if p.sourceLocked() != broker {
		return w, false
	}
	p.planned = false
	switch {
	case !p.fetchableLocked():
		return w, false
	case p.parked.After(now):
		if pl.next.IsZero() || p.parked.Before(pl.next) {
			pl.next = p.parked
		}
		return w, false
	case !p.roomLocked():
		pl.leftOut = true
		return w, false
	}
	p.planned, p.plannedGen = true, p.gen
	pl.expectsData = pl.expectsData || p.fetchOffset < p.pos.end() && p.quiet == 0
	return wanted{
		p: p, gen: p.gen, offset: p.fetchOffset, epoch: p.leaderEpoch, topicID: p.topicID,
		lag:      max(0, p.pos.HighWatermark-p.fetchOffset),
		followed: p.leader != broker, rackless: p.leader == broker && p.shunsLocked(now),
	}, p.probe.due
}

// fetchableLocked reports whether the partition has a valid offset and is not paused.
func (p *partition) fetchableLocked() bool {
	return p.phase == fetching && !p.mustValidateLocked() && !p.awaitsTopicIDLocked() && !p.pauses.paused(p.topic, p.id)
}
