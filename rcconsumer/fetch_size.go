package rcconsumer

import (
	"math"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

const (
	// unsetPartitionBytes is the value of kgo.FetchMaxPartitionBytes if the application
	// has not used that option. kgo reports only values, so its default would not do.
	unsetPartitionBytes = math.MinInt32
	// kgoPartitionBytes is kgo's default for that option.
	kgoPartitionBytes = 1 << 20
)

// limitsOf returns the limits in a client's options.
func limitsOf(cl *kgo.Client) partition.Limits {
	l := partition.Limits{Response: kgoopt.Value[int32](cl, kgo.FetchMaxBytes), Partition: kgoopt.Value[int32](cl, kgo.FetchMaxPartitionBytes)}
	l.PartitionSet = l.Partition != unsetPartitionBytes
	if !l.PartitionSet {
		l.Partition = min(kgoPartitionBytes, l.Response)
	}
	return l
}

// UpdateFetchMaxBytes replaces kgo.FetchMaxBytes and kgo.FetchMaxPartitionBytes
// for subsequent Fetch requests. Values below 1 are treated as 1, for which a broker returns
// one batch. [BufferBytes] still limits the request size. The call ends read-ahead, unless
// [ReadAheadConnections] is set.
func (c *Consumer) UpdateFetchMaxBytes(maxBytes, maxPartBytes int32) {
	c.limits.Set(partition.Limits{Response: maxBytes, Partition: maxPartBytes, PartitionSet: true})
	c.wakeFetchers() // a higher limit may make room for a partition
}
