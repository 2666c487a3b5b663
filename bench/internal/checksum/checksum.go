// Package checksum proves which records a client delivered, in a few nanoseconds
// per record. The C and Java clients implement the same arithmetic.
package checksum

import (
	"bytes"
	"encoding/binary"
	"fmt"
)

const multiplier = 0x9e3779b97f4a7c15

// Content is a digest of a record's key, value and headers.
type Content uint64

// Of digests both lengths and the first and last 8 bytes of the value.
func Of(key, value []byte) Content {
	c := uint64(len(key))<<32 + uint64(len(value))
	if len(value) >= 8 {
		c += binary.LittleEndian.Uint64(value) + 3*binary.LittleEndian.Uint64(value[len(value)-8:])
	}
	return Content(c)
}

// Header adds a header's lengths and the last byte of its value.
func (c Content) Header(keyLen int, value []byte) Content {
	c = 31*c + Content(keyLen)<<16 + Content(len(value))<<8
	if len(value) > 0 {
		c += Content(value[len(value)-1])
	}
	return c
}

// Sum is the count and checksum of a set of records, in any order.
type Sum struct {
	Records  int64  `json:"records"`
	Checksum uint64 `json:"checksum"`
}

// Add adds a record.
func (s *Sum) Add(partition int32, offset int64, c Content) {
	x := (uint64(c) ^ (uint64(offset)*multiplier + uint64(partition))) * multiplier
	s.Records++
	s.Checksum += x ^ x>>32
}

// AddLine adds a printed record. It digests the 8 bytes after the first '#', the
// start of the value's ID, which are the same in all output formats.
func (s *Sum) AddLine(line []byte) {
	s.Records++
	if i := bytes.IndexByte(line, '#'); i >= 0 && len(line) > i+8 {
		s.Checksum += binary.LittleEndian.Uint64(line[i+1:])
	}
}

// Verify returns an error unless s equals want.
func (s Sum) Verify(want Sum) error {
	if s.Records != want.Records {
		return fmt.Errorf("delivered %d records, want %d", s.Records, want.Records)
	}
	if s.Checksum != want.Checksum {
		return fmt.Errorf("checksum is %016x, want %016x", s.Checksum, want.Checksum)
	}
	return nil
}
