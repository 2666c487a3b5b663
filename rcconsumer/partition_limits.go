package rcconsumer

import (
	"math"
	"sync/atomic"
)

// fetchLimits holds the size limits of a Fetch, in bytes.
type fetchLimits struct {
	Response     int32
	Partition    int32
	PartitionSet bool // by the application
}

// turnBytes returns the fetched bytes of one partition that a poll may return. Read-ahead must
// not make polls larger, because applications size their timeouts by them.
func (l fetchLimits) turnBytes() int64 {
	if l.PartitionSet {
		return math.MaxInt64
	}
	return int64(l.Partition)
}

// sharedLimits holds limits that UpdateFetchMaxBytes changes at run time.
type sharedLimits struct{ current atomic.Pointer[fetchLimits] }

// Get returns the limits.
func (s *sharedLimits) Get() fetchLimits { return *s.current.Load() }

// Set stores the limits, raised to at least 1. A broker returns a whole batch
// for any positive limit, but a limit of 0 would stall the consumer.
func (s *sharedLimits) Set(l fetchLimits) {
	l.Response = max(1, l.Response)
	l.Partition = max(1, l.Partition)
	s.current.Store(&l)
}
