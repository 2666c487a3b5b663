package rcconsumer

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/subscription"
)

// AddConsumeTopics reads topics whole, from kgo.ConsumeStartOffset on, and the
// partitions they get later. A topic that does not exist yet is waited for. A
// topic that is read already goes on as it is; if partitions of it were named
// (kgo.ConsumePartitions, [Consumer.AddConsumePartitions]) that means without
// the others, until it is purged. Without arguments, after Close, and on a
// consumer of patterns (kgo.ConsumeRegex) it does nothing. All as in kgo.
func (c *Consumer) AddConsumeTopics(topics ...string) {
	if c.group != nil {
		c.group.add(topics)
		return
	}
	if c.cfg.regex {
		return
	}
	c.updateSubscription(func(s *subscription.State) (removed []*partition) {
		for _, topic := range topics {
			s.AddTopic(topic)
		}
		return nil
	})
	c.meta.refreshNow()
}

// AddConsumePartitions reads partitions, each from the offset given. One that
// does not exist yet is waited for. One that is read already goes on where it
// is; to start it anew remove it first, or call SetOffsets. If its topic is
// read whole, no partitions of it are taken up any more besides those already
// read. On a consumer of patterns, in a group and after Close it does nothing.
// All as in kgo.
func (c *Consumer) AddConsumePartitions(partitions map[string]map[int32]kgo.Offset) {
	if c.cfg.regex || c.group != nil {
		return
	}
	c.updateSubscription(func(s *subscription.State) (removed []*partition) {
		for topic, ps := range partitions {
			for id, o := range ps {
				s.AddPartition(topic, id, kgoopt.ParseOffset(o))
			}
		}
		return nil
	})
	c.meta.refreshNow()
}

// RemoveConsumePartitions ends the reading of partitions: polls that begin
// after it returned return neither records nor errors of them, and what was
// buffered is dropped. A pause of them stays. Of a topic read whole no more
// partitions are taken up after that, whatever partition was removed; the
// others are read on. The topic itself stays known ([Consumer.GetConsumeTopics])
// until it is purged. On a consumer of patterns and in a group it does nothing.
// All as in kgo.
func (c *Consumer) RemoveConsumePartitions(partitions map[string][]int32) {
	if c.cfg.regex || c.group != nil {
		return
	}
	c.updateSubscription(func(s *subscription.State) (removed []*partition) {
		for topic, ids := range partitions {
			for _, id := range ids {
				s.RemovePartition(topic, id)
				if p := c.parts[topic][id]; p != nil {
					removed = append(removed, p)
				}
			}
		}
		return removed
	})
	c.pollQueue.dropErrors(func(topic string, id int32) bool { return slices.Contains(partitions[topic], id) })
}

// PurgeTopicsFromConsuming ends the reading of topics and forgets them; for
// what is buffered see [Consumer.RemoveConsumePartitions]. Added again a topic
// begins at kgo.ConsumeStartOffset. On a consumer of patterns a topic that
// still exists and matches is found again with the next metadata, and begins
// anew. A member of a group gives the topics back to the group; what was handed
// out can be committed until the rebalance that follows. All as in kgo.
func (c *Consumer) PurgeTopicsFromConsuming(topics ...string) {
	c.purge(topics)
	if c.group != nil {
		c.cl.PurgeTopicsFromConsuming(slices.Clone(topics)...) // kgo sorts what it is given
	}
}

func (c *Consumer) purge(topics []string) {
	if c.group != nil {
		c.group.purge(topics)
		return
	}
	c.updateSubscription(func(s *subscription.State) (removed []*partition) {
		for _, topic := range topics {
			s.Purge(topic)
			removed = slices.AppendSeq(removed, maps.Values(c.parts[topic]))
		}
		return removed
	})
	c.dropErrorsOf(topics)
}

func (c *Consumer) dropErrorsOf(topics []string) {
	c.pollQueue.dropErrors(func(topic string, _ int32) bool { return slices.Contains(topics, topic) })
}

// PurgeTopicsFromClient is [Consumer.PurgeTopicsFromConsuming], and
// kgo.Client.PurgeTopicsFromClient for what the client underneath knows of the
// topics: producing to them begins anew.
func (c *Consumer) PurgeTopicsFromClient(topics ...string) {
	c.purge(topics)
	c.cl.PurgeTopicsFromClient(slices.Clone(topics)...)
}

// GetConsumeTopics returns the topics that are subscribed by name, sorted,
// whether they exist or not. On a consumer of patterns these are the topics
// being read.
func (c *Consumer) GetConsumeTopics() []string {
	if c.group != nil {
		topics := c.cl.GetConsumeTopics()
		slices.Sort(topics)
		return topics
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cfg.regex {
		return append([]string{}, slices.Sorted(maps.Keys(c.parts))...)
	}
	return append([]string{}, slices.Sorted(c.sub.Topics())...)
}

// updateSubscription changes what is subscribed, and ends the reading of the
// partitions that fn returns. It is the one way from the methods above to the
// subscription.
func (c *Consumer) updateSubscription(fn func(*subscription.State) (removed []*partition)) {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return
	}
	removed := fn(&c.sub)
	c.startLocked()
	for _, p := range removed {
		c.detachLocked(p)
	}
	c.mu.Unlock()
	for _, p := range removed {
		c.closePartition(p)
	}
}

// PauseFetchTopics stops fetching topics and returns all paused topics, sorted.
// Buffered records are kept and returned after ResumeFetchTopics. They are dropped
// and fetched again only if a poll waits for other partitions that need the room.
// Without arguments it only returns the list.
func (c *Consumer) PauseFetchTopics(topics ...string) []string {
	c.pauses.SetTopics(topics, true)
	c.wakeFetchers() // a fetcher that waits for room may now evict
	return c.pauses.Topics()
}

// PauseFetchPartitions stops fetching partitions and returns all that are paused
// by themselves. As in kgo a topic that is paused as a whole is in that map too,
// with no partitions unless some of it are paused by themselves as well. Buffered
// records are treated as by [Consumer.PauseFetchTopics].
func (c *Consumer) PauseFetchPartitions(partitions map[string][]int32) map[string][]int32 {
	c.pauses.SetPartitions(partitions, true)
	c.wakeFetchers() // a fetcher that waits for room may now evict
	return c.pauses.Partitions()
}

// ResumeFetchTopics ends the pause of topics; partitions paused by themselves
// stay paused. Fetching goes on at the position, or where SetOffsets put it.
func (c *Consumer) ResumeFetchTopics(topics ...string) {
	c.pauses.SetTopics(topics, false)
	for _, topic := range topics {
		c.resume(c.partitionsOf(topic))
	}
}

// ResumeFetchPartitions ends the pause of partitions; a pause of their topic
// goes on.
func (c *Consumer) ResumeFetchPartitions(partitions map[string][]int32) {
	c.pauses.SetPartitions(partitions, false)
	c.resume(c.partitionsByID(partitions))
}

// resume offers the buffered records of partitions to polls and restarts fetching.
func (c *Consumer) resume(partitions []*partition) {
	for _, p := range partitions {
		c.notifyPolls(p, p.pollable(), false)
		c.fetchNow(p)
	}
}

// subscribed returns the topics to ask metadata for, or that all are wanted.
// Topics of which a partition is read are among them however it was begun.
func (c *Consumer) subscribed() (named []string, all bool) {
	if c.cfg.regex && c.cfg.group == "" {
		return nil, len(c.cfg.include) > 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	named = slices.AppendSeq(slices.Collect(c.sub.Topics()), maps.Keys(c.parts))
	slices.Sort(named)
	return slices.Compact(named), false
}

// injectIfSubscribed hands out what a Metadata answer said, unless its topic is not
// asked for any more.
func (c *Consumer) injectIfSubscribed(k partitionKey, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cfg.regex || c.parts[k.topic] != nil || c.cfg.group == "" && c.sub.Version(k.topic) > 0 {
		c.injectError(k.topic, k.partition, err)
	}
}

// subscriptionVersion is the number of the change that named the topic last.
func (c *Consumer) subscriptionVersion(topic string) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sub.Version(topic)
}

// startSubscribed begins to read what is subscribed of a topic and exists. It
// returns what is subscribed, does not exist and never did.
func (c *Consumer) startSubscribed(topic string, existing map[int32]*kmsg.MetadataResponseTopicPartition) (absent []int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, start := range c.sub.StartOffsets(topic, slices.Collect(maps.Keys(existing))) {
		switch {
		case c.parts[topic][id] != nil:
		case existing[id] == nil:
			absent = append(absent, id)
		default:
			c.ensurePartitionLocked(topic, id, start)
		}
	}
	return absent
}

// subscribedByName reports whether the application names all of the topics.
// Only those may be auto-created, not matched or purged ones.
func (c *Consumer) subscribedByName(topics []string) bool {
	return !slices.ContainsFunc(topics, func(topic string) bool { return c.subscriptionVersion(topic) == 0 })
}

// partition returns the state of a partition, nil if it is not being read.
func (c *Consumer) partition(topic string, id int32) *partition {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.parts[topic][id]
}

func (c *Consumer) allPartitions() []*partition {
	c.mu.Lock()
	defer c.mu.Unlock()
	var all []*partition
	for _, ps := range c.parts {
		for _, p := range ps {
			all = append(all, p)
		}
	}
	return all
}

// ensurePartition returns the state of a partition and makes it first if need be.
func (c *Consumer) ensurePartition(topic string, id int32, start kgoopt.Offset) *partition {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ensurePartitionLocked(topic, id, start)
}

func (c *Consumer) ensurePartitionLocked(topic string, id int32, start kgoopt.Offset) *partition {
	p := c.parts[topic][id]
	if p == nil {
		deps := partitionDeps{cfg: &c.cfg, limits: &c.limits, budget: c.budget, pauses: &c.pauses, origins: &c.origins, report: c.report}
		p = newPartition(deps, topic, id, start)
		if c.parts[topic] == nil {
			c.parts[topic] = make(map[int32]*partition)
		}
		c.parts[topic][id] = p
	}
	return p
}

// assignedTopics returns the topics that are being read.
func (c *Consumer) assignedTopics() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.parts))
}

// partitionsOf returns the partitions of a topic that are being read.
func (c *Consumer) partitionsOf(topic string) []*partition {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.parts[topic]))
}

// partitionsByID returns those of the named partitions that are being read.
func (c *Consumer) partitionsByID(ids map[string][]int32) (ps []*partition) {
	for topic, ids := range ids {
		for _, id := range ids {
			if p := c.partition(topic, id); p != nil {
				ps = append(ps, p)
			}
		}
	}
	return ps
}

// detachLocked ends that a partition is found among those being read. The
// caller, who holds c.mu, finishes it without that lock.
func (c *Consumer) detachLocked(p *partition) {
	if c.parts[p.topic][p.id] != p {
		return
	}
	delete(c.parts[p.topic], p.id)
	if len(c.parts[p.topic]) == 0 {
		delete(c.parts, p.topic)
	}
}

// closePartition ends the life of a detached partition. Answers on their way to it are
// not applied, and no poll that begins later returns a record of it. Begun
// again the same topic partition is another object.
func (c *Consumer) closePartition(p *partition) {
	p.mu.Lock()
	p.clearBufferLocked()
	p.stopLocked()
	p.closed = true
	p.mu.Unlock()
	c.removeFromFetchers(p)
	c.pollQueue.remove(p)
}

// release ends the reading of a partition; see finish.
func (c *Consumer) release(p *partition) {
	c.mu.Lock()
	c.detachLocked(p)
	c.mu.Unlock()
	c.closePartition(p)
}

// releaseTopic ends the reading of a topic.
func (c *Consumer) releaseTopic(topic string) {
	for _, p := range c.partitionsOf(topic) {
		c.release(p)
	}
}
