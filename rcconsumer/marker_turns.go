package rcconsumer

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"time"

	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/waitroom"
)

const (
	// starvingAfter is how long the application may get no records before one wait gets the whole link. Each wait is
	// charged only for its share of the link, so many together would take many times their limit.
	starvingAfter = 2 * time.Second
	// turnRecheck is how soon a fetcher finds that another broker's partition has lost its turn, as by a hang.
	turnRecheck = 250 * time.Millisecond
)

// markerTurns is the consumer's queue of the partitions with long waits for markers; see package waitroom.
type markerTurns struct {
	member *waitroom.Member // nil unless the process shares the room

	// mu is held while the turns are assigned. A partition can join meanwhile, so that has a lock of its own.
	mu      sync.Mutex
	queue   []queuedWait
	pace    waitroom.Pace
	tickets int64            // issued so far
	claims  []waitroom.Claim // scratch memory
	// busySince is when the queue last began with a partition at the end of its log. Until then, there were no records.
	busySince time.Time
	// advancedAt is when it began, or a wait in it last ended.
	advancedAt time.Time

	joinMu sync.Mutex
	joined []*partition.State
}

// queuedWait is a partition in the queue.
type queuedWait struct {
	p      *partition.State
	claim  partition.WaitClaim
	ticket int64 // from when it joined, or its latest turn ended
	yields bool  // that turn has ended during its current read-ahead
}

// rank puts the partitions first that have the most to lose.
func (w *queuedWait) rank() int64 {
	if w.claim.ReadsAhead && !w.yields {
		return math.MinInt64 + w.ticket
	}
	return w.ticket
}

func (t *markerTurns) join(p *partition.State) {
	t.joinMu.Lock()
	defer t.joinMu.Unlock()
	t.joined = append(t.joined, p)
}

func (t *markerTurns) takeJoined() []*partition.State {
	t.joinMu.Lock()
	defer t.joinMu.Unlock()
	joined := t.joined
	t.joined = nil
	return joined
}

// leave frees the consumer's place in the process's queue.
func (t *markerTurns) leave() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.member != nil {
		t.member.Leave()
	}
}

// assignTurns precedes each plan. It returns the time after which a partition without a turn may get one unannounced.
func (c *Consumer) assignTurns(now time.Time) (recheck time.Duration) {
	t := &c.markerTurns
	t.mu.Lock()
	defer t.mu.Unlock()
	wasEmpty := len(t.queue) == 0
	queued, released, repaid := t.collectLocked(now, t.pace.Slow(now, c.budget.Starved()))
	if wasEmpty && len(t.queue) > 0 && t.queue[0].claim.HasTailed {
		t.busySince = now
	}

	if wasEmpty || repaid || released > 0 {
		t.advancedAt = now
	}

	room, pooled := c.budget.WaitRoom(queued, released)
	room.Stuck = c.env.LimitsWaits() && now.Sub(t.advancedAt) >= starvingAfter
	room.Starving = c.starves(now, t.busySince) && slices.ContainsFunc(t.claims, func(c waitroom.Claim) bool { return c.Demand != waitroom.None })
	c.env.Starving.Store(room.Starving)
	grants, wanted := waitroom.Assign(t.claims, room)
	recheck = turnRecheck
	if t.member != nil && !c.askPoolLocked(grants, waitroom.Request{Wanted: wanted, Now: now}, pooled, repaid) {
		recheck = waitroom.Recheck
	}

	for i, w := range t.queue {
		if f := c.fetcher(w.p.Grant(grants[i])); f != nil {
			f.Wakeup()
		}
	}
	return recheck
}

// collectLocked updates the queue and its claims. It returns their sums, and whether a turn has ended.
func (t *markerTurns) collectLocked(now time.Time, slow bool) (queued, released int64, repaid bool) {
	for _, p := range t.takeJoined() {
		t.queue = append(t.queue, queuedWait{p: p, ticket: t.nextTicket()})
	}
	staying := t.queue[:0]
	for _, w := range t.queue {
		claim, stays := w.p.Claim(now)
		if !stays {
			continue
		}
		w.claim = claim
		if slow && claim.Demand == waitroom.Turn {
			w.claim.Demand = waitroom.Link
		}
		switch {
		case claim.Repaid:
			w.ticket = t.nextTicket()
			w.yields = claim.ReadsAhead
			repaid = true
		case !claim.ReadsAhead:
			w.yields = false
		}
		queued += claim.Queued
		released += claim.Released
		staying = append(staying, w)
	}
	clear(t.queue[len(staying):])
	t.queue = staying

	slices.SortFunc(t.queue, func(a, b queuedWait) int { return cmp.Compare(a.rank(), b.rank()) })
	t.listClaimsLocked()
	return queued, released, repaid
}

// listClaimsLocked takes a queue in the order of its ranks, and moves each broker's first turn to the front.
func (t *markerTurns) listClaimsLocked() {
	var brokers []int32
	for i := range t.queue {
		if c := &t.queue[i].claim; c.Demand == waitroom.Turn && !slices.Contains(brokers, c.Broker) {
			c.Leads = true
			leader := t.queue[i]
			copy(t.queue[len(brokers)+1:], t.queue[len(brokers):i])
			t.queue[len(brokers)] = leader
			brokers = append(brokers, leader.claim.Broker)
		}
	}
	t.claims = t.claims[:0]
	for i := range t.queue {
		t.claims = append(t.claims, t.queue[i].claim.Claim)
	}
}

func (t *markerTurns) nextTicket() int64 {
	t.tickets++
	return t.tickets
}

// starves returns waitroom.Room.Starving. Without a limit, the first wait could keep the link for any time.
func (c *Consumer) starves(now, busySince time.Time) bool {
	since := later(later(c.activity.lastDelivery(), busySince), c.monitor.Start)
	return c.env.LimitsWaits() && now.Sub(since) >= starvingAfter && (c.budget.Buffered() == 0 || c.budget.InDemand())
}

// askPoolLocked withdraws the turns, and returns false, if other consumers of the process go first.
func (c *Consumer) askPoolLocked(grants []waitroom.Grant, r waitroom.Request, pooled int64, repaid bool) bool {
	t := &c.markerTurns
	first := -1
	for i, claim := range t.claims {
		r.Waiting += claim.Waiting
		if first < 0 && claim.Demand == waitroom.Turn && grants[i].Turn {
			first = i
		}
	}
	if first < 0 || repaid {
		t.member.Leave()
	}
	if first < 0 {
		return true
	}

	r.Waiting = max(0, r.Waiting-fetchbuf.OwnUndecidedBytes)
	r.Cramped = grants[first].Skims && pooled < t.claims[first].Step
	r.Released = c.cfg.waitPool.Released()
	r.RoundTrip = c.monitor.RoundTrip()
	turn, drops := t.member.Ask(r)
	for i := range grants {
		if !turn && t.claims[i].Demand == waitroom.Turn {
			grants[i] = waitroom.Grant{Drops: drops}
		}
	}
	return turn
}
