package rcconsumer

import (
	"time"

	"example.com/readcommitted/rcconsumer/internal/fetchplan"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// parkedPartition is an idle partition that the fetch session has, and that plans and responses skip.
type parkedPartition struct {
	f      *fetcher
	key    fetchplan.Key
	target partition.Target // as the broker has it
}

// parkedSet holds the parked partitions of a fetcher.
type parkedSet struct {
	// Guarded by fetcher.mu:
	unparked  []*parkedPartition // still in byKey
	omittedAt time.Time          // the latest response that omitted all parked partitions
	emptyAt   time.Time          // the latest such response without records

	// Used only by the run goroutine. A change of the last three unparks all partitions.
	byKey     map[fetchplan.Key]*parkedPartition
	version   int16            // of the responses
	limits    partition.Limits // of the requests
	expiresAt time.Time        // the first deadline of a read replica; zero if none
}

// Park implements partition.Fetcher. The run goroutine calls it, while it handles a response.
func (f *fetcher) Park(target partition.Target, version int16, replicaDeadline time.Time) partition.Parking {
	key := fetchplan.KeyOfTarget(version, &target)
	if f.parked.byKey[key] != nil { // an earlier assignment of the partition is being closed
		return nil
	}
	target.Handled = false
	pp := &parkedPartition{f: f, key: key, target: target}
	f.parked.byKey[key] = pp
	if !replicaDeadline.IsZero() && (f.parked.expiresAt.IsZero() || replicaDeadline.Before(f.parked.expiresAt)) {
		f.parked.expiresAt = replicaDeadline
	}
	f.session.Keep(target.Cached)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.active.Remove(target.Partition)
	return pp
}

// Omissions implements partition.Parking.
func (pp *parkedPartition) Omissions() (omittedAt, emptyAt time.Time) {
	pp.f.mu.Lock()
	defer pp.f.mu.Unlock()
	return pp.f.parked.omittedAt, pp.f.parked.emptyAt
}

// Unpark implements partition.Parking.
func (pp *parkedPartition) Unpark() {
	f := pp.f
	f.mu.Lock()
	defer f.mu.Unlock()
	f.active.Add(pp.target.Partition)
	f.parked.unparked = append(f.parked.unparked, pp)
}

func (f *fetcher) unparkAll() {
	for _, pp := range f.parked.byKey {
		pp.target.Partition.Unpark()
	}
	f.parked.expiresAt = time.Time{}
}

// unparkIfOutdated unparks all partitions if the next request must differ for them.
func (f *fetcher) unparkIfOutdated(snap *fetchsched.Snapshot) {
	s := &f.parked
	limits := partition.Limits{Response: int32(snap.MaxBytes), Partition: int32(snap.PartitionBytes)}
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
		delete(f.parked.byKey, pp.key)
		f.session.Release(pp.target.Cached)
	}
	return unparked
}

// unparkListed adds the parked partitions that an incremental response lists to its plan,
// and those that were unparked while it was in flight.
func (f *fetcher) unparkListed(r *fetchplan.Response) {
	if r.Version != f.parked.version {
		f.unparkAll()
		f.parked.version = r.Version
	}
	for _, t := range r.Topics {
		for i := range t.Partitions {
			if pp := f.parked.byKey[fetchplan.KeyInResponse(r.Version, t.Topic, t.TopicID, t.Partitions[i].Partition)]; pp != nil {
				pp.target.Partition.Unpark()
			}
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, pp := range f.takeUnparkedLocked() {
		r.Plan.Targets = append(r.Plan.Targets, pp.target)
	}
	if r.ThrottleMillis > 0 { // a broker that throttles omits every partition
		return
	}
	f.parked.omittedAt = r.Info.Received
	if r.Info.TotalBytes == 0 {
		f.parked.emptyAt = r.Info.Received
	}
}
