package rcconsumer

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/rcconsumer/internal/backoff"
)

// minRackVersion is the first Fetch version that carries a rack and names a
// preferred read replica (KIP-392).
const minRackVersion = 11

// preferredReadReplica is which follower a partition is read from (KIP-392), and for how
// long none is to be followed.
type preferredReadReplica struct {
	id         int32     // noLeader: the leader is asked
	expiresAt  time.Time // then the leader is asked again, with the rack
	lastDataAt time.Time // when the follower last brought bytes, or was begun with

	failures       int       // of followers, in a row
	failedAt       time.Time // the last of them
	suspendedUntil time.Time // until then the leader is asked without the rack
}

const (
	// followerIdleTimeout is how long a follower may bring nothing before the leader is
	// asked whether it is still a good one: a follower that is cut off from its
	// leader looks like an idle partition.
	followerIdleTimeout = time.Minute
	// minReplicaBackoff and longestShun are how long the leader is asked without the rack
	// after a follower has failed: with it, it would answer with the follower's
	// name and no bytes.
	minReplicaBackoff = time.Second
	maxReplicaBackoff = time.Minute
	// replicaFailureTTL is how long a follower's failure counts.
	replicaFailureTTL = 5 * time.Minute
	// maxFollowerEpochRetries is how many UNKNOWN_LEADER_EPOCH in a row a follower may
	// answer: it hears of a new epoch a little later than we do.
	maxFollowerEpochRetries = 4
)

// sourceLocked is the broker to ask for the partition; noLeader if there is none.
func (p *partition) sourceLocked() int32 {
	if p.readReplica.id != noLeader {
		return p.readReplica.id
	}
	return p.leader
}

func (p *partition) usesFollowerLocked() bool { return p.readReplica.id != noLeader }

// adoptPreferredReplicaLocked takes up the replica that a leader's answer names. It reports
// whether the partition is read from that one now; whoever calls places it.
func (p *partition) adoptPreferredReplicaLocked(pr *partitionResponse, isKnownBroker func(int32) bool, ev *pendingEvents) (redirected bool) {
	id, now := pr.part.PreferredReadReplica, time.Now()
	switch {
	case id < 0 || pr.version < minRackVersion || p.usesFollowerLocked() || p.followersSuspendedLocked(now):
		return false
	case id == p.leader || !isKnownBroker(id):
		p.suspendFollowersLocked(now)
		ev.err = fmt.Errorf("topic %s partition %d: the leader prefers replica %d, which is no follower known", p.topic, p.id, id)
		ev.refreshMetadata = true
		return false
	}
	p.setReadReplicaLocked(id)
	p.readReplica.expiresAt, p.readReplica.lastDataAt = now.Add(p.cfg.replicaRecheck), now
	ev.reroute = true
	return true
}

// setReadReplicaLocked changes who is asked.
func (p *partition) setReadReplicaLocked(replica int32) {
	p.readReplica.id = replica
	p.gen++ // what the other one still answers is late
	p.backoffUntil, p.probe, p.emptyResponses = time.Time{}, tailProbe{}, 0
	p.audit.Clear()
}

// expireReadReplicaLocked goes back to the leader when it is time to ask it for the best
// replica again. It reports whether that is so; whoever calls places the
// partition.
func (p *partition) expireReadReplicaLocked(now time.Time) bool {
	if !p.usesFollowerLocked() || now.Before(p.readReplica.expiresAt) && now.Sub(p.readReplica.lastDataAt) < followerIdleTimeout {
		return false
	}
	p.setReadReplicaLocked(noLeader)
	return true
}

// fallBackToLeaderLocked goes back to the leader after the follower has failed.
func (p *partition) fallBackToLeaderLocked(err error, ev *pendingEvents) {
	ev.err = fmt.Errorf("topic %s partition %d: follower %d, fetch at offset %d: %w", p.topic, p.id, p.readReplica.id, p.fetchOffset, err)
	ev.reroute = true
	p.setReadReplicaLocked(noLeader)
	p.retry.attempts = 0
	p.suspendFollowersLocked(time.Now())
}

// suspendFollowersLocked has the leader asked without the rack for a while. A rack is a
// matter of whole requests, so other partitions of that leader wait too before
// they hear of a replica; but not for ever, since meanwhile none of them can be
// sent to a follower and fail there.
func (p *partition) suspendFollowersLocked(now time.Time) {
	f := &p.readReplica
	if now.Sub(f.failedAt) > replicaFailureTTL {
		f.failures = 0
	}
	f.failures++
	f.failedAt = now
	f.suspendedUntil = now.Add(backoff.Exponential(f.failures, minReplicaBackoff, maxReplicaBackoff))
}

func (p *partition) followersSuspendedLocked(now time.Time) bool {
	return p.readReplica.suspendedUntil.After(now)
}

// handleFollowerErrorLocked handles an error code of a follower. None is believed: the
// leader decides whether an offset is out of range, or a topic gone.
func (p *partition) handleFollowerErrorLocked(pr *partitionResponse, err error, ev *pendingEvents) fetchResult {
	switch {
	case p.applyLeaderHintLocked(pr):
		ev.reroute = true
		return fetchResult{served: true}
	case errors.Is(err, kerr.UnknownLeaderEpoch) && p.retry.attempts < maxFollowerEpochRetries:
		p.retryLocked(err, ev) // it will hear of the epoch
		return fetchResult{served: true}
	}
	p.fallBackToLeaderLocked(err, ev)
	if p.cfg.keepRetryable && kerr.IsRetriable(err) && !errors.Is(err, kerr.FencedLeaderEpoch) {
		p.queueErrorLocked(err, ev)
	}
	return fetchResult{served: true, refresh: true}
}

// fallBackToLeader sends the partitions that are read from this broker as a follower back
// to their leaders: the broker answers nothing usable.
func (f *fetcher) fallBackToLeader(err error) {
	for _, p := range f.partitions() {
		var ev pendingEvents
		p.mu.Lock()
		if p.readReplica.id == f.id {
			p.fallBackToLeaderLocked(err, &ev)
		}
		p.mu.Unlock()
		if ev.reroute {
			ev.err = nil // told for the broker as a whole
			f.c.dispatch(p, &ev)
		}
	}
}

var errBrokerRemoved = errors.New("the broker is not in the cluster's metadata")

// dropRemovedFollower goes back to the leader if the follower has left the cluster.
func (c *Consumer) dropRemovedFollower(p *partition, known map[int32]bool) {
	var ev pendingEvents
	p.mu.Lock()
	if p.usesFollowerLocked() && !known[p.readReplica.id] {
		p.fallBackToLeaderLocked(errBrokerRemoved, &ev)
	}
	p.mu.Unlock()
	if ev.reroute {
		c.dispatch(p, &ev)
	}
}
