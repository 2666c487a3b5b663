package partition

import (
	"math"
	"sync/atomic"
)

// Limits holds the size limits of a Fetch, in bytes.
type Limits struct {
	Response     int32
	Partition    int32
	PartitionSet bool // by the application
}

// turnBytes returns the fetched bytes of one partition that a poll may return. Read-ahead must
// not make polls larger, because applications size their timeouts by them.
func (l Limits) turnBytes() int64 {
	if l.PartitionSet {
		return math.MaxInt64
	}
	return int64(l.Partition)
}

// SharedLimits holds limits that UpdateFetchMaxBytes changes at run time.
type SharedLimits struct{ current atomic.Pointer[Limits] }

// Get returns the limits.
func (s *SharedLimits) Get() Limits { return *s.current.Load() }

// Set stores the limits, raised to at least 1. A broker returns a whole batch
// for any positive limit, but a limit of 0 would stall the consumer.
func (s *SharedLimits) Set(l Limits) {
	l.Response = max(1, l.Response)
	l.Partition = max(1, l.Partition)
	s.current.Store(&l)
}
