package partition

import (
	"fmt"
	"time"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/topicid"
	"example.com/readcommitted/rcconsumer/internal/txncommit"
)

// MaxVerifyPause is the longest pause after a slow verification of topic IDs. It bounds the time for which
// one slow response hides a recreated topic.
const MaxVerifyPause = 30 * time.Second

// ObserveTopicID compares a topic ID from Metadata with the partition's. Without a group, the
// partition starts over if the topic was recreated. In a group, the caller must then close it.
func (p *State) ObserveTopicID(id topicid.ID) topicid.Verdict {
	p.lock()
	defer p.unlock()
	if p.closed {
		return topicid.Same
	}
	blocked := p.topicID.BlocksFetch()
	verdict := p.topicID.Observe(id, time.Now())
	if verdict == topicid.Recreated && !p.env.InGroup {
		p.topicID.Replace(id, time.Now())
		harmless := p.remainderLocked().EndedCleanly() && p.env.ReadsReturningTopics()
		p.restartRecreatedLocked()
		p.topicMissing = false
		p.endsAtDeletion = noSignOfDeletion
		if harmless {
			p.events.Loss = nil
		}
	}
	if verdict == topicid.Same || verdict == topicid.First {
		p.recordTopicExistsLocked()
	}
	p.events.Reroute = blocked && verdict == topicid.Same
	return verdict
}

// VerifyTopicID confirms the partition's ID, or makes it suspect and leaves the decision to
// ObserveTopicID. sentAt is the time of the request that returned id.
func (p *State) VerifyTopicID(id topicid.ID, sentAt time.Time) {
	p.lock()
	defer p.unlock()
	p.events.SuspectID = !p.topicID.Verify(id, sentAt)
}

// ConfirmsTopicID reports whether the partition has evidence for id. A Fetch by name would not
// have contradicted older evidence, so only another commit's check counts then.
func (p *State) ConfirmsTopicID(id topicid.ID, since time.Time, justVerified bool) bool {
	p.lockPassive()
	defer p.unlock()
	if p.topicID.ID() != id || p.topicID.Suspect() || p.topicID.Unconfirmed(since) {
		return false
	}
	return justVerified || !p.topicID.Unguarded()
}

// restartRecreatedLocked restarts a partition of a recreated topic according to
// the reset policy, by default at the log start offset. If the first ID may have been
// stale, the start option applies again instead.
func (p *State) restartRecreatedLocked() {
	p.leader = NoLeader
	p.leaderEpoch = -1 // leader epochs restart too
	p.endOffsetsEpoch = -1
	p.readReplica.Clear()
	p.polled = pollHistory{}
	p.searches = searches{}
	from, end := p.pos.Next, p.pos.HighWatermark
	p.resetEndOffsetsLocked(-1, -1)
	if p.env.ResetPolicy.NoReset || !p.firstIDMayBeStaleLocked() {
		p.restartByPolicyLocked(from, end)
		return
	}
	corrects := p.mustConfirmStartLocked() && from >= 0
	p.restartAtLocked(p.start, from)
	p.reset.corrects = corrects
}

// restartByPolicyLocked applies the reset policy. from and end are the position and the high watermark in the old topic.
func (p *State) restartByPolicyLocked(from, end int64) {
	p.events.Loss = &Loss{LossTopicRecreated, from, end}
	if p.env.ResetPolicy.NoReset {
		p.stopRecreatedLocked()
	} else {
		p.restartAtLocked(p.env.Restart, from)
	}
}

// stopRecreatedLocked stops a partition of a recreated topic under kgo.NoResetOffset.
func (p *State) stopRecreatedLocked() {
	p.clearBufferLocked()
	p.stopWithErrorLocked(p.Key().RecreatedError())
	p.repeatStopErrorLocked()
}

// StaleFirstIDWindow is the period after a partition starts in which a new topic
// ID is treated as a correction of stale metadata, provided that no Fetch has
// succeeded.
const StaleFirstIDWindow = 5 * time.Second

// firstIDMayBeStaleLocked reports whether a new topic ID would be taken for a correction.
func (p *State) firstIDMayBeStaleLocked() bool {
	return !p.topicID.Fetched() && !p.start.Stored && time.Since(p.startedAt) < StaleFirstIDWindow
}

// mustConfirmStartLocked reports whether the next Fetch must return at once. The start
// offset came from ListOffsets, which names the topic, and a recreation during a long
// poll would pass for a correction and keep that offset.
func (p *State) mustConfirmStartLocked() bool {
	_, exact := p.start.Exact()
	return p.firstIDMayBeStaleLocked() && !exact && p.start.At != kgoopt.AtStart
}

// RecreatedError returns the error for an offset of a deleted topic.
func (k Key) RecreatedError() error {
	return fmt.Errorf("topic %s partition %d: %w", k.Topic, k.Partition, txncommit.ErrRecreated)
}
