package rcconsumer

import (
	"math"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

const (
	// unsetPartitionBytes is the value of kgo.FetchMaxPartitionBytes if the application
	// has not used that option. kgo reports only values, so its default would not do.
	unsetPartitionBytes = math.MinInt32
	// kgoPartitionBytes is kgo's default for that option.
	kgoPartitionBytes = 1 << 20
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

func (s *sharedLimits) get() fetchLimits { return *s.current.Load() }

// set stores the limits, raised to at least 1. A broker returns a whole batch
// for any positive limit, but a limit of 0 would stall the consumer.
func (s *sharedLimits) set(l fetchLimits) {
	l.response = max(1, l.response)
	l.partition = max(1, l.partition)
	s.current.Store(&l)
}

// limitsOf returns the limits in a client's options.
func limitsOf(cl *kgo.Client) fetchLimits {
	l := fetchLimits{response: kgoopt.Value[int32](cl, kgo.FetchMaxBytes), partition: kgoopt.Value[int32](cl, kgo.FetchMaxPartitionBytes)}
	l.partitionSet = l.partition != unsetPartitionBytes
	if !l.partitionSet {
		l.partition = min(kgoPartitionBytes, l.response)
	}
	return l
}

// UpdateFetchMaxBytes replaces kgo.FetchMaxBytes and kgo.FetchMaxPartitionBytes
// for subsequent Fetch requests. Values below 1 are treated as 1, for which a broker returns
// one batch. [BufferBytes] still limits the request size. The call ends read-ahead, unless
// [ReadAheadConnections] is set.
func (c *Consumer) UpdateFetchMaxBytes(maxBytes, maxPartBytes int32) {
	c.limits.set(fetchLimits{response: maxBytes, partition: maxPartBytes, partitionSet: true})
	c.wakeFetchers() // a higher limit may make room for a partition
}
