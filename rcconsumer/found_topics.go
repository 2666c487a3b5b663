package rcconsumer

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// A pattern finds a new topic up to kgo.MetadataMaxAge late, so a start at the end would skip its first records. But
// the topic may also be an old one that an ACL reveals, with years of records. It therefore starts by time, shortly
// before it was found. The topics that match at first keep the start option.

// foundFor is how long a found topic starts by time. That covers a slow rebalance. Without an end, a group that never
// commits would go back to the same time at each rebalance.
const foundFor = 5 * time.Minute

// sighting is what the consumer knows of the age of a pattern's topic.
type sighting struct {
	keepsStart bool      // it has matched at first, or the application has purged it
	foundAt    time.Time // zero until it is found
	releasedAt time.Time // when the consumer last took it for deleted; it may have read all earlier records
}

// startsFoundTopicsByTime reports whether the rule of this file applies. Any other start reaches back by itself.
func (c *config) startsFoundTopicsByTime() bool {
	return c.regex && c.start.IsMoving() && c.start.At == kgoopt.AtEnd && c.start.Relative == 0
}

// observeFirstMatches takes a Metadata response with all topics. Only the first one counts.
func (c *Consumer) observeFirstMatches(resp *kmsg.MetadataResponse) {
	if !c.cfg.startsFoundTopicsByTime() || c.listedMatches.Load() {
		return
	}
	for _, t := range resp.Topics {
		if t.Topic != nil && c.cfg.matches(*t.Topic) {
			c.keepStartOption(*t.Topic)
		}
	}
	c.listedMatches.Store(true)
}

func (c *Consumer) keepStartOption(topic string) {
	c.groupTopics.update(topic, func(t *groupTopic) { t.sighting.keepsStart = true })
}

// sight records that a topic matches, once the first matches are known.
func (c *Consumer) sight(topic string) (s sighting) {
	c.groupTopics.update(topic, func(t *groupTopic) {
		if t.sighting.foundAt.IsZero() {
			t.sighting.foundAt = time.Now()
		}
		s = t.sighting
	})
	return s
}

// startByTime returns false if the start option applies to the topic.
func (c *Consumer) startByTime(topic string) (start kgo.Offset, applies bool) {
	if !c.listedMatches.Load() {
		return kgo.Offset{}, false
	}
	s := c.sight(topic)
	if s.keepsStart || time.Since(s.foundAt) > foundFor {
		return kgo.Offset{}, false
	}
	// The second period allows for a stale broker, and for a producer's clock that is behind.
	since := later(s.foundAt.Add(-2*c.cfg.metadataMaxAge), later(c.monitor.Start, s.releasedAt))
	return kgo.NewOffset().AfterMilli(since.UnixMilli()), true
}

// watchMatches runs in a group, where only kgo requests the metadata of all topics.
func (c *Consumer) watchMatches(ctx context.Context) {
	for attempt := 1; ctx.Err() == nil; attempt++ {
		// Health and the polls report a failure, because the other Metadata requests fail too.
		if resp, err := c.meta.requestOnce(ctx, nil, true); err == nil {
			c.observeFirstMatches(resp)
			break
		}
		contexts.Sleep(ctx, backoff.Exponential(attempt, minMetadataRetry, maxMetadataRetry))
	}

	// An assignment can come too late to tell when the topic was found: a rebalance may exceed kgo.MetadataMaxAge.
	for ctx.Err() == nil {
		for _, topic := range c.cl.GetConsumeTopics() {
			c.sight(topic)
		}
		contexts.Sleep(ctx, c.cfg.metadataMaxAge/2)
	}
}
