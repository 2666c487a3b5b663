package pass

import "github.com/twmb/franz-go/pkg/kgo"

// With one record in each batch, its allocations would cost more than its decoding. So uncompressed batches share
// their slabs: a record that the application retains keeps the whole response alive anyway. A compressed batch has
// slabs of its own, because a neighbour's would keep the response or another decompressed batch alive.

// sharedRecords is the size of a slab that small batches share.
const sharedRecords = 32

// sharedSlabs is the unused memory of the uncompressed batches so far. The zero value shares nothing.
type sharedSlabs struct {
	records  []kgo.Record
	headers  []kgo.RecordHeader
	expected int // the records of the batches that have yet to begin
}

// begin returns the memory for a batch of n records, and the room for later batches in a new slab.
func (s *sharedSlabs) begin(n int, compressed bool) (records []kgo.Record, headers []kgo.RecordHeader, spare int) {
	s.expected = max(0, s.expected-n)
	if compressed {
		return nil, nil, 0
	}
	return s.records, s.headers, min(s.expected, max(0, sharedRecords-n))
}

// end takes the memory that the batch has left.
func (s *sharedSlabs) end(records []kgo.Record, headers []kgo.RecordHeader, compressed bool) {
	switch {
	case s.expected == 0:
		// The next batch may be of another response, or follow a reset of the arena.
		*s = sharedSlabs{}
	case !compressed:
		s.records = records
		s.headers = headers
	}
}
