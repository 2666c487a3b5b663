package rcconsumer

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Isolation levels on the wire.
const (
	isolationUncommitted int8 = 0
	isolationCommitted   int8 = 1
)

// question is one partition of a ListOffsets request.
type question struct {
	key       key   // by topic name
	epoch     int32 // leader epoch of the asker, -1 to ask whoever leads
	timestamp int64
}

// ends is the answer of one leader, with every partition asked for.
type ends map[key]listed

func (p *partition) key() key { return key{topic: p.topic, partition: p.id} }

// listEnds is listOffsets for background requests, which yield to offset resets
// at a broker that throttles.
func (c *Consumer) listEnds(ctx context.Context, leader int32, isolation int8, of []question) (ends, error) {
	defer c.listing.enter(ctx, leader, false)()
	return c.listOffsets(ctx, leader, isolation, of)
}

// listOffsets sends one ListOffsets request to a leader, with kgo's timeout and
// without retries: kgo's retries would hold back all partitions while one fails.
// The error is that of the whole request.
func (c *Consumer) listOffsets(ctx context.Context, leader int32, isolation int8, of []question) (ends, error) {
	resp, err := endsRequest(isolation, of).RequestWith(ctx, c.cl.Broker(int(leader)))
	if err != nil {
		return nil, fmt.Errorf("ListOffsets to broker %d: %w", leader, err)
	}
	c.listing.note(leader, time.Duration(resp.ThrottleMillis)*time.Millisecond)
	if resp.Version < minListVersion {
		return nil, &VersionError{Request: "ListOffsets", Got: resp.Version, Need: minListVersion}
	}
	parts := make(map[key]*kmsg.ListOffsetsResponseTopicPartition, len(of))
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			parts[key{topic: t.Topic, partition: t.Partitions[i].Partition}] = &t.Partitions[i]
		}
	}
	results := make(ends, len(of))
	for _, q := range of {
		results[q.key] = q.result(parts[q.key], resp.Version)
	}
	return results, nil
}

// result reads one partition of a response. A special timestamp that the broker
// does not support finds nothing.
func (q question) result(p *kmsg.ListOffsetsResponseTopicPartition, version int16) listed {
	switch {
	case p == nil:
		return listed{offset: -1, epoch: -1, timestamp: -1, err: q.key.listError(errLeftOut)}
	case q.timestamp == timestampNewest && version < minNewestVersion,
		q.timestamp == timestampLocalStart && version < minLocalStartVersion:
		return listed{offset: -1, epoch: -1, timestamp: -1}
	default:
		return q.key.listedOf(p, q.timestamp >= 0 || q.timestamp == timestampNewest)
	}
}

func endsRequest(isolation int8, of []question) *kmsg.ListOffsetsRequest {
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = isolation
	topics := make(map[string]int)
	for _, q := range of {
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

func (k key) listError(err error) error {
	return fmt.Errorf("topic %s partition %d: list offsets: %w", k.topic, k.partition, err)
}
