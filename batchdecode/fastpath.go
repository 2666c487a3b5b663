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

// nextFast decodes the next record if it is valid and has no varint wider than
// 28 bits. Otherwise it returns false without advancing, and the caller falls
// back to nextSlow. It may modify r either way, but leaves storing the key and
// value to the caller.
//
// It keeps the position in a register and does not track field names. After a
// failure the position is -1, which makes all later reads fail.
func (it *Records) nextFast(r *Record) (key, value []byte, ok bool) {
	length, at := fastVarint(it.section, it.at)
	if at < 0 || length <= 0 || length > len(it.section)-at {
		return nil, nil, false
	}
	b := it.section[:at+length]
	r.Attributes = int8(b[at])
	timestampDelta, at := fastVarint(b, at+1)
	delta, at := fastVarint(b, at)
	n, at := fastVarint(b, at)
	key, at = fastBytes(b, at, n)
	n, at = fastVarint(b, at)
	value, at = fastBytes(b, at, n)
	r.headerCount, at = fastVarint(b, at)
	if r.headerCount > 0 {
		r.headers = b[at:len(b):len(b)]
		at = skipHeaders(b, at, r.headerCount)
	} else if r.headers != nil {
		r.headers = nil
	}
	switch {
	case at != len(b) || r.headerCount < 0:
		return nil, nil, false
	case delta <= int(it.previousDelta) || delta > int(it.lastDelta):
		return nil, nil, false
	case it.read == it.count-1 && len(b) < len(it.section):
		return nil, nil, false
	}
	r.Offset = it.baseOffset + int64(delta)
	r.Timestamp = it.baseTimestamp + int64(timestampDelta)
	if it.logAppendTime {
		r.Timestamp = it.appendTime
	}
	it.previousDelta = int32(delta)
	it.at = len(b)
	it.read++
	return key, value, true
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
