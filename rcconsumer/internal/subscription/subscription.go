// Package subscription tracks the topics and partitions that the application has
// subscribed to or paused.
package subscription

import (
	"iter"
	"maps"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// State is what is to be read: topics by name or by pattern, and single
// partitions. It begins as the options have it and changes while the consumer
// runs. Consumer.mu guards it together with Consumer.parts, so that what is no
// longer subscribed cannot be begun by a Metadata answer that was on its way.
type State struct {
	regex       bool
	hasPatterns bool
	start       kgoopt.Offset

	// byGroup: a group says which partitions are read; none is begun from here,
	// and an error of a topic that no partition is read of is kgo's to hand out.
	byGroup bool

	// versions are the topics that metadata is asked for by name, each with the
	// number of the change that named it last. A topic stays named when its
	// last partition is removed.
	versions    map[string]uint64
	lastVersion uint64

	// partitions has the topics that are read: where each partition begins, or
	// nothing at all for a topic that is read whole. As in kgo a topic with
	// pinned partitions is not read whole besides.
	partitions map[string]map[int32]kgoopt.Offset
}

// Config holds the options that define the initial subscription.
type Config struct {
	Topics     []string // names, or patterns if Regex is set
	Regex      bool
	Partitions map[string]map[int32]kgo.Offset
	Start      kgoopt.Offset // start offset for the partitions of Topics
	Group      bool          // a consumer group assigns the partitions
}

// New returns the initial subscription.
func New(cfg Config) State {
	s := State{
		regex: cfg.Regex, hasPatterns: cfg.Regex && len(cfg.Topics) > 0, start: cfg.Start, byGroup: cfg.Group,
		versions: make(map[string]uint64), partitions: make(map[string]map[int32]kgoopt.Offset),
	}
	if cfg.Group {
		if !cfg.Regex {
			s.Track(cfg.Topics...) // for Health: kgo says little of them
		}
		return s
	}
	if cfg.Regex {
		return s
	}
	for topic, ps := range cfg.Partitions {
		s.Track(topic)
		for id, o := range ps {
			s.AddPartition(topic, id, kgoopt.ParseOffset(o))
		}
	}
	for _, topic := range cfg.Topics {
		s.AddTopic(topic)
	}
	return s
}

// Empty reports whether nothing is to be read. A group may assign something at
// any time.
func (s *State) Empty() bool {
	if s.byGroup || s.regex {
		return !s.byGroup && !s.hasPatterns
	}
	return len(s.versions) == 0
}

// Track makes metadata be asked for topics.
func (s *State) Track(topics ...string) {
	for _, topic := range topics {
		s.lastVersion++
		s.versions[topic] = s.lastVersion
	}
}

// AddTopic subscribes to all partitions of a topic, unless some are pinned.
func (s *State) AddTopic(topic string) {
	s.Track(topic)
	if s.partitions[topic] == nil {
		s.partitions[topic] = make(map[int32]kgoopt.Offset)
	}
}

// AddPartition subscribes to a partition. Of a topic read whole no more partitions are
// begun from then on.
func (s *State) AddPartition(topic string, id int32, start kgoopt.Offset) {
	s.AddTopic(topic)
	s.partitions[topic][id] = start
}

// RemovePartition ends the subscription of a partition, and of the rest of a topic that
// is read whole.
func (s *State) RemovePartition(topic string, id int32) {
	delete(s.partitions[topic], id)
	if len(s.partitions[topic]) == 0 {
		delete(s.partitions, topic)
	}
}

// Purge forgets a topic.
func (s *State) Purge(topic string) {
	delete(s.versions, topic)
	delete(s.partitions, topic)
}

// StartOffsets returns the partitions of a topic that are to be read, and where they
// begin, given those that exist.
func (s *State) StartOffsets(topic string, existing []int32) map[int32]kgoopt.Offset {
	ps, subscribed := s.partitions[topic]
	switch {
	case s.byGroup, !subscribed && !s.regex:
		return nil
	case len(ps) > 0:
		return ps
	}
	starts := make(map[int32]kgoopt.Offset, len(existing))
	for _, id := range existing {
		starts[id] = s.start
	}
	return starts
}

// Topics returns the topics that are tracked by name.
func (s *State) Topics() iter.Seq[string] { return maps.Keys(s.versions) }

// Version returns a number that grows each time the topic is subscribed by name,
// or 0 if the topic is not tracked.
func (s *State) Version(topic string) uint64 { return s.versions[topic] }
