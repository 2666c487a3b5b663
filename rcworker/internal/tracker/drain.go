package tracker

import "time"

// This file ends the work on a partition, so that one commit covers exactly the handled records.

// Stop lets a partition finish only the jobs up to its last running or finished one, and only those
// before a retry that is due after the deadline.
func (t *Tracker) Stop(p *Partition, deadline time.Duration) {
	p.deadline = min(p.deadline, deadline)
	j := p.last
	for j != nil && j.state != running && j.finishedAfter.Records == 0 {
		j = j.prev
	}
	var limit uint64
	if j != nil {
		limit = j.seq + uint64(j.size.Records) - 1 // covers its parts after a Split
	}
	for ; j != nil; j = j.prev {
		if j.state == backingOff && j.retryAt >= p.deadline {
			limit = j.seq - 1
		}
	}
	t.limitTo(p, limit)
}

// Abort lets a partition start no further job.
func (t *Tracker) Abort(p *Partition) { t.limitTo(p, 0) }

// limitTo stops a partition. Its remaining jobs wait for nothing but their keys and backoffs.
func (t *Tracker) limitTo(p *Partition, seq uint64) {
	p.limit = min(p.limit, seq)
	t.releaseBrake(p)
	t.clearSuspects(p)
}

// Stopped reports whether Stop, Abort, Fail or Remove has limited the partition's jobs.
func (p *Partition) Stopped() bool { return p.limit != noLimit }

// Drained reports whether no job of a stopped partition is running or will start.
func (p *Partition) Drained() bool {
	return p.removed || p.running == 0 && (p.first == nil || p.first.seq > p.limit)
}

// AbandonedRetry returns the offset of a record that a drained partition has left to its next owner,
// if finished records follow it. It does not report a job that was passed to Fail.
func (p *Partition) AbandonedRetry() (offset int64, ok bool) {
	if p.removed || p.held.Records == p.unfinished.Records || p.first.state == failed {
		return 0, false
	}
	return p.first.Offset, true
}
