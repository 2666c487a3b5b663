package rcconsumer

// MaxVerifyPause is the longest pause after a slow verification of topic IDs.
const MaxVerifyPause = maxVerifyPause

// HoldsRanges reports whether a consumer that shares c's read-ahead memory has a range in flight
// or cached. Call it only while all of them are blocked.
func HoldsRanges(c *Consumer) bool {
	if !c.cfg.aheadPool.Acquire(processAheadBytes) {
		return true
	}
	c.cfg.aheadPool.Release(processAheadBytes)
	return false
}

// FetchOffset returns a partition's fetch offset, or -1 if it is not assigned.
func FetchOffset(c *Consumer, topic string, id int32) int64 {
	if p := c.partition(topic, id); p != nil {
		return p.Health().Offset
	}
	return -1
}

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
