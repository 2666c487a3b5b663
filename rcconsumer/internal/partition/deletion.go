package partition

import (
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// The topics of a pattern come and go, and a name may return. That loses nothing if the old topic was
// finished, and the new one is read from its start. This file has a partition's evidence for that.

// ReadsReturningTopics reports whether the subscription is a pattern that reads all of a recreated topic.
func (c *Config) ReadsReturningTopics() bool {
	return c.Regex && !c.ResetPolicy.NoReset && c.Restart.IsLogStart()
}

// Progress says how much of a partition the application has had, by the last known end offsets.
type Progress uint8

const (
	// NotStarted means that the position or the end offset is unknown.
	NotStarted Progress = iota
	// Unread means that polls have not reached the end offset.
	Unread
	// InDoubt means that they have, but that records may be unhandled all the same.
	InDoubt
	// Finished means that nothing is left.
	Finished
)

// Remainder describes what the deletion of the topic takes from a partition.
type Remainder struct {
	Position     Position
	Progress     Progress
	TopicID      topicid.ID
	TopicMissing bool // in the latest Metadata response
}

// EndedCleanly reports whether the consumer has seen the deletion of a finished partition. If it sees only
// a new ID, it may have been cut off meanwhile, or have moved to another cluster.
func (r Remainder) EndedCleanly() bool { return r.TopicMissing && r.Progress == Finished }

// endsAtDeletion says whether the end offsets covered all records when a response first did not know the topic. From
// then on, every Fetch fails and the offsets age, so a later check would doubt each deleted partition.
type endsAtDeletion uint8

const (
	noSignOfDeletion endsAtDeletion = iota
	endsWereCurrent
	endsWereInDoubt
)

// ObserveMissingTopic records that a Metadata response does not know the topic.
func (p *State) ObserveMissingTopic() {
	p.lockPassive()
	defer p.unlock()
	p.topicMissing = true
	p.recordSignOfDeletionLocked(p.fetcherFailsLocked())
}

// ObserveListError records the failure of a request for the end offsets, which is all that a paused partition sends.
func (p *State) ObserveListError(err error) {
	if isSignOfDeletion(err) {
		p.lockPassive()
		defer p.unlock()
		p.recordSignOfDeletionLocked(p.fetcherFailsLocked())
	}
}

// isSignOfDeletion reports whether a leader does not have the topic under the ID or name that the request gave.
func isSignOfDeletion(err error) bool {
	return errors.Is(err, kerr.UnknownTopicID) || errors.Is(err, kerr.InconsistentTopicID) || errors.Is(err, kerr.UnknownTopicOrPartition)
}

func (p *State) fetcherFailsLocked() bool { return p.fetcher != nil && p.fetcher.Failing() }

func (p *State) recordSignOfDeletionLocked(requestFailed bool) {
	if p.endsAreCurrentLocked(requestFailed) {
		p.endsAtDeletion = endsWereCurrent
	} else {
		p.endsAtDeletion = endsWereInDoubt
	}
}

// recordTopicExistsLocked follows a Metadata response with the topic's ID. That may be from a stale broker, so a doubt
// stays while Fetch fails: the error of the deletion has replaced the one that caused it.
func (p *State) recordTopicExistsLocked() {
	p.topicMissing = false
	if p.endsAtDeletion == endsWereCurrent || !p.failures.fetch.Active() {
		p.endsAtDeletion = noSignOfDeletion
	}
}

// leaderStopTime is how long a leader that is deleting a partition may respond that it is no longer the leader.
const leaderStopTime = time.Second

// endsAreCurrentLocked reports whether no record can have arrived unnoticed, as of the first sign of a deletion.
// requestFailed is set if the latest Fetch before that has failed as a whole.
func (p *State) endsAreCurrentLocked(requestFailed bool) bool {
	if p.endsAtDeletion != noSignOfDeletion {
		return p.endsAtDeletion == endsWereCurrent
	}
	s := p.failures.fetch.Load()
	ofDeletion := isSignOfDeletion(s.Err) || (errors.Is(s.Err, kerr.NotLeaderForPartition) && time.Since(s.Since) < leaderStopTime)
	failing := requestFailed || (s.Active() && !ofDeletion)
	// A paused partition keeps its last failure, but sends no Fetch.
	return (!failing || p.Paused()) && time.Since(p.pos.UpdatedAt) <= 2*p.env.StableOffsetInterval
}

// Remainder is also valid for a revoked partition.
func (p *State) Remainder() Remainder {
	p.lockPassive()
	defer p.unlock()
	return p.remainderLocked()
}

func (p *State) remainderLocked() Remainder {
	r := Remainder{Position: p.positionLocked(), TopicID: p.topicID.ID(), TopicMissing: p.topicMissing}
	switch {
	case r.Position.Next < 0 || r.Position.end() < 0:
		r.Progress = NotStarted
	case r.Position.ReadableLag() > 0:
		r.Progress = Unread
	case p.group.lost(): // the member may have been cut off, so its end offsets are old
		r.Progress = InDoubt
	case r.Position.HeldBack() > 0 && !p.env.ReadUncommitted: // committed records may wait behind an open transaction
		r.Progress = InDoubt
	case !p.endsAreCurrentLocked(p.fetcherFailsLocked()), p.mayDropPolledLocked():
		r.Progress = InDoubt
	default:
		r.Progress = Finished
	}
	return r
}

// mayDropPolledLocked reports whether the application may leave returned records to the partition's next
// owner. A worker drops its unmarked records at a revocation, and a session aborts.
func (p *State) mayDropPolledLocked() bool {
	if !p.env.CommitsMarks && !p.env.InSession {
		return false
	}
	acknowledged := max(p.pos.Committed, p.polled.first)
	if mark, ok := p.group.tracker.Mark(); ok && !p.env.InSession {
		acknowledged = max(acknowledged, mark.Offset)
	}
	return acknowledged < p.polled.end
}
