package rcconsumer

import (
	"iter"
	"maps"

	"github.com/twmb/franz-go/pkg/kgo"
)

// subscription is what is to be read: topics by name or by pattern, and single
// partitions. It begins as the options have it and changes while the consumer
// runs. Consumer.mu guards it together with Consumer.parts, so that what is no
// longer subscribed cannot be begun by a Metadata answer that was on its way.
type subscription struct {
	regex       bool
	hasPatterns bool
	start       offsetSpec

	// byGroup: a group says which partitions are read; none is begun from here,
	// and an error of a topic that no partition is read of is kgo's to hand out.
	byGroup bool

	// named are the topics that metadata is asked for by name, each with the
	// number of the change that named it last. A topic stays named when its
	// last partition is removed.
	named   map[string]uint64
	changes uint64

	// pinned has the topics that are read: where each partition begins, or
	// nothing at all for a topic that is read whole. As in kgo a topic with
	// pinned partitions is not read whole besides.
	pinned map[string]map[int32]offsetSpec
}

// subscriptionConfig holds the options that define the initial subscription.
type subscriptionConfig struct {
	Topics     []string // names, or patterns if Regex is set
	Regex      bool
	Partitions map[string]map[int32]kgo.Offset
	Start      offsetSpec // start offset for the partitions of Topics
	Group      bool       // a consumer group assigns the partitions
}

// newSubscription returns the initial subscription.
func newSubscription(cfg subscriptionConfig) subscription {
	s := subscription{
		regex: cfg.Regex, hasPatterns: cfg.Regex && len(cfg.Topics) > 0, start: cfg.Start, byGroup: cfg.Group,
		named: make(map[string]uint64), pinned: make(map[string]map[int32]offsetSpec),
	}
	if cfg.Group {
		if !cfg.Regex {
			s.name(cfg.Topics...) // for Health: kgo says little of them
		}
		return s
	}
	if cfg.Regex {
		return s
	}
	for topic, ps := range cfg.Partitions {
		s.name(topic)
		for id, o := range ps {
			s.pin(topic, id, specOf(o))
		}
	}
	for _, topic := range cfg.Topics {
		s.whole(topic)
	}
	return s
}

// empty reports whether nothing is to be read. A group may assign something at
// any time.
func (s *subscription) empty() bool {
	if s.byGroup || s.regex {
		return !s.byGroup && !s.hasPatterns
	}
	return len(s.named) == 0
}

// name makes metadata be asked for topics.
func (s *subscription) name(topics ...string) {
	for _, topic := range topics {
		s.changes++
		s.named[topic] = s.changes
	}
}

// whole subscribes to all partitions of a topic, unless some are pinned.
func (s *subscription) whole(topic string) {
	s.name(topic)
	if s.pinned[topic] == nil {
		s.pinned[topic] = make(map[int32]offsetSpec)
	}
}

// pin subscribes to a partition. Of a topic read whole no more partitions are
// begun from then on.
func (s *subscription) pin(topic string, id int32, start offsetSpec) {
	s.whole(topic)
	s.pinned[topic][id] = start
}

// unpin ends the subscription of a partition, and of the rest of a topic that
// is read whole.
func (s *subscription) unpin(topic string, id int32) {
	delete(s.pinned[topic], id)
	if len(s.pinned[topic]) == 0 {
		delete(s.pinned, topic)
	}
}

// purge forgets a topic.
func (s *subscription) purge(topic string) {
	delete(s.named, topic)
	delete(s.pinned, topic)
}

// starts returns the partitions of a topic that are to be read, and where they
// begin, given those that exist.
func (s *subscription) starts(topic string, existing []int32) map[int32]offsetSpec {
	ps, subscribed := s.pinned[topic]
	switch {
	case s.byGroup, !subscribed && !s.regex:
		return nil
	case len(ps) > 0:
		return ps
	}
	starts := make(map[int32]offsetSpec, len(existing))
	for _, id := range existing {
		starts[id] = s.start
	}
	return starts
}

// Topics returns the topics that are tracked by name.
func (s *subscription) Topics() iter.Seq[string] { return maps.Keys(s.named) }

// Version returns a number that grows each time the topic is subscribed by name,
// or 0 if the topic is not tracked.
func (s *subscription) Version(topic string) uint64 { return s.named[topic] }
