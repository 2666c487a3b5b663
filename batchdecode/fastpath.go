package batchdecode

// nextFast decodes the next record in the common case of no headers and no varint
// wider than 28 bits. For any other record, including a corrupt one, it returns
// false without advancing, and the caller falls back to nextSlow. It may modify
// r either way.
//
// It halves the cost per record by keeping the position in a register and not
// tracking field names.
func (it *Records) nextFast(r *Record) bool {
	length, at := fastVarint(it.section, it.at)
	if at < 0 || length < 0 || length > len(it.section)-at {
		return false
	}
	b := it.section[:at+length]
	if at >= len(b) {
		return false
	}
	r.Attributes = int8(b[at])
	timestampDelta, at := fastVarint(b, at+1)
	delta, at := fastVarint(b, at)
	r.Key, at = fastBytes(b, at)
	r.Value, at = fastBytes(b, at)
	switch {
	case at < 0 || at != len(b)-1 || b[at] != 0: // the last byte must be a header count of 0
		return false
	case delta <= int(it.previousDelta) || delta > int(it.lastDelta):
		return false
	case it.read == it.count-1 && len(b) < len(it.section):
		return false
	}
	r.headers, r.headerCount = nil, 0
	r.Offset = it.baseOffset + int64(delta)
	r.Timestamp = it.baseTimestamp + int64(timestampDelta)
	if it.logAppendTime {
		r.Timestamp = it.appendTime
	}
	it.previousDelta = int32(delta)
	it.at = len(b)
	it.read++
	return true
}

// fastVarint reads a zigzag-encoded varint of at most 28 bits. next is the
// position after it, or -1 on failure or if at is -1.
func fastVarint(b []byte, at int) (value, next int) {
	u := uint(0)
	for shift := 0; shift < 28; shift += 7 {
		if uint(at) >= uint(len(b)) {
			return 0, -1
		}
		c := b[at]
		at++
		u |= uint(c&0x7f) << shift
		if c < 0x80 {
			return int(u>>1) ^ -int(u&1), at
		}
	}
	return 0, -1
}

// fastBytes reads a length-prefixed byte slice, which is nil if the length is
// negative. next is the position after it, or -1 on failure or if at is -1.
func fastBytes(b []byte, at int) (value []byte, next int) {
	n, at := fastVarint(b, at)
	switch {
	case at < 0 || n > len(b)-at:
		return nil, -1
	case n < 0:
		return nil, at
	}
	return b[at : at+n : at+n], at + n
}
