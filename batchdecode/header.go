package batchdecode

import (
	"encoding/binary"
	"fmt"
)

// Magic returns the message format version: 2 for a record batch, 0 or 1 for a
// legacy message, and -1 for the zero Batch.
func (b Batch) Magic() int8 {
	if len(b.data) <= magicAt {
		return -1
	}
	return int8(b.data[magicAt])
}

// BaseOffset returns the first offset in the batch's range. Compaction preserves
// it, so the first remaining record may have a higher offset.
//
// For a legacy message it returns the offset field, which in a compressed
// wrapper is the offset of the last inner message.
func (b Batch) BaseOffset() int64 {
	if len(b.data) < logOverhead {
		return -1
	}
	return int64(binary.BigEndian.Uint64(b.data))
}

// LastOffset returns the last offset in the batch's range, inclusive. Compaction
// preserves it, so the last remaining record may have a lower offset. The next
// batch starts above it. For a legacy message it equals BaseOffset.
func (b Batch) LastOffset() int64 { return b.BaseOffset() + int64(b.LastOffsetDelta()) }

// LastOffsetDelta returns LastOffset minus BaseOffset.
func (b Batch) LastOffsetDelta() int32 { return b.int32At(lastOffsetDeltaAt, 0) }

// PartitionLeaderEpoch returns the epoch of the leader that appended the batch,
// or -1 if unknown. The CRC does not cover this field.
func (b Batch) PartitionLeaderEpoch() int32 { return b.int32At(partitionLeaderEpochAt, -1) }

// Attributes returns the raw attribute bits.
func (b Batch) Attributes() int16 {
	switch {
	case b.isV2():
		return int16(binary.BigEndian.Uint16(b.data[attributesAt:]))
	case len(b.data) > legacyAttributesAt:
		return int16(b.data[legacyAttributesAt])
	default:
		return 0
	}
}

// Codec returns the batch's compression type. For the undefined values 5 to 7,
// it returns the value and an [*Error] that wraps [ErrUnsupported].
func (b Batch) Codec() (Codec, error) {
	c := Codec(b.Attributes() & codecMask)
	if c > CodecZstd {
		return c, b.errorAt(attributesAt, "attributes", fmt.Errorf("%w: codec %d", ErrUnsupported, c))
	}
	return c, nil
}

// IsTransactional reports whether the batch belongs to a transaction.
func (b Batch) IsTransactional() bool { return b.hasBit(transactionalBit) }

// IsControl reports whether b is a control batch. Clients process control
// records and do not return them to the application. See [Batch.Control].
func (b Batch) IsControl() bool { return b.hasBit(controlBit) }

// HasDeleteHorizon reports whether the base timestamp holds the delete horizon,
// the time after which compaction may remove tombstones and markers (KIP-534).
// Record timestamps are unaffected.
func (b Batch) HasDeleteHorizon() bool { return b.hasBit(deleteHorizonBit) }

// IsLogAppendTime reports whether the timestamp type is LogAppendTime, in which
// case MaxTimestamp is the timestamp of every record.
func (b Batch) IsLogAppendTime() bool {
	return b.Magic() > 0 && b.Attributes()&logAppendTimeBit != 0
}

// BaseTimestamp returns the base for the records' timestamp deltas in Unix
// milliseconds, or -1 for an empty batch. If HasDeleteHorizon is true, it is the
// delete horizon rather than a record timestamp.
func (b Batch) BaseTimestamp() int64 { return b.timestampAt(baseTimestampAt) }

// MaxTimestamp returns the largest record timestamp in Unix milliseconds, or -1
// if there is none. Compaction may have removed that record.
func (b Batch) MaxTimestamp() int64 { return b.timestampAt(maxTimestampAt) }

// ProducerID returns the producer ID, or -1 if there is none.
func (b Batch) ProducerID() int64 {
	if !b.isV2() {
		return -1
	}
	return int64(binary.BigEndian.Uint64(b.data[producerIDAt:]))
}

// ProducerEpoch returns the producer epoch, or -1 if there is none.
func (b Batch) ProducerEpoch() int16 {
	if !b.isV2() {
		return -1
	}
	return int16(binary.BigEndian.Uint16(b.data[producerEpochAt:]))
}

// BaseSequence returns the sequence number at the base offset, or -1 if there is
// none, as in control batches. Sequence numbers wrap to 0 after 2147483647.
func (b Batch) BaseSequence() int32 { return b.int32At(baseSequenceAt, -1) }

// RecordCount returns the record count declared in the header, or -1 for a
// legacy message. Compaction can reduce it to 0. [Next] checks only that it is
// non-negative, so do not trust it until [Batch.Records] has checked it against
// the payload.
func (b Batch) RecordCount() int32 { return b.int32At(recordCountAt, -1) }

func (b Batch) hasBit(bit int16) bool { return b.isV2() && b.Attributes()&bit != 0 }

func (b Batch) int32At(at int, fallback int32) int32 {
	if !b.isV2() {
		return fallback
	}
	return int32(binary.BigEndian.Uint32(b.data[at:]))
}

// timestampAt reads the timestamp field at the given position. A v1 message has
// a single timestamp, and a v0 message has none.
func (b Batch) timestampAt(at int) int64 {
	switch {
	case b.isV2():
	case b.Magic() == 1:
		at = legacyTimestampAt
	default:
		return -1
	}
	return int64(binary.BigEndian.Uint64(b.data[at:]))
}
