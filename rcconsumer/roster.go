package rcconsumer

import (
	"maps"
	"slices"
)

// partition returns the state of a partition, nil if it is not being read.
func (c *Consumer) partition(topic string, id int32) *partition {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.parts[topic][id]
}

func (c *Consumer) allPartitions() []*partition {
	c.mu.Lock()
	defer c.mu.Unlock()
	var all []*partition
	for _, ps := range c.parts {
		for _, p := range ps {
			all = append(all, p)
		}
	}
	return all
}

// ensure returns the state of a partition and makes it first if need be.
func (c *Consumer) ensure(topic string, id int32, start offsetSpec) *partition {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ensureLocked(topic, id, start)
}

func (c *Consumer) ensureLocked(topic string, id int32, start offsetSpec) *partition {
	p := c.parts[topic][id]
	if p == nil {
		deps := partitionDeps{cfg: &c.cfg, limits: &c.limits, budget: c.budget, pauses: &c.pauses, origins: &c.origins, report: c.report}
		p = newPartition(deps, topic, id, start)
		if c.parts[topic] == nil {
			c.parts[topic] = make(map[int32]*partition)
		}
		c.parts[topic][id] = p
	}
	return p
}

// readTopics returns the topics that are being read.
func (c *Consumer) readTopics() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.parts))
}

// partitionsOf returns the partitions of a topic that are being read.
func (c *Consumer) partitionsOf(topic string) []*partition {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.parts[topic]))
}

// partitionsByID returns those of the named partitions that are being read.
func (c *Consumer) partitionsByID(ids map[string][]int32) (ps []*partition) {
	for topic, ids := range ids {
		for _, id := range ids {
			if p := c.partition(topic, id); p != nil {
				ps = append(ps, p)
			}
		}
	}
	return ps
}

func (c *Consumer) broker(id int32) *broker {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.brokers[id]
}

// busy is how many brokers are asked for a partition.
func (c *Consumer) busy() (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, b := range c.brokers {
		if b.serves() {
			n++
		}
	}
	return n
}

// madeRoom wakes the fetchers that may have waited for a poll to finish one of the
// partition's responses. With paused partitions that is any of them: see evict.go.
func (c *Consumer) madeRoom(p *partition) {
	if !c.pauses.none() {
		c.pokeBrokers()
		return
	}
	p.mu.Lock()
	source := p.sourceLocked()
	p.mu.Unlock()
	if b := c.broker(source); b != nil {
		b.poke()
	}
}

func (c *Consumer) pokeBrokers() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, b := range c.brokers {
		b.poke()
	}
}
