package partition

import (
	"time"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/cursor"
	"example.com/readcommitted/rcconsumer/internal/monitor"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// Snapshot is a consistent view of a partition.
type Snapshot struct {
	Position Position
	// EndsOutdated is set if the end offsets are outdated, and the partition is neither paused nor has anything for a poll.
	EndsOutdated bool
	// FetchDeferred is like EndsOutdated if the fetcher has deferred a request since its latest response.
	FetchDeferred bool
	// AtRecentLSO is set if the position counts as caught up, although batches below the LSO wait for a marker.
	AtRecentLSO bool
	// Hold is the error of a missing marker at the position, or nil.
	Hold error
	// HeldBackSince is when an open transaction began to block the current LSO, or zero if none does.
	HeldBackSince time.Time
	// OldestTimestamp belongs to the oldest buffered record, if HasRecords is set. It is in
	// milliseconds, and negative if the record has none.
	OldestTimestamp int64
	HasRecords      bool
	Stats           Stats

	TopicID             topicid.ID
	Leader, LeaderEpoch int32
	// A lost partition counts as revoked too.
	Revoked, Lost, Closed bool
}

// Snapshot returns the state for the application's getters and for metrics.
func (p *State) Snapshot() Snapshot {
	p.lockPassive()
	defer p.unlock()
	s := Snapshot{
		Position: p.positionLocked(), Hold: p.reachedHoldLocked(), HeldBackSince: p.heldBackSince, Stats: p.stats,
		TopicID: p.topicID.ID(), Leader: p.leader, LeaderEpoch: p.leaderEpoch, Revoked: p.group.revoked(), Lost: p.group.lost(), Closed: p.closed,
	}
	s.AtRecentLSO = p.reachedRecentLSOLocked()
	if !p.queue.Deliverable() && !p.isPausedByUser() { // the application does not know that a partition gives way
		s.EndsOutdated = p.outdatedLocked()
		s.FetchDeferred = p.fetcher != nil && p.fetcher.Deferred()
	}
	s.OldestTimestamp, s.HasRecords = p.oldestTimestampLocked()
	return s
}

// oldestTimestampLocked returns the timestamp of the oldest buffered record,
// which is negative if the record has none.
func (p *State) oldestTimestampLocked() (ms int64, buffered bool) {
	for _, cf := range p.queue.All() {
		switch {
		case len(cf.Chunks) > 0 && len(cf.Chunks[0].Records) > 0:
			return cf.Chunks[0].Records[0].Timestamp.UnixMilli(), true
		case len(cf.Batches) > 0:
			return firstTimestamp(cf.Batches[0]), true
		}
	}
	return -1, false
}

// firstTimestamp returns the timestamp of a batch's first record from the
// header, in milliseconds. For message formats v0 and v1 it is the last record's.
func firstTimestamp(k pass.Kept) int64 {
	if k.Batch.IsLogAppendTime() {
		return k.Batch.MaxTimestamp()
	}
	return k.Batch.BaseTimestamp()
}

// Health holds the facts from which the consumer derives a partition's health.
type Health struct {
	Owned    bool  // neither revoked nor closed
	Source   int32 // the broker to fetch from, or NoLeader
	State    cursor.State
	Paused   bool
	Position Position
	Offset   int64 // the fetch offset

	// The failures that are still being retried, and the error that has stopped the partition:
	Fetch, Lookup, Decode, Stop monitor.Streak
	// Failing is set if a Fetch or lookup has failed, even if it is not being retried.
	Failing bool

	UpdatedAt time.Time // of the end offsets, or when the partition started
	// Each of these is zero unless its condition holds:
	EmptySince     time.Time // responses are empty below the end offset, for no known reason
	ThrottledSince time.Time // they are empty, and have a throttle time
	BehindSince    time.Time // Source is a follower that is behind the leader
	HeldBackSince  time.Time // an open transaction blocks the LSO
	WaitingSince   time.Time // a poll would return records or an error
	NoMarker       NoMarker
	Search         NoMarker // the batch whose outcome is being looked up

	TailDenied bool // a missing ACL keeps the responses of EmptySince unexplained
	Full       bool // the buffer admits no further response
}

// Health returns the state for health checks.
func (p *State) Health() Health {
	p.lockPassive()
	defer p.unlock()
	h := Health{
		Owned: !p.group.revoked() && !p.closed, Source: p.sourceLocked(), State: p.cursor.State(), Paused: p.Paused(),
		Position: p.positionLocked(), Offset: p.cursor.Offset(),
		Stop: p.failures.stopped.Load(), Failing: p.failures.fetch.Active() || p.failures.list.Active(),
		UpdatedAt: latest(p.pos.UpdatedAt, p.startedAt), EmptySince: p.cursor.EmptySince(), BehindSince: p.readReplica.BehindSince(),
		ThrottledSince: p.cursor.ThrottledSince(), HeldBackSince: p.heldBackSince, NoMarker: p.noMarkerLocked(), Full: !p.hasRoomLocked(),
		Search: p.awaitedSearchLocked(), TailDenied: p.cursor.CheckDenied(),
	}
	if !h.Paused && h.State != cursor.Stopped {
		h.Fetch = p.failures.fetch.Load()
		if !h.Fetch.Active() {
			h.Fetch = p.lookAheadFailureLocked()
		}
	}
	if h.State == cursor.AwaitReset || (h.State == cursor.Fetching && p.cursor.Unvalidated()) {
		h.Lookup = p.failures.list.Load()
	}
	if p.pos.Next <= p.failures.decodeAt {
		h.Decode = p.failures.decode.Load()
	}
	if !h.Paused && p.queue.Deliverable() {
		h.WaitingSince = p.queue.Since()
	}
	return h
}
