package rckafkago

import (
	"bytes"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

// copyRecord fills an empty message. It copies the bytes, as kafka-go does, so that a message keeps no
// response alive. Only a null key or value is nil; in kafka-go, an empty value looks like a tombstone.
func copyRecord(m *kafka.Message, record *kgo.Record, highWatermark int64) {
	parts := append(make([][]byte, 0, 8), record.Key, record.Value)
	for _, h := range record.Headers {
		parts = append(parts, h.Value)
	}
	rest := bytes.Join(parts, nil) // unlike make, it does not clear the memory first
	nextCopy := func(original []byte) (part []byte) {
		if n := len(original); original != nil {
			part = rest[:n:n]
			rest = rest[n:]
		}
		return part
	}
	m.Topic = record.Topic // its address tells a recreated topic from the old one
	m.Partition = int(record.Partition)
	m.Offset = record.Offset
	m.HighWaterMark = highWatermark
	m.Key = nextCopy(record.Key)
	m.Value = nextCopy(record.Value)
	if record.Timestamp.UnixMilli() > 0 {
		m.Time = record.Timestamp.UTC()
	}
	if len(record.Headers) > 0 {
		m.Headers = make([]kafka.Header, len(record.Headers))
	}
	for i, h := range record.Headers {
		m.Headers[i] = kafka.Header{Key: h.Key, Value: nextCopy(h.Value)}
	}
}
