package batchtest

import (
	"encoding/binary"
	"fmt"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// BaseTime is the default timestamp of offset 0, in milliseconds since the
// epoch.
const BaseTime int64 = 1_700_000_000_000

// Record is a record to encode in a batch or message.
type Record struct {
	Offset    int64
	Timestamp int64  // Unix milliseconds; -1 for a v0 message, which has no timestamp
	Key       []byte // nil means null
	Value     []byte // nil means null
	Headers   []kmsg.Header
}

// Key returns the default key for offset.
func Key(offset int64) []byte { return fmt.Appendf(nil, "k%d", offset) }

// Value returns the default value for offset.
func Value(offset int64) []byte { return fmt.Appendf(nil, "value of %d", offset) }

// Timestamp returns the default timestamp for offset, which is [BaseTime] plus
// one millisecond per offset.
func Timestamp(offset int64) int64 { return BaseTime + offset }

// At returns the default record for offset.
func At(offset int64) Record {
	return Record{Offset: offset, Timestamp: Timestamp(offset), Key: Key(offset), Value: Value(offset)}
}

// encode encodes r relative to a batch's base offset and base timestamp.
func (r Record) encode(baseOffset, baseTimestamp int64) []byte {
	return EncodeRecord(kmsg.Record{
		TimestampDelta64: r.Timestamp - baseTimestamp,
		OffsetDelta:      int32(r.Offset - baseOffset),
		Key:              r.Key,
		Value:            r.Value,
		Headers:          r.Headers,
	})
}

// EncodeRecord encodes a record with its true length.
func EncodeRecord(r kmsg.Record) []byte {
	r.Length = 0
	const room = binary.MaxVarintLen32                                               // for the length
	wire := r.AppendTo(make([]byte, room-1, len(r.Key)+len(r.Value)+recordOverhead)) // a zero length takes one byte
	length := kbin.AppendVarint(nil, int32(len(wire)-room))
	wire = wire[room-len(length):]
	copy(wire, length)
	return wire
}

// recordOverhead usually covers the bytes of a record beside its key and value. It only saves copies.
const recordOverhead = 24

// prefixed prepends length, which may be wrong, to a record body.
func prefixed(length int32, body []byte) []byte {
	return append(kbin.AppendVarint(nil, length), body...)
}
