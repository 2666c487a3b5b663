package rcconsumer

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

// parkedPartition is a partition that its fetcher skips.
type parkedPartition struct {
	f         *fetcher
	target    fetchTarget // as the broker has it
	freshness freshness
	version   int16     // of the responses
	seenAt    time.Time // the latest response that was applied to the partition
}

// parkedSet holds the parked partitions of a fetcher.
type parkedSet struct {
	// Guarded by fetcher.mu:
	unparked  []*parkedPartition // still in byKey
	omittedAt time.Time          // the latest response that omitted all parked partitions
	emptyAt   time.Time          // the latest such response without records

	// Used only by the run goroutine. A change of the last three unparks all partitions.
	byKey     map[partitionKey]*parkedPartition
	version   int16       // of the responses
	limits    fetchLimits // of the requests
	expiresAt time.Time   // the first deadline of a read replica; zero if none
}

// catchUpLocked applies the responses that have omitted the partition.
func (pp *parkedPartition) catchUpLocked() {
	f, p := pp.f, pp.target.p
	f.mu.Lock()
	omittedAt, emptyAt := f.parked.omittedAt, f.parked.emptyAt
	f.mu.Unlock()
	if !omittedAt.After(pp.seenAt) {
		return
	}
	p.topicID.FetchSucceeded(pp.version <= maxVersionWithoutIDs, omittedAt)
	switch {
	case pp.freshness == fresh:
		p.pos.UpdatedAt = later(p.pos.UpdatedAt, omittedAt)
	case pp.freshness == freshIfEmpty && emptyAt.After(pp.seenAt):
		p.pos.UpdatedAt = later(p.pos.UpdatedAt, emptyAt)
	}
	pp.seenAt = omittedAt
}

// parkIfIdleLocked parks the partition of pr if further omissions and plans would change
// nothing. The caller holds the partition's lock and has handled pr.
func (f *fetcher) parkIfIdleLocked(pr *partitionResponse) {
	p, target := pr.target.p, *pr.target
	if !pr.omitted || target.offset != pr.end(p.cfg.readUncommitted) || p.fetcher != f || p.cfg.preferLag != nil || !p.fetchedUntil.IsZero() {
		return
	}
	var buffer [1]fetchTarget
	next := fetchPlan{Plan: fetchsched.NewPlan(pr.received, fetchsched.AllPartitions, false), targets: buffer[:0]}
	p.addToPlanLocked(f.id, pr.received, &next)
	if len(next.targets) == 0 || !next.targets[0].sameRequest(&target) || !next.Idle() || next.omitRack {
		return
	}
	key := target.key(pr.Version)
	if f.parked.byKey[key] != nil { // an earlier assignment of the partition is being closed
		return
	}
	target.handled = false
	p.parked = &parkedPartition{
		f: f, target: target, freshness: pr.freshness(p.cfg.readUncommitted), version: pr.Version, seenAt: pr.received,
	}
	f.parked.byKey[key] = p.parked
	if target.fromFollower && (f.parked.expiresAt.IsZero() || p.readReplica.Deadline().Before(f.parked.expiresAt)) {
		f.parked.expiresAt = p.readReplica.Deadline()
	}
	f.session.Keep(target.cached)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.active.remove(p)
}

func (f *fetcher) unpark(pp *parkedPartition) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.active.add(pp.target.p)
	f.parked.unparked = append(f.parked.unparked, pp)
}

// unpark makes the next plan visit the partition.
func (p *partition) unpark() {
	p.lock()
	p.unlock()
}

func (f *fetcher) unparkAll() {
	for _, pp := range f.parked.byKey {
		pp.target.p.unpark()
	}
	f.parked.expiresAt = time.Time{}
}

// unparkIfOutdated unparks all partitions if the next request must differ for them.
func (f *fetcher) unparkIfOutdated(snap *fetchsched.Snapshot) {
	s := &f.parked
	limits := fetchLimits{response: int32(snap.MaxBytes), partition: int32(snap.PartitionBytes)}
	replicaExpired := !s.expiresAt.IsZero() && !snap.Now.Before(s.expiresAt)
	if !f.session.Established() || limits != s.limits || replicaExpired {
		f.unparkAll()
	}
	s.limits = limits
}

// takeUnparkedLocked returns the partitions that were unparked since the previous call.
// Requests must add them to the session again.
func (f *fetcher) takeUnparkedLocked() []*parkedPartition {
	unparked := f.parked.unparked
	f.parked.unparked = nil
	for _, pp := range unparked {
		delete(f.parked.byKey, pp.target.key(pp.version))
		f.session.Release(pp.target.cached)
	}
	return unparked
}

// unparkListed adds the parked partitions that an incremental response lists to its plan,
// and those that were unparked while it was in flight.
func (f *fetcher) unparkListed(r *fetchResponse) {
	if r.Version != f.parked.version {
		f.unparkAll()
		f.parked.version = r.Version
	}
	for _, t := range r.Topics {
		for i := range t.Partitions {
			if pp := f.parked.byKey[responseKey(r.Version, t.Topic, t.TopicID, t.Partitions[i].Partition)]; pp != nil {
				pp.target.p.unpark()
			}
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, pp := range f.takeUnparkedLocked() {
		r.plan.targets = append(r.plan.targets, pp.target)
	}
	if r.ThrottleMillis > 0 { // a broker that throttles omits every partition
		return
	}
	f.parked.omittedAt = r.received
	if r.totalBytes == 0 {
		f.parked.emptyAt = r.received
	}
}
