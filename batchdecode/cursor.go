package batchdecode

import "encoding/binary"

// cursor is a bounds-checked reader over a byte slice. Its error is sticky:
// after the first failure all reads return zero values, so a decoder can read
// every field and check err once.
type cursor struct {
	b  []byte
	at int

	failedAt int
	field    string // name of the field that failed, if any
	err      error
}

func (c *cursor) left() int { return len(c.b) - c.at }

// fail records the first error and its position, and skips the remaining input.
func (c *cursor) fail(at int, field string, err error) {
	if c.err == nil {
		c.failedAt = at
		c.field = field
		c.err = err
	}
	c.at = len(c.b)
}

func (c *cursor) int8(field string) int8 {
	if c.at >= len(c.b) {
		c.fail(c.at, field, errPastEnd)
		return 0
	}
	v := int8(c.b[c.at])
	c.at++
	return v
}

// varint reads a zigzag-encoded int32, with fast paths for the common one- and
// two-byte encodings.
func (c *cursor) varint(field string) int32 {
	var u uint32
	switch b := c.b[c.at:]; {
	case len(b) > 0 && b[0] < 0x80:
		u = uint32(b[0])
		c.at++
	case len(b) > 1 && b[1] < 0x80:
		u = uint32(b[0]&0x7f) | uint32(b[1])<<7
		c.at += 2
	default:
		u = uint32(c.uvarint(field, 1<<32-1))
	}
	return int32(u>>1) ^ -int32(u&1)
}

// varlong reads a zigzag-encoded int64.
func (c *cursor) varlong(field string) int64 {
	u := c.uvarint(field, 1<<64-1)
	return int64(u>>1) ^ -int64(u&1)
}

// uvarint reads an unsigned varint no greater than limit. Like Kafka, it accepts
// padding up to the type's maximum encoded length.
func (c *cursor) uvarint(field string, limit uint64) uint64 {
	u, n := binary.Uvarint(c.b[c.at:])
	switch {
	case n == 0:
		c.fail(c.at, field, errPastEnd)
		return 0
	case n < 0 || u > limit || limit < 1<<32 && n > binary.MaxVarintLen32:
		c.fail(c.at, field, errVarint)
		return 0
	}
	c.at += n
	return u
}

// bytes reads a length-prefixed byte slice. It returns nil for any negative
// length, as Kafka does, although Kafka writes only -1 for null.
func (c *cursor) bytes(lengthField string) []byte {
	from := c.at
	n := int(c.varint(lengthField))
	if n < 0 || c.err != nil {
		return nil
	}
	if n > c.left() {
		c.fail(from, lengthField, corruptf("%d with %d bytes left", n, c.left()))
		return nil
	}
	v := c.b[c.at : c.at+n : c.at+n]
	c.at += n
	return v
}

var (
	errPastEnd = corruptf("no bytes left")
	errVarint  = corruptf("varint too long or too large")
)
