// Package testhook gives the tests of other packages a consumer's private state and options. Package rcconsumer sets its functions.
package testhook

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/neighbour"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// Consumer is an *rcconsumer.Consumer, which this package cannot import.
type Consumer interface{ AllowRebalance() }

var (
	// FetchOffset returns a partition's fetch offset, or -1 if it is not assigned.
	FetchOffset func(c Consumer, topic string, id int32) int64
	// HoldsRanges reports whether a consumer that shares c's read-ahead memory has a range in flight
	// or cached. Call it only while all of them are blocked.
	HoldsRanges func(c Consumer) bool
	// WithheldBytes returns the part of BufferBytes that waits for markers take from responses.
	WithheldBytes func(c Consumer) int64
	// Evict drops a partition's buffered records, as memory pressure does.
	Evict func(c Consumer, topic string, id int32)
	// TopicsWithHistory returns the number of topics whose logs or IDs are remembered.
	TopicsWithHistory func(c Consumer) int
	// Parked returns the number of partitions that fetchers skip.
	Parked func(c Consumer) int
	// IgnorePositions has the effect of records that no getter has followed.
	IgnorePositions func(c Consumer)
	// Work returns the sum over the assigned partitions.
	Work func(c Consumer) partition.Work
	// InProcess returns an option that replaces the process-wide state of read-ahead, with memory of its own.
	InProcess func(*neighbour.Process) kgo.Opt
	// SeparateWaitPool returns an option that replaces the process-wide room for waits. It must precede PrefetchBytes.
	SeparateWaitPool func() kgo.Opt
	// TinyPrefetch is PrefetchBytes with responses of n bytes, for small logs.
	TinyPrefetch func(n int64) kgo.Opt
)
