// Package broker holds Kafka's rules for the requests that read a partition: Metadata,
// ListOffsets, Fetch and DescribeConfigs. It also decides whether empty responses prove a
// compacted tail, finds out whether every coordinator is up, and classifies errors.
//
// Retries and timeouts are the caller's, and it parses no batch.
// An error return is that of a whole request. An error of one topic or partition is part
// of the result, and does not affect the others.
package broker

import "time"

// Isolation levels on the wire.
const (
	ReadUncommitted int8 = 0
	ReadCommitted   int8 = 1
)

// TopicPartition identifies a partition.
type TopicPartition struct {
	Topic     string
	Partition int32
}

func millis(ms int32) time.Duration { return time.Duration(ms) * time.Millisecond }
