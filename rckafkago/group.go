package rckafkago

import (
	"context"
	"slices"
	"sync"

	"github.com/segmentio/kafka-go"

	"example.com/readcommitted/rcconsumer"
)

// group is the state of a group member. All of kafka-go's balancers are eager, so each
// rebalance revokes and assigns every partition.
type group struct {
	monitor *monitor
	topics  []string

	mu       sync.Mutex
	assigned map[string][]int32 // nil during a rebalance
	joined   chan struct{}      // closed unless assigned is nil
	returned []polled           // by ReadMessage, after their commits failed
	// polledEnds has the offset after the highest message that any assignment has polled from the
	// current log. It is empty with a CommitInterval.
	polledEnds map[topicPartition]int64
	// ackedEnds is like polledEnds, for the messages for which CommitMessages has returned nil.
	ackedEnds map[topicPartition]int64
}

func newGroup(m *monitor, topics []string) *group {
	return &group{
		monitor: m, topics: topics, joined: make(chan struct{}),
		polledEnds: map[topicPartition]int64{}, ackedEnds: map[topicPartition]int64{},
	}
}

func (g *group) onAssigned(_ context.Context, _ *rcconsumer.Consumer, assigned map[string][]int32) {
	g.monitor.update(func() { g.monitor.stats.Rebalances++ })
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.assigned == nil {
		close(g.joined)
	}
	g.assigned = map[string][]int32{}
	for topic, partitions := range assigned {
		g.assigned[topic] = slices.Clone(partitions)
	}
}

func (g *group) onLost(context.Context, *rcconsumer.Consumer, map[string][]int32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.assigned != nil {
		g.joined = make(chan struct{})
	}
	g.assigned = nil
}

// rebalance returns a channel that is closed when the current rebalance ends, or nil if there is
// none.
func (g *group) rebalance() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.assigned != nil {
		return nil
	}
	return g.joined
}

// moved reports whether a rebalance has ended without this member getting the partition.
func (g *group) moved(topic string, partition int32) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.assigned != nil && slices.Contains(g.topics, topic) && !slices.Contains(g.assigned[topic], partition)
}

// advance records that a message was polled, and returns the previous end of the polled messages.
func (g *group) advance(m *kafka.Message) int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	k := topicPartition{m.Topic, m.Partition}
	end := g.polledEnds[k]
	g.polledEnds[k] = max(end, m.Offset+1)
	return end
}

func (g *group) acknowledged(messages []kafka.Message) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for i := range messages {
		k := topicPartition{messages[i].Topic, messages[i].Partition}
		g.ackedEnds[k] = max(g.ackedEnds[k], messages[i].Offset+1)
	}
}

// firstUnread returns the offset of a message that was kept back. If the message is a repetition,
// it passes those that the application has received before and has acknowledged.
func (g *group) firstUnread(kept *polled) int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	m := &kept.message
	return max(m.Offset, min(kept.repeatsTo, g.ackedEnds[topicPartition{m.Topic, m.Partition}]))
}

// OnOffsetReset implements rcconsumer.HookOffsetReset.
func (g *group) OnOffsetReset(topic string, partition int32, _, _ int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	k := topicPartition{topic, int(partition)}
	delete(g.polledEnds, k)
	delete(g.ackedEnds, k)
}

// putBack keeps a message for takeBack. Otherwise the next commit would pass it.
func (g *group) putBack(m polled) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.returned = append(g.returned, m)
}

func (g *group) takeBack() (m polled) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.returned) > 0 {
		m = g.returned[0]
		g.returned = g.returned[1:]
	}
	return m
}
