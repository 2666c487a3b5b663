package broker

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	minFetchIsolation = 4  // the first version with an isolation level
	maxFetchByName    = 12 // later versions identify a topic only by its ID
	minClientThrottle = 8  // the first version at which the client waits, not the broker (KIP-219)
)

// ErrThrottled is the result of every partition of a throttled Fetch. It is no failure:
// the caller repeats the request after [Throttles.Wait], and counts no stall.
var ErrThrottled = errors.New("throttled by a quota")

// FetchRequest is a Fetch request without a session. Its MinBytes is 0, so MaxWait limits
// only reads from tiered storage.
type FetchRequest struct {
	Isolation  int8
	MaxBytes   int32
	MaxWait    time.Duration
	Partitions []FetchQuery // all different
	// KeepPartitionLimits sends a partition's limit even if it exceeds MaxBytes. The protocol allows
	// that, but some brokers reject it, so it is only for testing a broker.
	KeepPartitionLimits bool
}

// FetchQuery is one partition of a [FetchRequest].
type FetchQuery struct {
	TopicPartition
	TopicID     [16]byte // zero if the cluster has none
	LeaderEpoch int32    // that of [Leader]
	Offset      int64
	MaxBytes    int32
}

// FetchResult is a Fetch response.
type FetchResult struct {
	// Throttle is positive if the client has exceeded a quota.
	Throttle time.Duration
	// Bytes is the size of the record data of all partitions.
	Bytes int

	partitions map[TopicPartition]*kmsg.FetchResponseTopicPartition
	withheld   bool
	delayed    bool // the broker has already waited for Throttle
}

// Throttled reports whether a quota made the broker withhold the records. Kafka then sends a response
// without partitions, and other brokers send empty partitions. Neither says anything about the log.
func (r FetchResult) Throttled() bool { return r.withheld }

// Partition returns one partition of the response, or else its Kafka error, [ErrThrottled]
// or [ErrOmitted].
func (r FetchResult) Partition(tp TopicPartition) (*kmsg.FetchResponseTopicPartition, error) {
	switch p := r.partitions[tp]; {
	case r.Throttled():
		return nil, ErrThrottled
	case p == nil:
		return nil, ErrOmitted
	case p.ErrorCode != 0:
		return nil, kerr.ErrorForCode(p.ErrorCode)
	default:
		return p, nil
	}
}

// Fetch sends one request to a leader.
func Fetch(ctx context.Context, to kmsg.Requestor, r FetchRequest) (FetchResult, error) {
	req, names := r.encode()
	raw, err := to.Request(ctx, req)
	if err != nil {
		return FetchResult{}, err
	}
	resp := raw.(*kmsg.FetchResponse)
	if resp.Version < minFetchIsolation {
		return FetchResult{}, &VersionError{Request: "Fetch", Got: resp.Version, Need: minFetchIsolation}
	}
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return FetchResult{}, err
	}
	result := FetchResult{
		Throttle:   millis(resp.ThrottleMillis),
		partitions: make(map[TopicPartition]*kmsg.FetchResponseTopicPartition, len(r.Partitions)),
	}
	for _, t := range resp.Topics {
		if resp.Version > maxFetchByName {
			t.Topic = names[t.TopicID]
		}
		for i := range t.Partitions {
			p := &t.Partitions[i]
			result.partitions[TopicPartition{t.Topic, p.Partition}] = p
			result.Bytes += len(p.RecordBatches)
		}
	}
	result.withheld = result.Throttle > 0 && result.Bytes == 0 && r.expectsRecords(result)
	// A newer broker withholds the response and mutes the connection at every version.
	result.delayed = resp.Version < minClientThrottle && !result.Throttled()
	return result, nil
}

// expectsRecords reports whether a response lacks all partitions, or shows that one was fetched below its end offset.
func (r FetchRequest) expectsRecords(result FetchResult) bool {
	for _, q := range r.Partitions {
		p := result.partitions[q.TopicPartition]
		if p == nil || p.ErrorCode != 0 {
			continue
		}
		end := p.HighWatermark
		if r.Isolation == ReadCommitted && p.LastStableOffset >= 0 {
			end = p.LastStableOffset
		}
		if q.Offset < end {
			return true
		}
	}
	return len(result.partitions) == 0
}

// encode returns the request, and the name of each topic ID in it.
func (r FetchRequest) encode() (kmsg.Request, map[[16]byte]string) {
	req := kmsg.NewPtrFetchRequest()
	req.IsolationLevel = r.Isolation
	req.MaxBytes = r.MaxBytes
	req.MaxWaitMillis = int32(r.MaxWait.Milliseconds())
	positions := make(map[string]int)
	names := make(map[[16]byte]string)
	for _, q := range r.Partitions {
		i, ok := positions[q.Topic]
		if !ok {
			i = len(req.Topics)
			positions[q.Topic] = i
			names[q.TopicID] = q.Topic
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: q.Topic, TopicID: q.TopicID})
		}
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition = q.Partition
		p.CurrentLeaderEpoch = q.LeaderEpoch
		p.FetchOffset = q.Offset
		p.PartitionMaxBytes = q.MaxBytes
		if !r.KeepPartitionLimits {
			p.PartitionMaxBytes = min(q.MaxBytes, r.MaxBytes)
		}
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, p)
	}
	if _, withoutID := names[[16]byte{}]; withoutID {
		return fetchByName{req}, names
	}
	return req, names
}

// fetchByName is a Fetch request with a topic that has no ID.
type fetchByName struct{ *kmsg.FetchRequest }

func (fetchByName) MaxVersion() int16 { return maxFetchByName }
