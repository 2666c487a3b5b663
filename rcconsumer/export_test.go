package rcconsumer

// Evict drops a partition's buffered records, as memory pressure does.
func Evict(c *Consumer, topic string, id int32) {
	p := c.partition(topic, id)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.evictLocked()
}
