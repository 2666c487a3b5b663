package rckafkago

import (
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

// newMessage copies a record, as kafka-go does, so that a message keeps no response alive. Only
// a null key or value is nil; in kafka-go, an empty value looks like a tombstone.
func newMessage(record *kgo.Record, highWatermark int64) kafka.Message {
	size := len(record.Key) + len(record.Value)
	for _, h := range record.Headers {
		size += len(h.Value)
	}
	buffer := make([]byte, 0, size)
	clone := func(b []byte) []byte {
		if b == nil {
			return nil
		}
		buffer = append(buffer, b...)
		return buffer[len(buffer)-len(b) : len(buffer) : len(buffer)]
	}
	m := kafka.Message{
		Topic:     record.Topic, // its address tells a recreated topic from the old one
		Partition: int(record.Partition), Offset: record.Offset, HighWaterMark: highWatermark,
		Key: clone(record.Key), Value: clone(record.Value),
	}
	if record.Timestamp.UnixMilli() > 0 {
		m.Time = record.Timestamp.UTC()
	}
	if len(record.Headers) > 0 {
		m.Headers = make([]kafka.Header, len(record.Headers))
	}
	for i, h := range record.Headers {
		m.Headers[i] = kafka.Header{Key: h.Key, Value: clone(h.Value)}
	}
	return m
}
