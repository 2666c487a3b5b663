package partition

import (
	"time"

	"example.com/readcommitted/rcconsumer/internal/fetchsched"
)

// A partition that is at its end offset in a fetch session is parked: the broker keeps
// watching it, but plans and responses skip it. The work per Fetch then depends only on the
// partitions that change.
//
// A parked partition misses one effect of the responses that omit it, their time, and gets
// it when it is next locked. Code that may change it must also unpark it, so that the fetcher
// cannot miss the change.

// Parking is the fetcher's record of a parked partition. Its methods are called with the
// partition's lock held.
type Parking interface {
	// Omissions returns the time of the latest response that omitted the partition, and that of the
	// latest such response without any records.
	Omissions() (omittedAt, emptyAt time.Time)
	// Unpark makes the next plan offer the partition. It is called once.
	Unpark()
}

// parkedState is zero unless the partition is parked.
type parkedState struct {
	parking   Parking
	freshness freshness
	byName    bool      // the responses name topics
	seenAt    time.Time // the latest response that was applied to the partition
}

// parkIfIdleLocked parks the partition if further omissions and plans would change nothing.
// pr was just applied.
func (p *State) parkIfIdleLocked(pr *Response) {
	idle := pr.Omitted && pr.Target.Offset == pr.end(p.env.ReadUncommitted)
	if !idle || p.cursor.Wait().Pending() || p.fetcher != pr.Fetcher || p.env.PrefersLag || !p.pausedAt.IsZero() {
		return
	}

	// Plans skip a parked partition. If its next request differed from the one in the session, the broker would
	// never get it.
	plan := fetchsched.NewPlan(pr.Received, fetchsched.AllPartitions, false)
	next, result := p.offerLocked(pr.Broker, pr.Received, &plan)
	if result != Selected || !next.sameRequest(pr.Target) || !plan.Idle() || next.OmitRack {
		return
	}

	var replicaDeadline time.Time
	if pr.Target.fromFollower {
		replicaDeadline = p.readReplica.Deadline()
	}
	if parking := p.fetcher.Park(*pr.Target, pr.Version, replicaDeadline); parking != nil {
		p.parked = parkedState{parking: parking, freshness: pr.freshness(p.env.ReadUncommitted), byName: pr.byName(), seenAt: pr.Received}
	}
}

// catchUpLocked applies the responses that have omitted the parked partition.
func (p *State) catchUpLocked() {
	parked := &p.parked
	omittedAt, emptyAt := parked.parking.Omissions()
	if !omittedAt.After(parked.seenAt) {
		return
	}
	p.topicID.FetchSucceeded(parked.byName, omittedAt)
	switch {
	case parked.freshness == fresh:
		p.pos.UpdatedAt = latest(p.pos.UpdatedAt, omittedAt)
	case parked.freshness == freshIfEmpty && emptyAt.After(parked.seenAt):
		p.pos.UpdatedAt = latest(p.pos.UpdatedAt, emptyAt)
	}
	parked.seenAt = omittedAt
}

// Unpark makes the next plan offer the partition.
func (p *State) Unpark() {
	p.lockPassive()
	defer p.unlock()
	p.unparkLocked()
}

func (p *State) unparkLocked() {
	p.forgetFindingsLocked()
	if p.parked.parking != nil {
		p.parked.parking.Unpark()
		p.parked = parkedState{}
	}
}
