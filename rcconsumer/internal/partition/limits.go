package partition

import (
	"cmp"
	"math"
	"sync/atomic"
)

// Limits holds the size limits of a Fetch, in bytes.
type Limits struct {
	Response     int32
	Partition    int32
	PartitionSet bool // by the application
}

// visitBytes returns the fetched bytes of one partition that a poll may return. Read-ahead and
// joined responses must not make polls larger, because applications size their timeouts by them.
func (l Limits) visitBytes(joined bool) int64 {
	if l.PartitionSet && !joined {
		return math.MaxInt64
	}
	return int64(l.Partition)
}

// SharedLimits holds limits that change at run time.
type SharedLimits struct {
	current atomic.Pointer[Limits] // from the options or UpdateFetchMaxBytes
	share   atomic.Int64           // 0, or below the limit per partition at the time of SetShare
}

// Share returns a lower limit per partition, or 0.
func (s *SharedLimits) Share() int64 { return s.share.Load() }

// SetShare sets that limit, or removes it if it is not lower.
func (s *SharedLimits) SetShare(bytes int64) {
	if bytes >= int64(s.Get().Partition) {
		s.share.Store(0)
	} else {
		s.share.Store(max(1, bytes))
	}
}

// partitionBytes returns the limit of a partition, given its fetchsched.Partition.Earned.
func (s *SharedLimits) partitionBytes(earned int64) int64 {
	limit := int64(s.Get().Partition)
	return min(limit, max(earned, cmp.Or(s.Share(), limit)))
}

// Get returns the limits.
func (s *SharedLimits) Get() Limits { return *s.current.Load() }

// Set stores the limits, raised to at least 1. A broker returns a whole batch
// for any positive limit, but a limit of 0 would stall the consumer.
func (s *SharedLimits) Set(l Limits) {
	l.Response = max(1, l.Response)
	l.Partition = max(1, l.Partition)
	s.current.Store(&l)
}
