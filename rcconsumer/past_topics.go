package rcconsumer

import (
	"maps"
	"slices"
	"time"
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
