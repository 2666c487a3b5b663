package rcconsumer

import (
	"maps"
	"slices"
	"time"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// A topic that is no longer subscribed keeps its counters and the history of its IDs for
// at least minPastTopicAge, and while it is among the latest maxPastTopics. An exporter
// can then read its final counters, and a recreation is still recognized.
const (
	minPastTopicAge = time.Minute
	maxPastTopics   = 100
)

// pastTopics bounds the state that outlives the partitions of a topic. Only the metadata
// goroutine uses it.
type pastTopics struct {
	since map[string]time.Time // when each topic was first found unsubscribed
}

// prune forgets the oldest past topics, and returns the delay until more are due.
func (pt *pastTopics) prune(c *Consumer, now time.Time) time.Duration {
	pt.update(c, now)
	oldest := slices.SortedFunc(maps.Keys(pt.since), func(a, b string) int { return pt.since[a].Compare(pt.since[b]) })
	expired := make(map[string]bool)
	next := c.cfg.metadataMaxAge
	for _, topic := range oldest[:max(0, len(oldest)-maxPastTopics)] {
		if now.Sub(pt.since[topic]) < minPastTopicAge {
			next = minPastTopicAge
			break
		}
		expired[topic] = true
	}
	if len(expired) > 0 {
		c.totals.Forget(expired)
		c.origins.Forget(expired)
		c.groupTopics.forget(expired)
	}
	return next
}

func (pt *pastTopics) update(c *Consumer, now time.Time) {
	previous := pt.since
	pt.since = make(map[string]time.Time)
	for _, topic := range slices.Concat(c.totals.Names(), c.groupTopics.names()) { // totals includes the topics of origins
		pt.since[topic] = previous[topic]
		if pt.since[topic].IsZero() {
			pt.since[topic] = now
		}
	}
	if len(pt.since) <= maxPastTopics {
		clear(pt.since)
		return
	}
	named, _ := c.subscribed()
	for _, topic := range slices.Concat(named, c.GetConsumeTopics()) {
		delete(pt.since, topic)
	}
}

// A group revokes the partitions of a deleted topic, so a member has no offsets left when the name
// returns. It must therefore remember whether the old topic could still hide a loss.

// topicAccount is that memory, for a topic of a pattern.
type topicAccount uint8

const (
	// accountNew means that the member has released no partition of the current topic. It excuses nothing.
	accountNew topicAccount = iota
	// accountOpen means that the member may have left records, so a recreation is a loss event.
	accountOpen
	// accountSettled means that the last partitions that it released were finished, or reported as deleted.
	accountSettled
	// accountExcused follows a recreation that was no event, provided that the new topic is read from its start.
	// The next release ends it.
	accountExcused
)

// accountForRelease precedes the release of a pattern's partitions. It reports the unread offsets of a deleted
// topic, which unlike a named one leaves neither a poll error nor a cause in Health.
func (c *Consumer) accountForRelease(partitions []*partition.State) map[string]topicAccount {
	accounts := make(map[string]topicAccount)
	for _, p := range partitions {
		r, topic := p.Remainder(), p.Key().Topic
		if r.Progress == partition.NotStarted {
			// A member may give up a partition before its first Fetch, or get one of a topic that is already deleted,
			// which has no leader. Another owner accounts for it. That settles no records that this member has left earlier.
			s := p.Snapshot()
			hasOtherOwner := !s.Lost && (!r.TopicMissing || s.Leader == partition.NoLeader)
			if hasOtherOwner && accounts[topic] == accountNew && c.groupTopics.get(topic).account != accountOpen {
				accounts[topic] = accountSettled
			}
			continue
		}
		if accounts[topic] == accountNew {
			accounts[topic] = accountSettled
		}
		switch {
		case r.TopicMissing && r.Progress == partition.Unread:
			c.report.loss(p.Key(), partition.Loss{Cause: partition.LossDeleted, First: r.Position.Next, End: r.Position.HighWatermark})
		case r.Progress != partition.Finished: // the coordinator may know of a deletion before this member does
			accounts[topic] = accountOpen
		}
	}
	return accounts
}

func (gt *groupTopics) recordRelease(accounts map[string]topicAccount) {
	for topic, account := range accounts {
		gt.update(topic, func(t *groupTopic) { t.account = account })
	}
}

// releaseDeleted drops a pattern's topic that has been missing for long.
func (c *Consumer) releaseDeleted(topic string) {
	partitions := c.partitionsOf(topic)
	c.groupTopics.recordRelease(c.accountForRelease(partitions))
	for _, p := range partitions {
		id := p.Remainder().TopicID
		c.groupTopics.update(topic, func(t *groupTopic) { t.deletedID = id })
		c.release(p)
	}
	c.groupTopics.update(topic, func(t *groupTopic) { t.sighting = sighting{releasedAt: time.Now()} })
}

// checkReturn is reportRecreation for a consumer without a group, after releaseDeleted.
func (c *Consumer) checkReturn(topic string, id topicid.ID) {
	t := c.groupTopics.get(topic)
	if t.account != accountOpen {
		return
	}
	if topicid.Differ(t.deletedID, id) {
		c.report.loss(partition.Key{Topic: topic, Partition: -1}, unknownRecreationLoss)
	}
	c.groupTopics.update(topic, func(t *groupTopic) { t.account = accountNew })
}

// unknownRecreationLoss is for a member that has no offsets of the old topic.
var unknownRecreationLoss = partition.Loss{Cause: partition.LossTopicRecreated, First: -1, End: -1}

// reportRecreation reports the partitions of a recreated topic that may have lost records.
func (g *group) reportRecreation(topic string) {
	readsAll := g.c.env.ReadsReturningTopics()
	settled := g.get(topic).account == accountSettled
	account := accountExcused
	partitions := g.c.partitionsOf(topic)
	sawDeletion := slices.ContainsFunc(partitions, func(p *partition.State) bool { return p.Remainder().TopicMissing })
	for _, p := range partitions {
		r := p.Remainder()
		// A cooperative member can get an extra partition of the new topic while it still has those of the old one.
		added := sawDeletion && !r.TopicMissing
		ofNewTopic := r.Progress == partition.NotStarted && (settled || added)
		if readsAll && (r.EndedCleanly() || ofNewTopic) {
			continue
		}
		first := r.Position.Next
		if r.Position.Committed >= 0 { // the application may drop the records that it has polled and not yet handled
			first = min(first, r.Position.Committed)
		}
		g.c.report.loss(p.Key(), partition.Loss{Cause: partition.LossTopicRecreated, First: first, End: r.Position.HighWatermark})
		account = accountNew
	}
	if len(partitions) == 0 && (!readsAll || !settled) { // the deletion may have revoked them from every member
		g.c.report.loss(partition.Key{Topic: topic, Partition: -1}, unknownRecreationLoss)
		account = accountNew
	}
	g.update(topic, func(t *groupTopic) { t.account = account })
}

// checkAdjustedStart reports an excused recreation after all, if kgo.AdjustFetchOffsetsFn skips the start of
// the new topic. Its offset may belong to the old one.
func (g *group) checkAdjustedStart(k partition.Key, adjusted kgoopt.Offset, s groupStart) {
	if s.recreated && !adjusted.IsLogStart() && g.get(k.Topic).account == accountExcused {
		g.c.report.loss(k, unknownRecreationLoss)
	}
}
