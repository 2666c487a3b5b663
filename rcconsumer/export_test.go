package rcconsumer

// Evict drops a partition's buffered records, as memory pressure does.
func Evict(c *Consumer, topic string, id int32) { c.partition(topic, id).Evict() }

// TopicsWithHistory returns the number of topics whose logs or IDs are remembered.
func TopicsWithHistory(c *Consumer) int {
	return max(c.origins.Len(), len(c.groupTopics.names()))
}

// Parked returns the number of partitions that fetchers skip.
func Parked(c *Consumer) (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.fetchers {
		f.mu.Lock()
		n += f.parts.Len() - f.active.Len()
		f.mu.Unlock()
	}
	return n
}

// IgnorePositions has the effect of records that no getter has followed.
func IgnorePositions(c *Consumer) {
	c.pacing.positionWasRead.Store(false)
	c.pacing.expectsPositionRead()
}
