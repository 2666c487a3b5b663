package rcconsumer

import (
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/subscription"
)

// groupTopics tracks the purged and recreated topics of a group member. kgo
// keeps a recreated topic under its old ID until the topic is purged.
type groupTopics struct {
	mu            sync.Mutex
	ids           map[string][16]byte // the latest accepted ID of each topic
	resubscribing map[string]bool     // purged from kgo by resubscribe and not reassigned yet
	purged        map[string]bool     // purged by the application and not added again

	expected   map[string]time.Time // regex matches that may reappear, with the search deadline
	lastSearch time.Time            // the latest metadata refresh for expected topics
}

// setTopicID records the ID under which a topic is consumed, or will be after
// resubscribe.
func (gt *groupTopics) setTopicID(topic string, id [16]byte, resubscribing bool) {
	gt.mu.Lock()
	defer gt.mu.Unlock()
	if gt.ids == nil {
		gt.ids, gt.resubscribing = make(map[string][16]byte), make(map[string]bool)
	}
	gt.ids[topic], gt.resubscribing[topic] = id, resubscribing
}

func (gt *groupTopics) topicID(topic string) [16]byte {
	gt.mu.Lock()
	defer gt.mu.Unlock()
	return gt.ids[topic]
}

// isResubscribing reports whether kgo may lack the topic although it is still subscribed.
func (gt *groupTopics) isResubscribing(topic string) bool {
	gt.mu.Lock()
	defer gt.mu.Unlock()
	return gt.resubscribing[topic] && !gt.purged[topic]
}

// markAdded and markPurged record the application's subscription changes.
func (gt *groupTopics) markAdded(topics []string) { gt.setPurged(topics, false) }

func (gt *groupTopics) markPurged(topics []string) { gt.setPurged(topics, true) }

func (gt *groupTopics) setPurged(topics []string, purged bool) {
	gt.mu.Lock()
	defer gt.mu.Unlock()
	if gt.purged == nil {
		gt.purged = make(map[string]bool)
	}
	for _, t := range topics {
		gt.purged[t] = purged
	}
}

func (gt *groupTopics) isWanted(topic string) bool {
	gt.mu.Lock()
	defer gt.mu.Unlock()
	return !gt.purged[topic]
}

// resubscribe purges a recreated topic and adds it again. Records of the old
// topic are no longer returned or committed. The group supplies the start
// offsets, as for any new topic.
func (g *group) resubscribe(topic string, id [16]byte) {
	g.setTopicID(topic, id, true)
	c := g.c
	c.report.log(kgo.LogLevelWarn, "topic was recreated; resubscribing", "topic", topic)
	c.releaseTopic(topic)
	c.clientWG.Go(func() {
		c.cl.PurgeTopicsFromConsuming(topic)
		if g.isWanted(topic) && !g.pollTimer.dropped(topic) {
			c.cl.AddConsumeTopics(topic)
			g.expect(topic)
		}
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
	g.c.cl.AddConsumeTopics(topics...)
	if !g.c.cfg.regex {
		g.c.updateSubscription(func(s *subscription.State) []*partition { s.Track(topics...); return nil })
		g.c.meta.refresh()
	}
}

// purge stops returning records of the topics. Records already returned can be
// committed until the next rebalance.
func (g *group) purge(topics []string) {
	g.markPurged(topics)
	for _, topic := range topics {
		for _, p := range g.c.partitionsOf(topic) {
			p.revoke(false)
		}
	}
	g.c.updateSubscription(func(s *subscription.State) []*partition {
		for _, topic := range topics {
			s.Purge(topic)
		}
		return nil
	})
	g.c.dropTopicErrors(topics)
}
