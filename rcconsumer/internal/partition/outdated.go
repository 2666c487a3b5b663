package partition

import "time"

// The end offsets are outdated if the broker may have records beyond the fetch offset, and no request
// would have found out. State.outdatedAt is the only record of that, and changes only in this file.

// MaxEndsAge is about how far current end offsets may be behind the log, apart from the network's delay.
const MaxEndsAge = 50 * time.Millisecond

func (p *State) outdatedLocked() bool { return !p.outdatedAt.IsZero() }

// setOutdatedLocked keeps the time of a partition that is outdated already.
func (p *State) setOutdatedLocked(outdated bool) {
	if outdated == p.outdatedLocked() {
		return
	}
	p.outdatedAt = time.Time{}
	if outdated {
		p.outdatedAt = time.Now()
	}
	p.events.Outdated = outdated
	p.events.Refreshed = !outdated
}

// endPauseLocked lets polls await a partition that became outdated during its pause.
func (p *State) endPauseLocked() {
	if !p.pausedAt.IsZero() && !p.outdatedAt.Before(p.pausedAt) {
		p.outdatedAt = time.Now()
		p.events.Outdated = true
	}
	p.pausedAt = time.Time{}
}

// Outdate makes the end offsets outdated until the next response.
func (p *State) Outdate() {
	p.lock()
	defer p.unlock()
	p.setOutdatedLocked(true)
}

// OutdateIfDeferred is like Outdate if the fetcher has deferred a request since its latest response.
func (p *State) OutdateIfDeferred() {
	p.lockPassive()
	defer p.unlock()
	p.outdateIfDeferredLocked()
}

func (p *State) outdateIfDeferredLocked() {
	if p.fetcher != nil && p.fetcher.Deferred() {
		// Responses skip a parked partition, so it would stay outdated.
		p.unparkLocked()
		p.setOutdatedLocked(true)
	}
}

// respondsLocked reports whether a request for the partition would be sent, and probably succeed.
func (p *State) respondsLocked(now time.Time) bool {
	return p.hasValidOffsetLocked() && p.leader != NoLeader && !p.failures.fetch.Active() && !p.cursor.BackoffUntil().After(now)
}

// LeftOut describes the consumer for LeftOutQuery.
type LeftOut struct {
	Waiting  bool          // the fetcher has no request in flight, so it leaves out every partition
	Idle     bool          // there is no back pressure, so an unpaused partition will get its turn
	MaxPause time.Duration // a longer pause outdates the partition
}

// LeftOutQuery returns a request for the end offset if the fetch offset has reached it, and it is
// outdated or no Fetch watches it.
func (p *State) LeftOutQuery(now time.Time, l LeftOut) (q EndOffsetsQuery, due bool) {
	if found := p.found.Load(); found&foundBacklog != 0 || found&foundWatched != 0 && !l.Waiting {
		return EndOffsetsQuery{}, false
	}
	p.lockPassive()
	defer p.unlock()
	if p.cursor.ExpectsData(p.pos.end()) {
		p.found.Or(foundBacklog)
		return EndOffsetsQuery{}, false
	}
	if p.planned && !p.outdatedLocked() {
		p.found.Or(foundWatched)
	}
	watched := (p.planned && !l.Waiting) || (l.Idle && !p.Paused())
	if watched && !p.outdatedLocked() {
		return EndOffsetsQuery{}, false
	}

	due = (p.pos.end() >= 0 || p.idleForm == idleBlank) && p.respondsLocked(now)
	// Nothing watches the end offset from now on, so CaughtUp could be true despite new records.
	if p.Paused() && (!due || now.Sub(p.pausedAt) >= l.MaxPause) {
		p.unparkLocked()
		p.setOutdatedLocked(true)
		due = false
	}
	return p.endOffsetsQueryLocked(), due
}

// ApplyEnd records the response to a LeftOutQuery: the end offset for the isolation level. If that
// has moved, the partition is outdated until a Fetch shows whether there are records.
func (p *State) ApplyEnd(q EndOffsetsQuery, end int64) (backlog bool) {
	p.lockPassive()
	defer p.unlock()
	if p.logVersion != q.logVersion {
		// The offset may be from before a truncation or recreation, and the position might never reach it.
		return false
	}

	now := time.Now()
	if end >= p.pos.end() { // only a Fetch can explain a lower one
		p.listedAt = now
	}
	if end > p.pos.end() {
		p.unparkLocked()
		lso := end
		if p.env.ReadUncommitted {
			lso = -1
		}
		p.updateEndOffsetsLocked(p.endOffsetsEpoch, -1, lso, end, now)
		p.events.Moved = p.positionLocked().CaughtUp() // if this is its first end offset
	}

	backlog = p.cursor.ExpectsData(p.pos.end())
	p.setOutdatedLocked(backlog)
	return backlog
}

// maxIdleAge is how long an end offset shows that a Fetch would find nothing.
const maxIdleAge = time.Second

// MayHaveRecords reports whether the partition is unpaused, and not known to be at its end offset.
func (p *State) MayHaveRecords(now time.Time) bool {
	p.lockPassive()
	defer p.unlock()
	idle := p.pos.end() >= 0 && !p.cursor.ExpectsData(p.pos.end()) && !p.outdatedLocked() && !p.mustConfirmStartLocked() && !p.cursor.Wait().Pending()
	return !p.Paused() && p.hasValidOffsetLocked() && (!idle || now.Sub(latest(p.pos.UpdatedAt, p.listedAt)) > maxIdleAge)
}

// AwaitsEnds reports whether the partition became outdated after since, has at most that many records
// buffered, and is about to be refreshed. With a backlog that takes a Fetch, so mayFetch must be set.
func (p *State) AwaitsEnds(since time.Time, records int64, mayFetch bool) bool {
	p.lockPassive()
	defer p.unlock()
	if !p.outdatedAt.After(since) || p.Paused() || !p.respondsLocked(time.Now()) || p.queue.Records() > records {
		return false
	}
	return !p.cursor.ExpectsData(p.pos.end()) || (mayFetch && p.hasRoomLocked())
}
