package rcconsumer

import (
	"math"
	"sync/atomic"
)

// fetchLimits holds the size limits of a Fetch, in bytes.
type fetchLimits struct {
	response     int32
	partition    int32
	partitionSet bool // by the application
}

// turnBytes returns the fetched bytes of one partition that a poll may return. Read-ahead must
// not make polls larger, because applications size their timeouts by them.
func (l fetchLimits) turnBytes() int64 {
	if l.partitionSet {
		return math.MaxInt64
	}
	return int64(l.partition)
}

// sharedLimits holds limits that UpdateFetchMaxBytes changes at run time.
type sharedLimits struct{ current atomic.Pointer[fetchLimits] }

// get returns the limits.
func (s *sharedLimits) get() fetchLimits { return *s.current.Load() }

// set stores the limits, raised to at least 1. A broker returns a whole batch
// for any positive limit, but a limit of 0 would stall the consumer.
func (s *sharedLimits) set(l fetchLimits) {
	l.response = max(1, l.response)
	l.partition = max(1, l.partition)
	s.current.Store(&l)
}
