package partition

import (
	"time"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/cursor"
	"example.com/readcommitted/rcconsumer/internal/readahead"
	"example.com/readcommitted/rcconsumer/internal/waitroom"
)

// This file is a partition's side of package waitroom. A partition needs no turn for the response that begins a wait,
// because only that shows whether its batches wait at all. It then joins its consumer's queue.

// maxUrgentBytes is the backlog up to which a partition that was at the end of its log waits for no turn. A longer
// one would take many rounds beside the other backlogs in any case.
const maxUrgentBytes = 8 << 20

// aheadStake is about what read-ahead has requested for one of a few partitions.
const aheadStake = 4 * readahead.RangeBytes

// waitTurn is a partition's state in the queue.
type waitTurn struct {
	account   waitroom.Account
	queued    bool           // the owner calls Claim
	grant     waitroom.Grant // the latest; it has a meaning only while queued
	detained  bool           // it could not read on at the latest Claim
	hasTailed bool
	urgent    bool // it has been at the end of its log, and has not lacked much since
}

// WaitClaim is a waitroom.Claim.
type WaitClaim struct {
	waitroom.Claim
	Released int64 // the part of Queued that has waited
	Repaid   bool  // its turn is over
}

// demandLocked returns what the next response of the partition needs, whether or not it can be requested now.
func (p *State) demandLocked() waitroom.Demand {
	w, account := p.cursor.Wait(), &p.wait.turn.account
	large := w.Stalled() || account.Dropped() || int64(w.WaitingBytes()) >= p.stepLocked()/2
	switch {
	case !large, p.cursor.State() != cursor.Fetching:
		return waitroom.None
	case w.LooksAhead():
		if w.Stalled() && p.farFromEndLocked() {
			return waitroom.Link
		}
		return waitroom.None
	case p.liveLocked():
		return waitroom.None
	case w.Skims() && account.Undecided() > pass.MaxWaitBytes:
		// Under RequireMarkers, that may take very long. It must not keep the others from their turns.
		return waitroom.Link
	case p.wait.turn.urgent:
		return waitroom.Urgent
	default:
		return waitroom.Turn
	}
}

// stepLocked returns the size of an ordinary response for the partition.
func (p *State) stepLocked() int64 {
	limits := p.env.Limits.Get()
	return max(int64(min(limits.Partition, limits.Response)), p.extent.BatchBytes())
}

// Claim describes the partition to the queue. If stays is false, it has left. Events.Queues then announces its return.
func (p *State) Claim(now time.Time) (c WaitClaim, stays bool) {
	p.lockPassive()
	defer p.unlock()
	turn := &p.wait.turn
	c.Demand = p.demandLocked()
	if !p.paused() {
		c.Released = p.queue.JoinedBytes()
		c.Queued = int64(p.queue.Bytes()) + c.Released
	}
	if c.Demand == waitroom.None && c.Released == 0 {
		turn.queued = false
		return c, false
	}

	if c.Demand != waitroom.None {
		c.Held = int64(p.cursor.Wait().WaitingBytes())
	}
	c.Step = p.stepLocked()
	c.ReadsAhead = p.readsAheadLocked()
	stake := c.Held
	if c.ReadsAhead {
		stake += aheadStake
	}
	c.Repaid = turn.account.EndTurn(stake)
	turn.account.Describe(&c.Claim)
	turn.detained = !p.canReadOnLocked(now)
	if turn.detained { // it must not take the turn of one that can
		c.Demand = waitroom.None
	}
	return c, true
}

func (p *State) canReadOnLocked(now time.Time) bool {
	ready := p.fetchableLocked(now) && !p.failures.fetch.Active() && !p.cursor.BackoffUntil().After(now)
	return ready && p.fetcher != nil && p.fetcher.Link(now) == LinkUp
}

// Grant applies the result of the latest Claim. It returns the broker whose fetcher must be woken, or NoLeader.
func (p *State) Grant(g waitroom.Grant) (wake int32) {
	p.lockPassive()
	defer p.unlock()
	turn := &p.wait.turn
	gained := g.Turn && !turn.grant.Turn
	if !turn.detained { // the time of a slow or throttled response still counts for a partition that has had a turn
		turn.grant = g
	}
	if g.Drops && p.cursor.Wait().Pending() {
		p.wait.clock.droppedAt = p.cursor.Offset()
		p.cursor.DropUndecided()
		turn.account.Drop()
	}
	if !gained {
		return NoLeader
	}
	return p.routedTo
}

// HasBeenLive reports whether the partition has had a request at the end of its log.
func (p *State) HasBeenLive() bool {
	p.lockPassive()
	defer p.unlock()
	return p.wait.turn.hasTailed
}

// awaitsTurnLocked reports whether the partition stays out of requests for the sake of other waits.
func (p *State) awaitsTurnLocked() bool {
	turn := &p.wait.turn
	if turn.queued {
		// Only its next request can end a failure.
		return !turn.grant.Turn && p.demandLocked() != waitroom.None && !p.failures.fetch.Active() && !p.fetcherFailsLocked()
	}
	// Hundreds of partitions that have yet to begin would take the link from the first wait too.
	return p.env.Starving.Load() && p.stats.FetchedBytes == 0 && !p.liveLocked()
}

// mayKeepTurnLocked reports whether read-ahead is worth its start. A wait that begins beside others without a turn
// would get none either, and waste its ranges.
func (p *State) mayKeepTurnLocked() bool {
	if p.wait.turn.queued {
		return !p.awaitsTurnLocked()
	}
	return !p.env.Crowded.Load() || p.stats.FetchedBytes > 0
}

// lacksTurnLocked is like awaitsTurnLocked, but false if the partition keeps its turn and only waits for polls.
func (p *State) lacksTurnLocked() bool { return p.awaitsTurnLocked() && !p.wait.turn.grant.Postponed }

// turnBytesLocked returns Target.TurnBytes.
func (p *State) turnBytesLocked() int64 {
	if !p.wait.turn.queued || p.env.Limits.Get().PartitionSet {
		return 0
	}
	return p.wait.turn.grant.Bytes
}

// defersLocked returns pass.WaitInput.Defers. If room is lacking twice in a row, none may ever come.
func (p *State) defersLocked() bool {
	turn := &p.wait.turn
	return !turn.urgent && !turn.account.Dropped() && (!turn.queued || !turn.grant.Skims)
}

// accountLocked follows the scan of a response of n bytes, or a release without one. waited is set if a batch
// waited before it.
func (p *State) accountLocked(res *pass.Result, n int, waited bool) {
	w, turn := p.cursor.Wait(), &p.wait.turn
	if w == nil {
		return
	}
	need := turn.account.Scanned(waitroom.Response{
		Bytes: int64(n), Held: int64(w.WaitingBytes()), Waited: waited, Decide: res.Next > p.cursor.Decided(), Deferred: res.Wait.Deferred,
	})
	if need > 0 && turn.queued {
		p.env.Budget.RecordNeed(need)
	}
}

// enqueueLocked follows each response.
func (p *State) enqueueLocked() {
	turn := &p.wait.turn
	if p.cursor.Wait() == nil {
		return
	}
	if turn.urgent && p.extent.Estimate(p.pos.end()-p.cursor.Offset()) > maxUrgentBytes {
		turn.urgent = false
	}
	if !turn.queued && p.demandLocked() != waitroom.None {
		turn.queued = true
		turn.grant = waitroom.Grant{Turn: true} // read-ahead does not wait for the next plan
		p.events.Queues = true
	}
}
