package rcconsumer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// Special timestamps of ListOffsets.
const (
	timestampEnd        = -1
	timestampStart      = -2
	timestampNewest     = -3
	timestampLocalStart = -4
)

// minListVersion is the first ListOffsets version that supports isolation levels.
const minListVersion = 2

// minNewestVersion is the first version that supports timestampNewest (KIP-734).
const minNewestVersion = 7

// minLocalStartVersion is the first version that supports timestampLocalStart
// (KIP-405).
const minLocalStartVersion = 8

// listedOffset is the result of a listQuery.
type listedOffset struct {
	offset    int64
	epoch     int32
	timestamp int64
	err       error
}

// plus adds n to the offset and clears the epoch, which no longer applies.
func (l listedOffset) plus(n int64) listedOffset {
	if n != 0 {
		l.offset, l.epoch = kgoopt.SaturatingAdd(l.offset, n), -1
	}
	return l
}

// clamp limits the offset to [lo, hi].
func (l listedOffset) clamp(lo, hi listedOffset) listedOffset {
	if l.offset > hi.offset {
		l = hi
	}
	if l.offset < lo.offset {
		l = lo
	}
	return l
}

var errNegativeOffset = errors.New("ListOffsets returned a negative offset")

// parseListedOffset parses one partition of a response. A negative offset is
// valid only for a lookup by timestamp.
func (k partitionKey) parseListedOffset(p *kmsg.ListOffsetsResponseTopicPartition, byTime bool) listedOffset {
	err := kerr.ErrorForCode(p.ErrorCode)
	if err == nil && p.Offset < 0 && !byTime {
		err = errNegativeOffset
	}
	if err != nil {
		return listedOffset{offset: -1, epoch: -1, timestamp: -1, err: k.listError(err)}
	}
	return listedOffset{offset: p.Offset, epoch: p.LeaderEpoch, timestamp: p.Timestamp}
}

// Isolation levels on the wire.
const (
	isolationUncommitted int8 = 0
	isolationCommitted   int8 = 1
)

// listQuery is one partition of a ListOffsets request.
type listQuery struct {
	key       partitionKey
	epoch     int32 // current leader epoch, or -1 to skip the epoch check
	timestamp int64
}

// listResults has one entry for each partition in a ListOffsets request.
type listResults map[partitionKey]listedOffset

// listOffsetsBackground is like listOffsets, but yields to offset resets if the
// broker throttles.
func (c *Consumer) listOffsetsBackground(ctx context.Context, leader int32, isolation int8, queries []listQuery) (listResults, error) {
	defer c.listThrottles.Acquire(ctx, leader, false)()
	return c.listOffsets(ctx, leader, isolation, queries)
}

// listOffsets sends one ListOffsets request to a leader, with kgo's timeout. It
// bypasses kgo's retries, which would delay all partitions when one fails.
// Partition errors are returned in the results.
func (c *Consumer) listOffsets(ctx context.Context, leader int32, isolation int8, queries []listQuery) (listResults, error) {
	resp, err := newListOffsetsRequest(isolation, queries).RequestWith(ctx, c.cl.Broker(int(leader)))
	if err != nil {
		return nil, fmt.Errorf("ListOffsets to broker %d: %w", leader, err)
	}
	c.listThrottles.Record(leader, time.Duration(resp.ThrottleMillis)*time.Millisecond)
	if resp.Version < minListVersion {
		return nil, &VersionError{Request: "ListOffsets", Got: resp.Version, Need: minListVersion}
	}
	parts := make(map[partitionKey]*kmsg.ListOffsetsResponseTopicPartition, len(queries))
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			parts[partitionKey{topic: t.Topic, partition: t.Partitions[i].Partition}] = &t.Partitions[i]
		}
	}
	results := make(listResults, len(queries))
	for _, q := range queries {
		results[q.key] = q.result(parts[q.key], resp.Version)
	}
	return results, nil
}

// result parses one partition of a response. The offset is -1 if the broker does
// not support the query's special timestamp.
func (q listQuery) result(p *kmsg.ListOffsetsResponseTopicPartition, version int16) listedOffset {
	switch {
	case p == nil:
		return listedOffset{offset: -1, epoch: -1, timestamp: -1, err: q.key.listError(errPartitionOmitted)}
	case q.timestamp == timestampNewest && version < minNewestVersion,
		q.timestamp == timestampLocalStart && version < minLocalStartVersion:
		return listedOffset{offset: -1, epoch: -1, timestamp: -1}
	default:
		return q.key.parseListedOffset(p, q.timestamp >= 0 || q.timestamp == timestampNewest)
	}
}

func newListOffsetsRequest(isolation int8, queries []listQuery) *kmsg.ListOffsetsRequest {
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = isolation
	topics := make(map[string]int)
	for _, q := range queries {
		i, ok := topics[q.key.topic]
		if !ok {
			i = len(req.Topics)
			topics[q.key.topic] = i
			t := kmsg.NewListOffsetsRequestTopic()
			t.Topic = q.key.topic
			req.Topics = append(req.Topics, t)
		}
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.CurrentLeaderEpoch, p.Timestamp = q.key.partition, q.epoch, q.timestamp
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, p)
	}
	return req
}

func (k partitionKey) listError(err error) error {
	return fmt.Errorf("topic %s partition %d: list offsets: %w", k.topic, k.partition, err)
}
