package batchtest

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Message builds a v0 or v1 message. With a codec it builds a compressed
// wrapper, which carries the offset of its last inner message.
type Message struct {
	magic     int8
	codec     Codec
	records   []Record
	mutations []func([]byte) []byte

	appendTime *int64 // nil for CreateTime
}

// MessageV0 returns a v0 message, which has no timestamp. A range of offsets
// requires [Message.Codec]. Inner offsets are absolute.
func MessageV0(base, last int64) Message { return message(0, base, last) }

// MessageV1 returns a v1 message. A range of offsets requires [Message.Codec].
// Inner offsets are relative.
func MessageV1(base, last int64) Message { return message(1, base, last) }

func message(magic int8, base, last int64) Message {
	return Message{magic: magic, records: Data(base, last).records}
}

// Codec compresses the messages into a wrapper.
func (m Message) Codec(c Codec) Message { m.codec = c; return m }

// LogAppendTime stamps a v1 message as a broker does. The inner messages of a
// wrapper keep the producer's timestamps on the wire.
func (m Message) LogAppendTime(ms int64) Message { m.appendTime = &ms; return m }

// With replaces the records.
func (m Message) With(records ...Record) Message { m.records = records; return m }

// Keep simulates compaction by keeping only the records at the given offsets. At
// least one must remain.
func (m Message) Keep(offsets ...int64) Message {
	m.records = Batch{records: m.records}.Keep(offsets...).records
	return m
}

// Cut drops the last n bytes.
func (m Message) Cut(n int) Message {
	return m.withMutation(func(b []byte) []byte { return Cut(b, n) })
}

// Flip is like [Batch.Flip].
func (m Message) Flip(pos int) Message {
	return m.withMutation(func(b []byte) []byte { return Flip(b, pos) })
}

func (m Message) withMutation(mutate func([]byte) []byte) Message {
	m.mutations = append(slices.Clone(m.mutations), mutate)
	return m
}

// Bytes encodes the message, or the wrapper if it has a codec. It panics if
// there are several records and no codec.
func (m Message) Bytes() []byte {
	last := m.records[len(m.records)-1]
	attributes := int8(m.codec.bits())
	if m.appendTime != nil {
		attributes |= int8(attrLogAppendTime)
		last.Timestamp = *m.appendTime
	}
	var raw []byte
	switch {
	case m.codec != None:
		var inner []byte
		for _, r := range m.records {
			if m.magic == 1 {
				r.Offset -= m.records[0].Offset
			}
			inner = append(inner, encodeLegacy(m.magic, 0, r)...)
		}
		raw = encodeLegacy(m.magic, attributes, Record{
			Offset: last.Offset, Timestamp: last.Timestamp, Value: m.codec.Compress(inner),
		})
	case len(m.records) == 1:
		raw = encodeLegacy(m.magic, attributes, last)
	default:
		panic("several messages need a codec")
	}
	for _, mutate := range m.mutations {
		raw = mutate(raw)
	}
	return raw
}

func encodeLegacy(magic, attributes int8, r Record) []byte {
	var raw []byte
	if magic == 0 {
		m := kmsg.MessageV0{Offset: r.Offset, Attributes: attributes, Key: r.Key, Value: r.Value}
		raw = m.AppendTo(nil)
	} else {
		m := kmsg.MessageV1{
			Offset: r.Offset, Magic: 1, Attributes: attributes, Timestamp: r.Timestamp, Key: r.Key, Value: r.Value,
		}
		raw = m.AppendTo(nil)
	}
	return FixCRC(setLength(raw, int32(len(raw)-12)))
}

func (m Message) sent() []Record {
	records := slices.Clone(m.records)
	for i := range records {
		switch {
		case m.magic == 0:
			records[i].Timestamp = -1
		case m.appendTime != nil:
			records[i].Timestamp = *m.appendTime
		}
	}
	return records
}

func (m Message) end() int64 { return m.records[len(m.records)-1].Offset + 1 }

func (m Message) isCorrupt() bool { return len(m.mutations) > 0 }
