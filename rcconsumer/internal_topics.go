package rcconsumer

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Under KIP-848 the broker resolves a pattern, and also assigns the internal topics that match. A service that may read
// __transaction_state would get it for the pattern "transaction", and a transform would then feed itself. So the member
// owns such partitions only for kgo: the application never sees them, and the consumer does not fetch them.
//
// kgo.ConsumeExcludeTopics would not do. It delays new topics, and a static member keeps its predecessor's pattern.

// hides reports whether a topic is one of Kafka's own, which no pattern selects.
func (c *config) hides(topic string) bool { return c.regex && slices.Contains(internalTopics, topic) }

var internalTopics = []string{"__consumer_offsets", "__transaction_state", "__share_group_state", "__mirror_state"}

// withoutHidden returns a copy, because the map belongs to kgo.
func withoutHidden[V []int32 | map[int32]kgo.Offset](cfg *config, topics map[string]V) map[string]V {
	topics = maps.Clone(topics)
	maps.DeleteFunc(topics, func(topic string, _ V) bool { return cfg.hides(topic) })
	return topics
}
