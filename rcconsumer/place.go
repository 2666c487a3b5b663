package rcconsumer

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// place puts a partition with the broker that is to be asked for it, which
// starts to fetch it, and takes it away from all others.
func (c *Consumer) place(p *partition) {
	p.mu.Lock()
	source := p.sourceLocked()
	if p.gone { // released meanwhile
		source = noLeader
	}
	awaits := p.phase == awaiting || p.mustValidateLocked()
	c.mu.Lock()
	// Under both locks: whoever changes the source places the partition after
	// that, and no broker ends between here and add.
	for id, b := range c.brokers {
		if id != source {
			b.remove(p)
		}
	}
	b := c.brokers[source]
	if b == nil && source != noLeader && !c.closed {
		b = c.startBrokerLocked(source)
	}
	if b != nil {
		b.add(p)
	}
	c.mu.Unlock()
	p.mu.Unlock()
	c.fetchNow(p)
	if awaits {
		c.resets.poke()
	}
}

// startBrokerLocked begins to fetch from a broker.
func (c *Consumer) startBrokerLocked(id int32) *broker {
	b := newBroker(c, id)
	ctx, cancel := context.WithCancel(c.ctx)
	b.stop = cancel
	b.longPolls.interrupt() // more partitions are about to follow
	c.brokers[id] = b
	c.spawn(func(context.Context) {
		defer cancel()
		b.run(ctx)
	})
	return b
}

// learnBrokers takes over which brokers the cluster has. Partitions that are
// read from a follower that is gone go back to their leaders.
func (c *Consumer) learnBrokers(brokers []kmsg.MetadataResponseBroker) {
	if len(brokers) == 0 {
		return // a broker that has just started knows nobody
	}
	known := make(map[int32]bool, len(brokers))
	info := make(map[int32]kgo.BrokerMetadata, len(brokers))
	for _, b := range brokers {
		known[b.NodeID] = true
		info[b.NodeID] = kgo.BrokerMetadata{NodeID: b.NodeID, Host: b.Host, Port: b.Port, Rack: b.Rack}
	}
	c.mu.Lock()
	c.known, c.brokerInfo = known, info
	c.mu.Unlock()
	for _, p := range c.allPartitions() {
		c.leaveUnknown(p, known)
	}
}

// endIdleLoops ends the loops of brokers that are gone and that no partition
// needs; one that comes back gets a new loop.
func (c *Consumer) endIdleLoops() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, b := range c.brokers {
		if len(c.known) > 0 && !c.known[id] && !b.serves() {
			delete(c.brokers, id)
			b.stop() // a Fetch in flight is for partitions that have moved on
		}
	}
}

// knows reports whether the newest metadata names the broker.
func (c *Consumer) knows(id int32) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.known[id]
}

// brokerMetadata describes a broker; only by its ID if it has left the cluster.
func (c *Consumer) brokerMetadata(id int32) kgo.BrokerMetadata {
	c.mu.Lock()
	defer c.mu.Unlock()
	meta := c.brokerInfo[id]
	meta.NodeID = id
	return meta
}
