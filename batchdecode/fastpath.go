package batchdecode

import (
	"encoding/binary"
	"math"
)

// nextBatch reads a valid v2 batch with a single bounds check of its header, and
// leaves everything else to nextBatchSlow.
func nextBatch(b []byte, checkCRC bool) (Batch, []byte, error) {
	if len(b) < HeaderLen || b[magicAt] != currentMagic {
		return nextBatchSlow(b, checkCRC)
	}
	base := int64(binary.BigEndian.Uint64(b))
	length := int(int32(binary.BigEndian.Uint32(b[batchLengthAt:HeaderLen])))
	delta := int64(int32(binary.BigEndian.Uint32(b[lastOffsetDeltaAt:HeaderLen])))
	count := int32(binary.BigEndian.Uint32(b[recordCountAt:HeaderLen]))
	if length < minLengthV2 || length > len(b)-logOverhead || base < 0 || delta < 0 || base >= math.MaxInt64-delta || count < 0 {
		return nextBatchSlow(b, checkCRC)
	}
	size := logOverhead + length
	if checkCRC && checksum(b[attributesAt:size]) != binary.BigEndian.Uint32(b[crcAt:HeaderLen]) {
		return nextBatchSlow(b, checkCRC)
	}
	return Batch{data: b[:size:size]}, b[size:], nil
}

// The record of a transaction marker as Kafka writes it. Only the type and the
// coordinator epoch vary.
const (
	markerBeforeType  = "\x20\x00\x00\x00\x08\x00\x00\x00" // length 16, attributes, two deltas, key length 4, version, high byte of the type
	markerBeforeEpoch = "\x0c\x00\x00"                     // value length 6, version

	markerTypeAt    = len(markerBeforeType)
	markerEpochAt   = markerTypeAt + 1 + len(markerBeforeEpoch)
	markerHeadersAt = markerEpochAt + 4
	markerLen       = markerHeadersAt + 1
)

// markerFast decodes a control batch that holds exactly such a record. Otherwise
// it returns false, and the caller falls back to controlSlow.
func (b Batch) markerFast() (ControlRecord, bool) {
	r := b.Payload()
	if len(r) != markerLen || b.Attributes()&codecMask != 0 || b.RecordCount() != 1 ||
		string(r[:markerTypeAt]) != markerBeforeType || ControlType(r[markerTypeAt]) > ControlCommit ||
		string(r[markerTypeAt+1:markerEpochAt]) != markerBeforeEpoch || r[markerHeadersAt] != 0 {
		return ControlRecord{}, false
	}
	return ControlRecord{Type: ControlType(r[markerTypeAt]), CoordinatorEpoch: int32(binary.BigEndian.Uint32(r[markerEpochAt:]))}, true
}

// headLen covers a record's fields up to its key's length. It is a power of two, so that a mask replaces the bounds checks.
const headLen = 16

// next is like Next, but returns the key and the value instead of storing them.
//
// It decodes a valid record of under 8 KiB, whose lengths have at most two bytes. It leaves any other to nextOther, and may
// have modified r by then. It stores each field at once, because the registers do not hold them all.
func (it *Records) next(r *Record) (key, value []byte, ok bool) {
	b := it.section[it.at:]
	if len(b) < headLen || it.read >= it.count || it.err != nil {
		return it.nextOther(r)
	}
	head := (*[headLen]byte)(b)
	length, at := shortVarint(head, 0)
	end := at + length>>1
	if length&notShortCount != 0 || end > len(b) || it.read == it.count-1 && end < len(b) {
		return it.nextOther(r)
	}
	b = b[:end:end]
	r.Attributes = int8(head[at&(headLen-1)])

	timestampDelta, deltaAt := shortVarint(head, at+1)
	delta, keyLenAt := shortVarint(head, deltaAt)
	if timestampDelta&notShort|delta&notShortCount == 0 {
		timestampDelta = timestampDelta>>1 ^ -(timestampDelta & 1)
		delta >>= 1
	} else { // the batch spans over 8 s, or has over 8,000 offsets
		timestampDelta, deltaAt = fastVarint(head[:], at+1)
		delta, keyLenAt = fastVarint(head[:], deltaAt)
	}
	if keyLenAt < 0 || delta <= int(it.previousDelta) || delta > int(it.lastDelta) {
		return it.nextOther(r)
	}
	r.Offset = it.baseOffset + int64(delta)
	r.Timestamp = it.baseTimestamp + int64(timestampDelta)
	if it.logAppendTime {
		r.Timestamp = it.appendTime
	}

	keyLen, at := shortVarint(head, keyLenAt)
	key, at = shortBytes(b, at, keyLen)
	if at+2 > len(b) { // the value's length and the header count
		return it.nextOther(r)
	}
	valueLen := int(b[at])
	at++
	if valueLen >= 0x80 {
		valueLen = valueLen&0x7f | int(b[at])<<7
		at++
	}
	value, at = shortBytes(b, at, valueLen)

	if at == len(b)-1 && b[at] == 0 {
		r.headerCount = 0
		if r.headers != nil {
			r.headers = nil
		}
	} else if !r.takeHeaders(b, at) {
		return it.nextOther(r)
	}
	it.previousDelta = int32(delta)
	it.at += len(b)
	it.read++
	return key, value, true
}

// These describe a result of shortVarint.
const (
	notShort      = 1 << 14      // the continuation bit of its second byte
	notShortCount = notShort | 1 // or it is negative
	nullLength    = 1            // -1
)

// shortVarint reads up to two bytes of a varint, and leaves it zigzag-encoded.
func shortVarint(head *[headLen]byte, at int) (encoded, next int) {
	encoded = int(head[at&(headLen-1)])
	if encoded < 0x80 {
		return encoded, at + 1
	}
	return encoded&0x7f | int(head[(at+1)&(headLen-1)])<<7, at + 2
}

// shortBytes reads the bytes whose length is a result of shortVarint. On failure, next is len(b), where no field can follow.
func shortBytes(b []byte, at, encodedLen int) (field []byte, next int) {
	switch end := at + encodedLen>>1; {
	case encodedLen == nullLength:
		return nil, at
	case encodedLen&notShortCount != 0 || end > len(b):
		return nil, len(b)
	default:
		return b[at:end:end], end
	}
}

// takeHeaders reports whether the record b has valid headers from their count on, which is at a position.
func (r *Record) takeHeaders(b []byte, at int) bool {
	r.headerCount, at = fastVarint(b, at)
	if r.headerCount <= 0 {
		return false
	}
	r.headers = b[at:]
	return skipHeaders(b, at, r.headerCount) == len(b)
}

// skipHeaders returns the position after count headers. If they are invalid, the
// result is outside b.
func skipHeaders(b []byte, at, count int) int {
	for range count {
		if _, end := shortHeader(b, at); end > 0 {
			at = end
			continue
		}
		var n int
		n, at = fastVarint(b, at)
		if at < 0 || n < 0 {
			return -1
		}
		n, at = fastVarint(b, at+n)
		at += max(n, 0)
	}
	return at
}

// shortHeader returns the ends of the key and the value at b[at:] if both lengths take one byte and neither is
// null, as in most headers. Otherwise end is 0. The value may end outside b.
func shortHeader(b []byte, at int) (keyEnd, end int) {
	const longOrNull = 0x81 // the continuation bit and the sign of a zigzag varint
	if uint(at) >= uint(len(b)) || b[at]&longOrNull != 0 {
		return 0, 0
	}
	keyEnd = at + 1 + int(b[at]>>1)
	if keyEnd >= len(b) || b[keyEnd]&longOrNull != 0 {
		return 0, 0
	}
	return keyEnd, keyEnd + 1 + int(b[keyEnd]>>1)
}

// nextHeader reads the header at b[at:]. next is the position after it, or -1 on
// failure.
func nextHeader(b []byte, at int) (key, value []byte, next int) {
	if keyEnd, end := shortHeader(b, at); end > 0 && end <= len(b) {
		return b[at+1 : keyEnd : keyEnd], b[keyEnd+1 : end : end], end
	}
	n, next := fastVarint(b, at)
	key, next = fastBytes(b, next, n)
	n, next = fastVarint(b, next)
	value, next = fastBytes(b, next, n)
	if next >= 0 {
		return key, value, next
	}
	c := cursor{b: b, at: at}
	key = c.bytes("header key length")
	value = c.bytes("header value length")
	if c.err != nil {
		return nil, nil, -1
	}
	return key, value, c.at
}

// fastVarint reads a zigzag-encoded varint of at most 28 bits. next is the
// position after it. On failure, or if at is -1, it returns 0 and -1.
func fastVarint(b []byte, at int) (value, next int) {
	u := uint(0)
	for shift := uint(0); shift < 28 && uint(at) < uint(len(b)); shift += 7 {
		c := b[at]
		at++
		u |= uint(c&0x7f) << shift
		if c < 0x80 {
			return int(u>>1) ^ -int(u&1), at
		}
	}
	return 0, -1
}

// fastBytes reads n bytes, or nil if n is negative. next is the position after
// them, or -1 on failure or if at is -1.
func fastBytes(b []byte, at, n int) (value []byte, next int) {
	switch {
	case at < 0 || n > len(b)-at:
		return nil, -1
	case n < 0:
		return nil, at
	}
	return b[at : at+n : at+n], at + n
}
