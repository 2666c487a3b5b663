package rcpostgres

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

// copiesOf returns the records for one call of Apply or Reject. Apply may decode a record in place, and then get it again
// in a smaller batch. The worker could not restore it, because all of those calls are within one of its own.
//
// The application may keep the copies, so their buffer is never reused.
func copiesOf(records []*kgo.Record) []*kgo.Record {
	size := 0
	for _, r := range records {
		size += len(r.Key) + len(r.Value)
		for _, h := range r.Headers {
			size += len(h.Value)
		}
	}
	buffer := make([]byte, 0, size)
	clone := func(b []byte) []byte {
		if b == nil { // a tombstone is not an empty value
			return nil
		}
		first := len(buffer)
		buffer = append(buffer, b...)
		return slices.Clip(buffer[first:]) // or an append would overwrite the next field
	}

	copies, pointers := make([]kgo.Record, len(records)), make([]*kgo.Record, len(records))
	for i, r := range records {
		c := &copies[i]
		*c = *r
		c.Key = clone(r.Key)
		c.Value = clone(r.Value)
		c.Headers = slices.Clone(r.Headers)
		for j, h := range r.Headers {
			c.Headers[j].Value = clone(h.Value)
		}
		pointers[i] = c
	}
	return pointers
}
