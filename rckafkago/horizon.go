package rckafkago

import "github.com/twmb/franz-go/pkg/kgo"

// horizons gives messages the end offsets that they would have in kafka-go. There, one response
// holds up to MaxBytes of a partition, and a loop until Lag is 0 ends at that response's end offset.
// Our responses are smaller, and beside a steady producer each has a later end. Reader.polling
// guards it.
type horizons struct {
	maxBytes    int
	byPartition partitionMap[horizon]
}

// horizon is the end offsets of a response, for which later ones stand in.
type horizon struct {
	highWatermark, lastStable int64
	offset                    int64 // of the latest message; below lastStable
	bytes                     int   // of the messages since the response
}

func newHorizons(maxBytes int) *horizons { return &horizons{maxBytes: maxBytes} }

// assumedCompression is a high ratio, so that a horizon lasts at least as long as kafka-go's response.
const assumedCompression = 8

// wireSize estimates a record's share of a response.
func wireSize(record *kgo.Record) int {
	size := len(record.Key) + len(record.Value)
	if record.Attrs.CompressionType() != 0 {
		size /= assumedCompression
	}
	return size + 1
}

// apply replaces a message's end offsets with those of its partition's horizon, or starts a new one.
func (hs *horizons) apply(p *polled) {
	m := &p.message
	h, _ := hs.byPartition.getOrAdd(topicPartition{m.Topic, m.Partition})
	continues := h.offset < m.Offset && m.Offset < h.lastStable && h.lastStable <= p.end
	if !continues || h.bytes >= hs.maxBytes {
		*h = horizon{highWatermark: m.HighWaterMark, lastStable: p.end}
	}
	h.offset = m.Offset
	h.bytes += p.size
	m.HighWaterMark = h.highWatermark
	p.end = h.lastStable
}

// end returns the last stable offset of a partition's latest message, or 0 before the first.
func (hs *horizons) end(k topicPartition) int64 {
	if h := hs.byPartition.values[k]; h != nil {
		return h.lastStable
	}
	return 0
}

func (hs *horizons) reset() { hs.byPartition = partitionMap[horizon]{} }
