package rcconsumer

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

// noTopicID is the ID of a topic whose ID is unknown.
var noTopicID [16]byte

// identify compares a topic ID from Metadata with the one being read. It
// reports false if the response must be ignored.
//
// Topic IDs have no order, so another ID means either a recreated topic or a
// broker with stale metadata. The new ID is accepted once the leader has
// rejected the old one. A partition that is not being fetched accepts it after
// epochPatience responses in a row.
func (c *Consumer) identify(p *partition, id [16]byte) (current bool) {
	var groupTopics *renewals // nil without a group
	if c.group != nil {
		groupTopics = &c.group.renewals
	}
	var n notices
	p.mu.Lock()
	current, renew := p.identifyLocked(id, groupTopics, &n)
	n.ready = p.deliverableLocked()
	p.mu.Unlock()
	if renew {
		c.group.renew(p.topic, id)
	}
	c.tell(p, &n)
	return current
}

func (p *partition) identifyLocked(id [16]byte, groupTopics *renewals, n *notices) (current, renew bool) {
	switch {
	case p.gone, id == p.topicID, id == noTopicID:
		n.newLeader = p.awaitsTopicIDLocked() // fetching resumes
		p.idMismatches = 0
		return true, false
	case p.topicID == noTopicID:
		p.topicID = id
		if groupTopics != nil {
			groupTopics.setTopicID(p.topic, id, false)
		}
		return true, false
	}
	if p.idMismatches++; !p.idRejected && p.idMismatches < epochPatience {
		return false, false
	}
	if groupTopics != nil {
		return true, true
	}
	p.topicID, p.idMismatches, p.idRejected = id, 0, false
	p.beginAnewLocked(n)
	return true, false
}

// beginAnewLocked reads a recreated topic by the reset policy: from its start,
// unless the policy names another offset.
func (p *partition) beginAnewLocked(n *notices) {
	p.leader, p.leaderEpoch, p.endsEpoch = noLeader, -1, -1 // leader epochs restart too
	p.follow = following{replica: noLeader}
	p.forgetEndsLocked(-1, -1)
	if p.cfg.reset.noReset {
		err := p.recreatedError()
		p.dropLocked()
		p.stopLocked(err)
		p.handOutLocked(err, n)
		return
	}
	spec, from := p.restartOffsetLocked(), p.pos.Next
	p.pos.Next, p.pos.NextEpoch, p.pos.readTo = -1, -1, 0
	p.beginLocked(spec)
	if p.phase == awaiting {
		n.awaits = true
		p.want.anew, p.want.from = true, from
	} else {
		n.reset = &reset{from: from, to: p.fetchOffset}
	}
}

// staleFirstIDWindow is how long after its start a partition that has not been
// fetched takes a new topic ID for the correction of a stale one.
const staleFirstIDWindow = 5 * time.Second

// restartOffsetLocked returns where to read under a new topic ID: at the start
// option if the first ID was stale, otherwise by the reset policy.
func (p *partition) restartOffsetLocked() offsetSpec {
	staleFirstID := !p.everFetched && !p.start.stored && time.Since(p.began) < staleFirstIDWindow
	switch {
	case staleFirstID && (p.pos.Next < 0 || p.start.at == atStart):
		return p.start
	case staleFirstID:
		return offsetSpec{at: p.pos.Next, epoch: -1, stored: true}
	case p.cfg.reset.at == atRewind:
		return offsetSpec{at: atStart, epoch: -1}
	default:
		return p.cfg.reset
	}
}

func (p *partition) recreatedError() error {
	return fmt.Errorf("topic %s partition %d: the topic was deleted and created again: %w", p.topic, p.id, kerr.UnknownTopicID)
}

// fetchSucceededLocked records a Fetch response without an error.
func (p *partition) fetchSucceededLocked(version int16) {
	p.everFetched, p.idRejected, p.trouble.unknown = true, false, 0
	if p.fetchedByName = version <= maxVersionWithoutIDs; !p.fetchedByName {
		p.idMismatches = 0
	}
}

// awaitsTopicIDLocked reports whether fetching waits for an ID mismatch to be
// resolved. A Fetch by name would read a recreated topic at the old offset.
func (p *partition) awaitsTopicIDLocked() bool { return p.fetchedByName && p.idMismatches > 0 }

// topicIDSuspect reports whether there is a sign that the topic was deleted.
func (p *partition) topicIDSuspect() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.idRejected || p.idMismatches > 0
}
