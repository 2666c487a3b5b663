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
	returned []kafka.Message    // by ReadMessage, after their commits failed
}

func newGroup(m *monitor, topics []string) *group {
	return &group{monitor: m, topics: topics, joined: make(chan struct{})}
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

// putBack keeps a message for takeBack. Otherwise the next commit would pass it.
func (g *group) putBack(m kafka.Message) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.returned = append(g.returned, m)
}

func (g *group) takeBack() (m kafka.Message, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	ok = len(g.returned) > 0
	if ok {
		m = g.returned[0]
		g.returned = g.returned[1:]
	}
	return m, ok
}
