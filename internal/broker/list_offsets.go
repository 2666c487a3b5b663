package broker

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Special timestamps of ListOffsets.
const (
	Latest        = -1 // the high watermark, or the LSO at read_committed
	Earliest      = -2 // the log start offset
	MaxTimestamp  = -3 // the record with the largest timestamp
	EarliestLocal = -4 // the first offset that is not only in tiered storage
)

// The first ListOffsets versions that support each feature. An older broker ignores the
// isolation level, and takes a special timestamp for a point in time.
const (
	minListIsolation = 2
	minMaxTimestamp  = 7 // KIP-734
	minEarliestLocal = 8 // KIP-405
)

// ErrNegativeOffset is a response without an offset to a query that always has one.
var ErrNegativeOffset = errors.New("ListOffsets returned a negative offset")

// OffsetQuery is one partition of a ListOffsets request.
type OffsetQuery struct {
	TopicPartition
	// LeaderEpoch is that of [Leader]. With -1, a former leader may respond with stale offsets.
	LeaderEpoch int32
	Timestamp   int64 // in Unix milliseconds, or a special one
}

// ListedOffset is the result of an [OffsetQuery]. Its numbers are -1 if Err is set, if no
// record matches a search, or if the broker does not support the special timestamp.
type ListedOffset struct {
	Offset      int64
	LeaderEpoch int32
	Timestamp   int64
	Err         error
}

func noOffset(err error) ListedOffset {
	return ListedOffset{Offset: -1, LeaderEpoch: -1, Timestamp: -1, Err: err}
}

// ListOffsets sends one request to a leader, and returns a result for each query, in the
// same order. The queries must have different partitions. If the whole request fails, every
// result has its error.
func ListOffsets(ctx context.Context, to kmsg.Requestor, isolation int8, queries []OffsetQuery) (listed []ListedOffset, throttle time.Duration, err error) {
	listed = make([]ListedOffset, len(queries))
	resp, err := newListOffsetsRequest(isolation, queries).RequestWith(ctx, to)
	if err == nil && resp.Version < minListIsolation {
		err = &VersionError{Request: "ListOffsets", Got: resp.Version, Need: minListIsolation}
	}
	if err != nil {
		for i := range listed {
			listed[i] = noOffset(err)
		}
		return listed, 0, err
	}
	partitions := make(map[TopicPartition]*kmsg.ListOffsetsResponseTopicPartition, len(queries))
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			partitions[TopicPartition{t.Topic, t.Partitions[i].Partition}] = &t.Partitions[i]
		}
	}
	for i, q := range queries {
		listed[i] = q.result(partitions[q.TopicPartition], resp.Version)
	}
	return listed, millis(resp.ThrottleMillis), nil
}

func newListOffsetsRequest(isolation int8, queries []OffsetQuery) *kmsg.ListOffsetsRequest {
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = isolation
	positions := make(map[string]int)
	for _, q := range queries {
		i, ok := positions[q.Topic]
		if !ok {
			i = len(req.Topics)
			positions[q.Topic] = i
			req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: q.Topic})
		}
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition = q.Partition
		p.CurrentLeaderEpoch = q.LeaderEpoch
		p.Timestamp = q.Timestamp
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, p)
	}
	return req
}

// result parses one partition of a response, which is nil if the broker omitted it.
func (q OffsetQuery) result(p *kmsg.ListOffsetsResponseTopicPartition, version int16) ListedOffset {
	search := q.Timestamp >= 0 || q.Timestamp == MaxTimestamp
	switch {
	case p == nil:
		return noOffset(ErrOmitted)
	case q.Timestamp == MaxTimestamp && version < minMaxTimestamp,
		q.Timestamp == EarliestLocal && version < minEarliestLocal:
		return noOffset(nil)
	case p.ErrorCode != 0:
		return noOffset(kerr.ErrorForCode(p.ErrorCode))
	case p.Offset < 0 && !search:
		return noOffset(ErrNegativeOffset)
	default:
		return ListedOffset{Offset: p.Offset, LeaderEpoch: p.LeaderEpoch, Timestamp: p.Timestamp}
	}
}
