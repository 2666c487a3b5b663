package partition

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

// maxStaleMetadata is the number of consecutive Metadata responses after which
// an older leader epoch is accepted, as in kgo. A lagging broker reports an old
// epoch briefly, but a cluster that lost its epochs does so permanently.
const maxStaleMetadata = 5

// SetLeader applies the leader in a Metadata response. It ignores an older epoch, and reports that,
// until maxStaleMetadata consecutive responses have had one.
func (p *State) SetLeader(leader, epoch int32) (stale bool) {
	p.lock()
	defer p.unlock()
	stale = epoch >= 0 && epoch < p.leaderEpoch
	if stale {
		p.staleEpochs++
	} else {
		p.staleEpochs = 0
	}
	if p.staleEpochs >= maxStaleMetadata {
		p.staleEpochs = 0
		p.leaderEpoch = -1
		p.endOffsetsEpoch = -1
		stale = false
	}
	p.events.Reroute = p.setLeaderLocked(leader, epoch)
	return stale
}

// setLeaderLocked applies a leader from Metadata or a Fetch response, unless its
// epoch is stale. It reports whether the leader or epoch changed.
func (p *State) setLeaderLocked(leader, epoch int32) bool {
	if leader < 0 {
		leader = NoLeader
	}
	if leader < 0 || epoch < 0 {
		epoch = p.leaderEpoch // keep the known epoch, or a truncation would go undetected (twmb/franz-go#1331)
	}
	unchanged := leader == p.leader && epoch == p.leaderEpoch
	if p.closed || epoch < p.leaderEpoch || unchanged {
		return false
	}

	newEpoch := epoch > p.leaderEpoch
	p.leader = leader
	p.leaderEpoch = epoch
	// The new leader may have truncated the log. A Fetch at the old offset would skip the records that replaced
	// its tail.
	if newEpoch {
		p.cursor.RequireValidation()
	}
	p.changeLogLocked()      // validation finds no truncation above the fetch offset
	p.cursor.DropUndecided() // the LSO may not pass them again
	p.readReplica.Clear()    // the new leader may prefer another replica
	p.cursor.ChangeBroker()
	return true
}

// applyLeaderHintLocked switches to the leader in a Fetch response (KIP-951) if
// its epoch is newer.
func (p *State) applyLeaderHintLocked(pr *Response) bool {
	hint := pr.Part.CurrentLeader
	if pr.Version < 12 || hint.LeaderID < 0 || hint.LeaderEpoch <= p.leaderEpoch || hint.LeaderID == p.leader {
		return false
	}
	return p.setLeaderLocked(hint.LeaderID, hint.LeaderEpoch)
}

// minRackVersion is the first Fetch version that carries a rack and names a
// preferred read replica (KIP-392).
const minRackVersion = 11

// maxFollowerEpochRetries limits consecutive UNKNOWN_LEADER_EPOCH retries at a
// follower, which may learn of a new epoch later than the consumer.
const maxFollowerEpochRetries = 4

// sourceLocked returns the broker to fetch from, or NoLeader.
func (p *State) sourceLocked() int32 {
	if id, ok := p.readReplica.Follower(); ok {
		return id
	}
	return p.leader
}

// adoptPreferredReplicaLocked switches to the preferred read replica in the
// leader's response, and reports whether it did.
func (p *State) adoptPreferredReplicaLocked(pr *Response) (redirected bool) {
	id, now := pr.Part.PreferredReadReplica, pr.Received
	switch {
	case id < 0 || pr.Version < minRackVersion || pr.Target.fromFollower || p.readReplica.Suspended(now):
		return false
	case id == p.leader || !pr.KnownBrokers[id]:
		p.readReplica.Fail(now)
		p.events.Err = fmt.Errorf("topic %s partition %d: preferred read replica %d is not a known follower", p.topic, p.id, id)
		p.events.FailingSince = now
		return false
	}
	p.readReplica.Select(id, p.env.ReplicaRecheck, now)
	p.cursor.ChangeBroker()
	p.events.MoveReplica = true
	return true
}

// compareFollowerLocked compares the end offset in a follower's empty response with the
// leader's.
func (p *State) compareFollowerLocked(followerEnd int64, now time.Time) {
	if max(followerEnd, p.cursor.Offset(), p.cursor.CompactedTo()) < p.pos.end() {
		p.readReplica.Behind(now)
	} else {
		p.readReplica.Current(p.pos.UpdatedAt)
	}
}

// FallBackToLeader returns to the leader if the partition is read from a follower that is unusable.
// It reports reason, unless that is nil.
func (p *State) FallBackToLeader(unusable func(follower int32) bool, reason error) {
	p.lock()
	defer p.unlock()
	if id, ok := p.readReplica.Follower(); ok && unusable(id) {
		p.fallBackToLeaderLocked(reason)
	}
}

func (p *State) fallBackToLeaderLocked(reason error) {
	if reason != nil {
		p.events.Err = fmt.Errorf("topic %s partition %d: follower %d, fetch at offset %d: %w", p.topic, p.id, p.sourceLocked(), p.cursor.Offset(), reason)
	}
	p.events.Reroute = true
	p.readReplica.Fail(time.Now())
	p.cursor.ChangeBroker()
	p.retry.attempts = 0
}

// handleFollowerErrorLocked handles an error code from a follower. Only the
// leader can confirm that an offset is out of range or a topic is deleted.
func (p *State) handleFollowerErrorLocked(pr *Response, err error) FetchResult {
	switch {
	case p.applyLeaderHintLocked(pr):
		p.events.Reroute = true
		return FetchResult{Served: true}
	case errors.Is(err, kerr.UnknownLeaderEpoch) && p.retry.attempts < maxFollowerEpochRetries:
		p.retryLocked(err) // the follower's metadata will catch up
		return FetchResult{Served: true}
	}
	p.fallBackToLeaderLocked(err)
	if p.env.KeepRetryable && kerr.IsRetriable(err) && !errors.Is(err, kerr.FencedLeaderEpoch) {
		p.queueErrorLocked(err)
	}
	p.events.FailingSince = pr.Received
	return FetchResult{Served: true}
}
