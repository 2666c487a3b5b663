// Package fetchplan holds the partitions of one Fetch. It builds and sends their request, and matches
// the response to them. Fetchers and read-ahead share it.
package fetchplan

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/partition"

	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// Plan describes the next Fetch request.
type Plan struct {
	fetchsched.Plan
	Targets  []partition.Target // the partitions that Plan has selected
	omitRack bool               // keeps the leader from redirecting to a follower
	ByName   bool               // a topic ID is unknown
	Confirms bool               // a target confirms a gap
}

// Add adds a partition that Plan has selected.
func (pl *Plan) Add(t partition.Target) {
	if pl.Probe() {
		*pl = Plan{Plan: pl.Plan}
	}
	pl.omitRack = pl.omitRack || t.OmitRack
	pl.ByName = pl.ByName || t.TopicID == topicid.None
	pl.Confirms = pl.Confirms || t.Confirms
	pl.Targets = append(pl.Targets, t)
}

// PreferLag reorders the plan by kgo.ConsumePreferringLagFn. Topics and partitions
// that fn does not return follow the others, in their previous order.
func (pl *Plan) PreferLag(fn kgo.PreferLagFn) {
	if fn == nil {
		return
	}
	var topics []string
	partitions := make(map[string][]int32)
	lag := make(map[string]map[int32]int64)
	for _, target := range pl.Targets {
		k := target.Partition.Key()
		if lag[k.Topic] == nil {
			lag[k.Topic] = make(map[int32]int64)
			topics = append(topics, k.Topic)
		}
		lag[k.Topic][k.Partition] = target.Lag
		partitions[k.Topic] = append(partitions[k.Topic], k.Partition)
	}
	firstTopics, firstPartitions := fn(lag, topics, partitions)
	rank := make(map[partition.Key]int, len(pl.Targets))
	for _, topic := range slices.Concat(firstTopics, topics) {
		for _, id := range slices.Concat(firstPartitions[topic], partitions[topic]) {
			if k := (partition.Key{Topic: topic, Partition: id}); rank[k] == 0 {
				rank[k] = len(rank) + 1
			}
		}
	}
	slices.SortStableFunc(pl.Targets, func(a, b partition.Target) int { return rank[a.Partition.Key()] - rank[b.Partition.Key()] })
}
