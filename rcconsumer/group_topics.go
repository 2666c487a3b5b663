package rcconsumer

import (
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// renewals are topics of a group that were deleted and created again. kgo keeps
// such a topic under its old ID until somebody purges it.
type renewals struct {
	mu      sync.Mutex
	ids     map[string][16]byte // the latest accepted ID of each topic
	renewed map[string]bool     // purged from kgo by renew, and not read again yet
	purged  map[string]bool     // by the caller, and not added again since

	expected map[string]time.Time // matched topics that may come back, and until when
	searched time.Time            // the latest search for them
}

// setTopicID records the ID under which a topic is read, or is about to be read
// after a renewal.
func (r *renewals) setTopicID(topic string, id [16]byte, renewing bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ids == nil {
		r.ids, r.renewed = make(map[string][16]byte), make(map[string]bool)
	}
	r.ids[topic], r.renewed[topic] = id, renewing
}

func (r *renewals) topicID(topic string) [16]byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ids[topic]
}

// renewing reports whether kgo may lack the topic although it is still subscribed.
func (r *renewals) renewing(topic string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.renewed[topic] && !r.purged[topic]
}

// want and unwant note what the caller adds and purges.
func (r *renewals) want(topics []string) { r.note(topics, false) }

func (r *renewals) unwant(topics []string) { r.note(topics, true) }

func (r *renewals) note(topics []string, purged bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.purged == nil {
		r.purged = make(map[string]bool)
	}
	for _, t := range topics {
		r.purged[t] = purged
	}
}

func (r *renewals) wanted(topic string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.purged[topic]
}

// renew takes a topic up anew that has another ID than before. Nothing that was
// read of the old one is handed out or committed any more; the group says where
// to begin, as for a topic that has just been added.
func (g *group) renew(topic string, id [16]byte) {
	g.setTopicID(topic, id, true)
	c := g.c
	c.report.log(kgo.LogLevelWarn, "a topic was deleted and created again, and is taken up anew", "topic", topic)
	c.releaseTopic(topic)
	c.last.Go(func() {
		c.cl.PurgeTopicsFromConsuming(topic)
		if g.wanted(topic) && !g.guard.gaveUp(topic) {
			c.cl.AddConsumeTopics(topic)
			g.expect(topic)
		}
	})
}

const (
	rediscoverFor   = time.Minute
	rediscoverEvery = 2 * time.Second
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
	g.expected[topic] = time.Now().Add(rediscoverFor)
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
		case now.Sub(g.searched) >= rediscoverEvery && !slices.Contains(subscribed, topic):
			g.searched = now
			g.c.cl.ForceMetadataRefresh()
		}
	}
	return len(g.expected) > 0
}

// add subscribes the group to more topics.
func (g *group) add(topics []string) {
	g.want(topics)
	g.c.cl.AddConsumeTopics(topics...)
	if !g.c.cfg.regex {
		g.c.change(func(s *subscription) []*partition { s.name(topics...); return nil })
		g.c.meta.refresh()
	}
}

// purge ends that anything of the topics is handed out. What was handed out can
// be committed until the rebalance that follows.
func (g *group) purge(topics []string) {
	g.unwant(topics)
	for _, topic := range topics {
		for _, p := range g.c.partitionsOf(topic) {
			p.leave(false)
		}
	}
	g.c.change(func(s *subscription) []*partition {
		for _, topic := range topics {
			s.purge(topic)
		}
		return nil
	})
	g.c.dropErrorsOf(topics)
}
