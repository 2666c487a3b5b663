package lag

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// Isolation levels and ListOffsets timestamps.
const (
	readUncommitted, readCommitted int8  = 0, 1
	latest, earliest               int64 = -1, -2
)

var errOmitted = errors.New("missing from the response")

// topics holds topics by name. It is filled by raw requests, because kadm
// abandons a whole response at the first authorization error.
type topics map[string]topic

type topic struct {
	partitions map[int32]*partition
	err        error
}

type partition struct {
	topic             string
	topicID           [16]byte
	index, leader     int32
	logStart, lso, hw int64
	err               error
}

func describeTopics(ctx context.Context, client *kgo.Client, names []string) topics {
	if len(names) == 0 {
		return nil // the request would select all topics
	}
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, client)
	described := topics{}
	for _, name := range names {
		described[name] = topic{err: wrap("Metadata", cmp.Or(err, errOmitted))}
	}
	if err != nil {
		return described
	}
	for _, t := range resp.Topics {
		if t.Topic != nil && (t.ErrorCode != 0 || len(t.Partitions) > 0) {
			described[*t.Topic] = newTopic(t)
		}
	}
	return described
}

func newTopic(meta kmsg.MetadataResponseTopic) topic {
	t := topic{partitions: map[int32]*partition{}, err: wrap("Metadata", kerr.ErrorForCode(meta.ErrorCode))}
	for _, m := range meta.Partitions {
		p := &partition{topic: *meta.Topic, topicID: meta.TopicID, index: m.Partition, leader: m.Leader}
		if m.Leader < 0 {
			p.err = errors.New("partition has no leader")
		}
		t.partitions[p.index] = p
	}
	return t
}

// loadOffsets sets the offsets or the error of every partition. It requests the
// LSO last, so that records written in between do not appear to be held back.
func (ts topics) loadOffsets(ctx context.Context, client *kgo.Client) {
	ts.listOffsets(ctx, client, earliest, readUncommitted, func(p *partition, offset int64) { p.logStart = offset })
	ts.listOffsets(ctx, client, latest, readUncommitted, func(p *partition, offset int64) { p.hw = offset })
	ts.listOffsets(ctx, client, latest, readCommitted, func(p *partition, offset int64) { p.lso, p.hw = offset, max(p.hw, offset) })
}

// listOffsets requests one offset of each partition that has not failed yet.
func (ts topics) listOffsets(ctx context.Context, client *kgo.Client, timestamp int64, isolation int8, set func(*partition, int64)) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = isolation
	for name, t := range ts {
		requested := kmsg.ListOffsetsRequestTopic{Topic: name}
		for _, p := range t.partitions {
			if p.err == nil {
				rp := kmsg.NewListOffsetsRequestTopicPartition()
				rp.Partition, rp.Timestamp = p.index, timestamp
				requested.Partitions = append(requested.Partitions, rp)
			}
		}
		if len(requested.Partitions) > 0 {
			req.Topics = append(req.Topics, requested)
		}
	}
	if len(req.Topics) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	ts.fail(req, errOmitted) // until a response says otherwise
	for _, shard := range client.RequestSharded(ctx, req) {
		if resp, ok := shard.Resp.(*kmsg.ListOffsetsResponse); ok && shard.Err == nil {
			ts.apply(resp, set)
		} else if failed, ok := shard.Req.(*kmsg.ListOffsetsRequest); ok {
			ts.fail(failed, cmp.Or(shard.Err, errOmitted))
		}
	}
}

func (ts topics) fail(req *kmsg.ListOffsetsRequest, err error) {
	err = wrap("ListOffsets", err)
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			ts[t.Topic].partitions[p.Partition].err = err
		}
	}
}

func (ts topics) apply(resp *kmsg.ListOffsetsResponse, set func(*partition, int64)) {
	for _, t := range resp.Topics {
		for _, listed := range t.Partitions {
			if p := ts[t.Topic].partitions[listed.Partition]; p != nil && (listed.ErrorCode != 0 || listed.Offset >= 0) {
				p.err = wrap("ListOffsets", kerr.ErrorForCode(listed.ErrorCode))
				set(p, listed.Offset)
			}
		}
	}
}
