package batchdecode

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
)

// HeaderLen is the size in bytes of a v2 batch header, including the offset and
// length fields. It is also the minimum size of a batch.
const HeaderLen = 61

// Field positions and sizes in the wire format.
const (
	batchLengthAt          = 8
	partitionLeaderEpochAt = 12
	legacyCRCAt            = 12
	magicAt                = 16
	crcAt                  = 17
	legacyAttributesAt     = 17
	legacyTimestampAt      = 18
	attributesAt           = 21
	lastOffsetDeltaAt      = 23
	baseTimestampAt        = 27
	maxTimestampAt         = 35
	producerIDAt           = 43
	producerEpochAt        = 51
	baseSequenceAt         = 53
	recordCountAt          = 57

	logOverhead  = 12 // offset and length fields, which the batch length excludes
	minLengthV0  = 14
	minLengthV1  = 22
	minLengthV2  = HeaderLen - logOverhead
	currentMagic = 2
)

// Attribute bits of a v2 batch.
const (
	logAppendTimeBit = 1 << 3
	transactionalBit = 1 << 4
	controlBit       = 1 << 5
	deleteHorizonBit = 1 << 6
)

// Batch is a complete v2 record batch or a legacy (v0 or v1) message. It is a
// small value that aliases the input and is valid while the input is unchanged.
//
// A legacy message has no producer and is neither transactional nor a control
// batch. For the zero Batch, Bytes returns nil and the offsets are -1.
type Batch struct {
	data []byte // validated by nextBatch, unless it is from Restore; has no spare capacity
}

// Next returns the first batch in b and the remaining bytes. It verifies that
// the batch is complete, that its CRC-32C matches, that its offsets and record
// count are non-negative, and that LastOffset()+1 does not overflow. It does not
// verify the CRC of a legacy message; use [Batch.CheckCRC] for that.
//
// On failure, rest is b and err is an [*Error] that wraps one of:
//
//   - [ErrTruncated] if b is empty or ends inside the batch
//   - [ErrCorrupt] if the length, the CRC or a header field is invalid
//   - [ErrUnsupported] if the magic byte is not 0, 1 or 2
//
// An invalid length or magic byte is reported even if the batch is truncated.
//
// Source: ByteBufferLogInputStream and DefaultRecordBatch.ensureValid.
func Next(b []byte) (batch Batch, rest []byte, err error) {
	return nextBatch(b, true)
}

// NextUnchecked is like [Next] but does not verify the CRC.
func NextUnchecked(b []byte) (batch Batch, rest []byte, err error) {
	return nextBatch(b, false)
}

// Restore returns the batch whose [Batch.Bytes] are b. It is for a caller that has kept only the
// position and size of a batch from [Next]. It reads no byte, and so neither validates b nor misses
// the CPU cache. It returns the zero Batch if b is shorter than any message.
func Restore(b []byte) Batch {
	if len(b) < logOverhead+minLengthV0 {
		return Batch{}
	}
	return Batch{data: b[:len(b):len(b)]}
}

// nextBatchSlow reads a valid batch of any format, or reports why it is invalid.
func nextBatchSlow(b []byte, checkCRC bool) (Batch, []byte, error) {
	size, err := frame(b)
	if err != nil {
		return Batch{}, b, err
	}
	batch := Batch{data: b[:size:size]}
	if checkCRC && batch.isV2() {
		if err := batch.CheckCRC(); err != nil {
			return Batch{}, b, err
		}
	}
	if err := batch.checkHeader(); err != nil {
		return Batch{}, b, err
	}
	return batch, b[size:], nil
}

// frame returns the size of the first batch in b. It fails unless b contains the
// whole batch.
func frame(b []byte) (int, error) {
	if len(b) < logOverhead {
		return 0, frameError(b, len(b), "batch", ErrTruncated)
	}
	length := int(int32(binary.BigEndian.Uint32(b[batchLengthAt:])))
	if length < minLengthV0 {
		return 0, frameError(b, batchLengthAt, "batch length", corruptf("%d", length))
	}
	if len(b) <= magicAt {
		return 0, frameError(b, len(b), "batch", ErrTruncated)
	}
	minLength := minLengthV2
	switch magic := int8(b[magicAt]); magic {
	case 0:
		minLength = minLengthV0
	case 1:
		minLength = minLengthV1
	case currentMagic:
	default:
		return 0, frameError(b, magicAt, "magic", fmt.Errorf("%w: magic %d", ErrUnsupported, magic))
	}
	if length < minLength {
		return 0, frameError(b, batchLengthAt, "batch length",
			corruptf("%d is too small for magic %d (minimum %d)", length, b[magicAt], minLength))
	}
	// Subtract, because length+logOverhead could overflow.
	if length > len(b)-logOverhead {
		return 0, frameError(b, len(b), "batch",
			fmt.Errorf("%w: length is %d, but only %d bytes follow", ErrTruncated, length, len(b)-logOverhead))
	}
	return logOverhead + length, nil
}

// frameError returns an Error for bytes that could not be framed as a batch. It
// includes the base offset if available.
func frameError(b []byte, position int, field string, err error) *Error {
	e := &Error{BaseOffset: -1, LastOffset: -1, Position: position, Field: field, Err: err}
	if len(b) >= logOverhead {
		e.BaseOffset = int64(binary.BigEndian.Uint64(b))
	}
	return e
}

// checkHeader validates the fields used in later arithmetic, and checks that the
// offset after the batch does not overflow.
func (b Batch) checkHeader() error {
	base := b.BaseOffset()
	delta := b.LastOffsetDelta()
	switch {
	case base < 0:
		return b.errorAt(0, "base offset", corruptf("%d", base))
	case delta < 0:
		return b.errorAt(lastOffsetDeltaAt, "last offset delta", corruptf("%d", delta))
	case base >= math.MaxInt64-int64(delta):
		return b.errorAt(lastOffsetDeltaAt, "last offset delta", corruptf("%d overflows the offset", delta))
	case b.isV2() && b.RecordCount() < 0:
		return b.errorAt(recordCountAt, "records count", corruptf("%d", b.RecordCount()))
	}
	return nil
}

// errorAt returns an Error for b. It includes a plausible last offset even after
// a CRC mismatch, so that the caller can skip the batch.
func (b Batch) errorAt(position int, field string, err error) *Error {
	last := b.LastOffset()
	if b.BaseOffset() < 0 || last < b.BaseOffset() {
		last = -1
	}
	return &Error{BaseOffset: b.BaseOffset(), LastOffset: last, Position: position, Field: field, Err: err}
}

// CheckCRC verifies the batch's checksum: CRC-32C for v2, or CRC-32 (IEEE) for a
// legacy message. On a mismatch it returns an [*Error] that wraps [ErrCorrupt]
// and has Field "crc". [Next] already performs this check for v2 batches.
func (b Batch) CheckCRC() error {
	at, table := crcAt, castagnoli
	switch b.Magic() {
	case currentMagic:
	case -1:
		return nil
	default:
		at = legacyCRCAt
		table = crc32.IEEETable
	}
	stored := binary.BigEndian.Uint32(b.data[at:])
	from := at + 4
	if at == crcAt {
		from = attributesAt
	}
	if sum := crc32.Checksum(b.data[from:], table); sum != stored {
		return b.errorAt(at, "crc", corruptf("stored %08x, computed %08x", stored, sum))
	}
	return nil
}

// Bytes returns the encoded batch. The result aliases the input.
func (b Batch) Bytes() []byte { return b.data }

// Payload returns the encoded, possibly compressed, records that follow the
// header, or nil for a legacy message. The result aliases the input.
func (b Batch) Payload() []byte {
	if !b.isV2() {
		return nil
	}
	return b.data[HeaderLen:]
}

func (b Batch) isV2() bool { return len(b.data) >= HeaderLen && b.data[magicAt] == currentMagic }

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
