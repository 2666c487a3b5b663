package rcconsumer

import (
	"context"
	"errors"
	"fmt"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// Isolation levels on the wire.
const (
	isolationUncommitted = broker.ReadUncommitted
	isolationCommitted   = broker.ReadCommitted
)

// listQuery is one partition of a ListOffsets request.
type listQuery struct {
	key       partition.Key
	epoch     int32 // current leader epoch, or -1 to skip the epoch check
	timestamp int64
}

// listResults has one entry for each partition in a ListOffsets request.
type listResults map[partition.Key]partition.ListedOffset

// listOffsetsBackground is like listOffsets, but yields to offset resets if the
// broker throttles.
func (c *Consumer) listOffsetsBackground(ctx context.Context, leader int32, isolation int8, queries []listQuery) (listResults, error) {
	defer c.listThrottles.Acquire(ctx, leader, false)()
	return c.listOffsets(ctx, leader, isolation, queries)
}

// listOffsets sends one ListOffsets request to a leader, with kgo's timeout. It
// bypasses kgo's retries, which would delay all partitions when one fails.
// Partition errors are returned in the results. The offset is -1 if the broker does
// not support a query's special timestamp.
func (c *Consumer) listOffsets(ctx context.Context, leader int32, isolation int8, queries []listQuery) (listResults, error) {
	sent := make([]broker.OffsetQuery, len(queries))
	for i, q := range queries {
		sent[i] = broker.OffsetQuery{TopicPartition: topicPartition(q.key), LeaderEpoch: q.epoch, Timestamp: q.timestamp}
	}
	listed, throttle, err := broker.ListOffsets(ctx, c.cl.Broker(int(leader)), isolation, sent)
	if old, ok := errors.AsType[*broker.VersionError](err); ok {
		return nil, (*VersionError)(old)
	}
	if err != nil {
		return nil, fmt.Errorf("ListOffsets to broker %d: %w", leader, err)
	}
	c.listThrottles.Record(leader, throttle)
	results := make(listResults, len(queries))
	for i, l := range listed {
		key := queries[i].key
		if l.Err != nil {
			l.Err = listError(key, l.Err)
		}
		results[key] = partition.ListedOffset{Offset: l.Offset, Epoch: l.LeaderEpoch, Timestamp: l.Timestamp, Err: l.Err}
	}
	return results, nil
}

func topicPartition(k partition.Key) broker.TopicPartition {
	return broker.TopicPartition{Topic: k.Topic, Partition: k.Partition}
}

func listError(k partition.Key, err error) error {
	return fmt.Errorf("topic %s partition %d: list offsets: %w", k.Topic, k.Partition, err)
}
