package rckafkago

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/segmentio/kafka-go"

	"example.com/readcommitted/rcconsumer"
)

// group is the state of a group member. All of kafka-go's balancers are eager, so each
// rebalance revokes and assigns every partition.
type group struct {
	monitor *monitor
	topics  []string
	resets  atomic.Int64 // counts the partitions whose committed offset was reset; changed under mu

	mu       sync.Mutex
	assigned map[string][]int32             // nil during a rebalance
	joined   chan struct{}                  // closed unless assigned is nil
	returned []polled                       // by ReadMessage, after their commits failed
	ends     map[topicPartition]messageEnds // with a CommitInterval, empty until a reset
	memberID string                         // of the latest assignment
	offsets  map[topicPartition]groupOffset
}

// messageEnds has offsets after the highest messages of a partition's current log, over all
// assignments since its committed offset was last reset.
type messageEnds struct {
	polled int64
	acked  int64 // of the messages for which CommitMessages has returned nil
}

func newGroup(m *monitor, topics []string) *group {
	return &group{monitor: m, topics: topics, joined: make(chan struct{}), ends: map[topicPartition]messageEnds{}, offsets: map[topicPartition]groupOffset{}}
}

func (g *group) onAssigned(_ context.Context, consumer *rcconsumer.Consumer, assigned map[string][]int32) {
	g.monitor.update(func() { g.monitor.stats.Rebalances++ })
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.assigned == nil {
		close(g.joined)
	}
	g.memberID, _ = consumer.GroupMetadata()
	g.assigned = map[string][]int32{}
	for topic, partitions := range assigned {
		g.assigned[topic] = slices.Clone(partitions)
	}
}

func (g *group) onLost(_ context.Context, consumer *rcconsumer.Consumer, _ map[string][]int32) {
	committed := consumer.CommittedOffsets()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.recordCommittedLocked(committed)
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
	ends := g.ends[k]
	previous := ends.polled
	ends.polled = max(previous, m.Offset+1)
	g.ends[k] = ends
	return previous
}

func (g *group) acknowledged(acks []ack) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, a := range acks {
		if a.resets >= g.offsets[a.topicPartition].reset { // otherwise its commit was dropped
			ends := g.ends[a.topicPartition]
			ends.acked = max(ends.acked, a.offset+1)
			g.ends[a.topicPartition] = ends
		}
	}
}

// firstUnread returns the offset of a message that was kept back. If the message is a repetition,
// it passes those that the application has received before and has acknowledged.
func (g *group) firstUnread(kept *polled) int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	m := &kept.message
	return max(m.Offset, min(kept.repeatsTo, g.ends[topicPartition{m.Topic, m.Partition}].acked))
}

// OnOffsetReset implements rcconsumer.HookOffsetReset.
func (g *group) OnOffsetReset(topic string, partition int32, _, _ int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.ends, topicPartition{topic, int(partition)})
}

// putBack keeps a message for takeBack. Otherwise the next commit would pass it.
func (g *group) putBack(m polled) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.returned = append(g.returned, m)
}

func (g *group) hasReturned() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.returned) > 0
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
