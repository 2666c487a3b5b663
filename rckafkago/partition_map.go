package rckafkago

type topicPartition struct {
	topic     string
	partition int
}

// partitionMap holds a value for each partition. Most messages follow one of the same partition, so it
// remembers the latest entry instead of hashing the topic again. The zero value is empty.
type partitionMap[V partitionAcks | horizon] struct {
	values    map[topicPartition]*V // changed only by the methods
	latestKey topicPartition
	latest    *V // values[latestKey], or nil
}

// getOrAdd adds a zero value unless the partition is known.
func (m *partitionMap[V]) getOrAdd(k topicPartition) (v *V, known bool) {
	if m.latest != nil && m.latestKey == k {
		return m.latest, true
	}
	if m.values == nil {
		m.values = make(map[topicPartition]*V)
	}
	v, known = m.values[k]
	if !known {
		v = new(V)
		m.values[k] = v
	}
	m.latestKey = k
	m.latest = v
	return v, known
}

func (m *partitionMap[V]) remove(k topicPartition) {
	delete(m.values, k)
	m.latest = nil
}
