// Package subscription tracks the topics and partitions that the application has
// subscribed to or paused.
package subscription

import (
	"iter"
	"maps"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// State is the set of subscribed topics and partitions. It is not safe for
// concurrent use. The consumer guards it with the same lock as its partitions,
// so that a late Metadata response cannot start an unsubscribed partition.
type State struct {
	regex       bool
	hasPatterns bool
	start       kgoopt.Offset

	// byGroup is set if a consumer group assigns the partitions.
	byGroup bool

	// versions holds the topics to name in Metadata requests; see Version. A topic
	// remains after its last partition is removed.
	versions    map[string]uint64
	lastVersion uint64

	// partitions holds the start offsets of explicitly subscribed partitions, or
	// an empty map for a whole topic. As in kgo, the two forms are mutually
	// exclusive.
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
			s.Track(cfg.Topics...) // lets Health report topic errors that kgo does not expose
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

// Empty reports whether there is nothing to consume. It is always false for a
// group, which may assign partitions at any time.
func (s *State) Empty() bool {
	if s.byGroup || s.regex {
		return !s.byGroup && !s.hasPatterns
	}
	return len(s.versions) == 0
}

// Track adds topics to Metadata requests without subscribing to their partitions.
func (s *State) Track(topics ...string) {
	for _, topic := range topics {
		s.lastVersion++
		s.versions[topic] = s.lastVersion
	}
}

// AddTopic subscribes to all partitions of a topic, unless it has explicit
// partitions.
func (s *State) AddTopic(topic string) {
	s.Track(topic)
	if s.partitions[topic] == nil {
		s.partitions[topic] = make(map[int32]kgoopt.Offset)
	}
}

// AddPartition subscribes to a partition. It replaces a subscription to the
// whole topic.
func (s *State) AddPartition(topic string, id int32, start kgoopt.Offset) {
	s.AddTopic(topic)
	start.Assigned = true
	s.partitions[topic][id] = start
}

// RemovePartition unsubscribes from a partition. It also ends a subscription to
// the whole topic.
func (s *State) RemovePartition(topic string, id int32) {
	delete(s.partitions[topic], id)
	if len(s.partitions[topic]) == 0 {
		delete(s.partitions, topic)
	}
}

// Purge unsubscribes from a topic and stops tracking it.
func (s *State) Purge(topic string) {
	delete(s.versions, topic)
	delete(s.partitions, topic)
}

// StartOffsets returns the start offsets of a topic's subscribed partitions.
// existing lists the partitions in the topic's metadata. With a regex, the
// caller must have matched the topic.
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

// HasMovingStart reports whether a subscribed partition from index first on has a start that counts from the end or from
// the clock. With a regex, the caller must have matched the topic.
func (s *State) HasMovingStart(topic string, first int32) bool {
	ps, subscribed := s.partitions[topic]
	for id, start := range ps {
		if id >= first && start.IsMoving() {
			return true
		}
	}
	whole := s.regex || (subscribed && len(ps) == 0) || (s.byGroup && s.Version(topic) > 0)
	// A group's next member may have a later time. But a topic that does not exist yet may come with years of records.
	return whole && (s.start.IsMoving() || (s.start.ByTime && s.byGroup && first > 0))
}

// Topics returns the topics that are tracked by name.
func (s *State) Topics() iter.Seq[string] { return maps.Keys(s.versions) }

// Version returns a number that grows each time the topic is subscribed by name,
// or 0 if the topic is not tracked.
func (s *State) Version(topic string) uint64 { return s.versions[topic] }
