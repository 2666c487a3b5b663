package rcconsumer

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/subscription"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// groupTopics tracks the purged and recreated topics of a group member. kgo
// keeps a recreated topic under its old ID until the topic is purged.
type groupTopics struct {
	mu         sync.Mutex
	topics     map[string]groupTopic
	expected   map[string]time.Time // regex matches that may reappear, with the search deadline
	lastSearch time.Time            // the latest metadata refresh for expected topics
}

type groupTopic struct {
	id             topicid.ID // the latest accepted ID
	settledAt      time.Time  // until then, another ID corrects stale metadata; see partition.StaleFirstIDWindow
	recreated      bool       // the member knew another ID, so the start option no longer applies
	size           int32      // partitions of the recreated topic when it was first seen; 0 if unknown
	firstCount     *int32     // see late_partitions.go; nil if unknown
	sighting       sighting   // see found_topics.go
	startsReleased bool       // see manual_starts.go
	resubscribed   bool       // purged from kgo by resubscribe, so kgo may lack it
	rejected       bool       // OffsetFetch has rejected kgo's ID, and resubscribe has not run since
	purged         bool       // purged by the application and not added again
	account        topicAccount
	deletedID      topicid.ID // the ID at releaseDeleted
}

func (gt *groupTopics) get(topic string) groupTopic {
	gt.mu.Lock()
	defer gt.mu.Unlock()
	return gt.topics[topic]
}

func (gt *groupTopics) update(topic string, change func(*groupTopic)) {
	gt.mu.Lock()
	defer gt.mu.Unlock()
	if gt.topics == nil {
		gt.topics = make(map[string]groupTopic)
	}
	t := gt.topics[topic]
	change(&t)
	gt.topics[topic] = t
}

func (gt *groupTopics) topicID(topic string) topicid.ID { return gt.get(topic).id }

// observeTopicID records the ID of a subscribed topic, and reports whether it has changed.
func (g *group) observeTopicID(topic string, id topicid.ID) (changed bool) {
	changed, recreated := g.observe(topic, id)
	if recreated {
		g.reportRecreation(topic)
	}
	return changed
}

// observe implements observeTopicID. recreated is false if the change may only correct stale metadata.
func (gt *groupTopics) observe(topic string, id topicid.ID) (changed, recreated bool) {
	if id == topicid.None {
		return false, false
	}
	gt.update(topic, func(t *groupTopic) {
		if t.id == topicid.None {
			// The first ID may come from a stale broker. If its correction counted as a recreation, a new member would
			// report a loss, and start by the reset policy instead of the start option.
			t.settledAt = time.Now().Add(partition.StaleFirstIDWindow)
		}
		changed = topicid.Differ(t.id, id)
		if changed {
			t.size = 0
		}
		t.id = id
		recreated = changed && !time.Now().Before(t.settledAt)
		t.recreated = t.recreated || recreated
		if recreated { // all its partitions are younger than the group
			t.lowerFirstCount(0)
		}
	})
	return changed, recreated
}

// recordSize records the partition count of a recreated topic.
func (gt *groupTopics) recordSize(topic string, id topicid.ID, size int32) {
	gt.update(topic, func(t *groupTopic) {
		// Only the first count is kept. A partition that is added later has no predecessor, so the reset policy does not
		// apply to it.
		if t.recreated && t.id == id && t.size == 0 {
			t.size = size
		}
	})
}

// wasRecreated reports whether a partition was recreated with its topic, and not added
// later.
func (t *groupTopic) wasRecreated(partition int32) bool {
	return t.recreated && (t.size == 0 || partition < t.size)
}

// recordFetched records that a leader has accepted an ID of the topic.
func (gt *groupTopics) recordFetched(topic string) {
	gt.update(topic, func(t *groupTopic) { t.settledAt = time.Time{} })
}

// markAdded and markPurged record the application's subscription changes. A topic that
// is added again starts at the start option.
func (gt *groupTopics) markAdded(topics []string) {
	for _, topic := range topics {
		gt.update(topic, func(t *groupTopic) {
			// Adding a topic that is still subscribed must not forget its ID, or a recreation would go unnoticed.
			if t.purged {
				*t = groupTopic{sighting: t.sighting}
			}
		})
	}
}

func (gt *groupTopics) markPurged(topics []string) {
	for _, topic := range topics {
		gt.update(topic, func(t *groupTopic) { t.purged = true })
	}
}

// markRejected leaves it to the next Metadata response to resubscribe. That costs a
// rebalance, which is of no use while a topic does not exist.
func (gt *groupTopics) markRejected(topics []string) {
	for _, topic := range topics {
		gt.update(topic, func(t *groupTopic) { t.rejected = true })
	}
}

func (gt *groupTopics) isWanted(topic string) bool { return !gt.get(topic).purged }

func (gt *groupTopics) names() []string {
	gt.mu.Lock()
	defer gt.mu.Unlock()
	return slices.Collect(maps.Keys(gt.topics))
}

func (gt *groupTopics) forget(topics map[string]bool) {
	gt.mu.Lock()
	defer gt.mu.Unlock()
	maps.DeleteFunc(gt.topics, func(topic string, _ groupTopic) bool { return topics[topic] })
}

// isSubscribed reports whether the application subscribes to a topic, even if kgo lacks
// it at the moment.
func (g *group) isSubscribed(topic string) bool {
	t := g.get(topic)
	returning := t.resubscribed && !t.purged
	return returning || g.pollTimer.dropped(topic) || slices.Contains(g.c.cl.GetConsumeTopics(), topic)
}

// restore adds topics that the consumer has purged from kgo again, unless the
// application has purged them too. The lock orders it before such a purge.
func (g *group) restore(topics ...string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.c.cl.AddConsumeTopics(slices.DeleteFunc(topics, func(topic string) bool { return g.topics[topic].purged })...)
}

// resubscribe purges a topic whose ID has changed and adds it again. Records of the old
// topic are no longer returned or committed.
func (g *group) resubscribe(topic string) {
	g.update(topic, func(t *groupTopic) {
		t.resubscribed = true
		t.rejected = false
	})
	c := g.c
	c.report.log(kgo.LogLevelWarn, "topic was recreated; resubscribing", "topic", topic)
	c.releaseTopic(topic)

	// kgo applies a purge only between its Metadata requests, and the caller must not wait for that.
	c.clientWG.Go(func() {
		c.cl.PurgeTopicsFromConsuming(topic)
		g.pollTimer.subscribe(topic)
		g.expect(topic)
	})
}

const (
	rediscoverTimeout  = time.Minute
	rediscoverInterval = 2 * time.Second
)

// expect starts the search for a matched topic that was deleted or purged. kgo
// alone would find it again only after MetadataMaxAge.
func (g *group) expect(topic string) {
	if !g.c.cfg.regex {
		// kgo keeps requesting a topic that is subscribed by name.
		return
	}
	g.mu.Lock()
	if g.expected == nil {
		g.expected = make(map[string]time.Time)
	}
	g.expected[topic] = time.Now().Add(rediscoverTimeout)
	g.mu.Unlock()
	g.c.cl.ForceMetadataRefresh()
	g.c.meta.refresh()
}

// rediscover refreshes kgo's metadata if an expected topic is missing from its
// subscription. It reports whether any topic is still expected.
func (g *group) rediscover(now time.Time) bool {
	subscribed := g.c.cl.GetConsumeTopics()
	g.mu.Lock()
	defer g.mu.Unlock()
	for topic, until := range g.expected {
		switch {
		case now.After(until):
			// The topic may be gone for good, and each search requests the metadata of all topics.
			delete(g.expected, topic)
		case now.Sub(g.lastSearch) >= rediscoverInterval && !slices.Contains(subscribed, topic):
			g.lastSearch = now
			g.c.cl.ForceMetadataRefresh()
		}
	}
	return len(g.expected) > 0
}

// add subscribes the group to more topics.
func (g *group) add(topics []string) {
	g.markAdded(topics)
	g.pollTimer.subscribe(topics...)
	if !g.c.cfg.regex {
		g.c.updateSubscription(func(s *subscription.State) []*partition.State { s.Track(topics...); return nil })
		g.c.meta.refresh()
	}
}

// purge stops returning records of the topics. Records already returned can be
// committed until the next rebalance.
func (g *group) purge(topics []string) {
	g.markPurged(topics)
	g.pollTimer.unsubscribe(topics)
	for _, topic := range topics {
		for _, p := range g.c.partitionsOf(topic) {
			p.Revoke(false)
		}
	}
	g.c.updateSubscription(func(s *subscription.State) []*partition.State {
		for _, topic := range topics {
			s.Purge(topic)
		}
		return nil
	})
	g.c.dropTopicErrors(topics)
}
