package fetchplan

import (
	"context"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/fetchtap"
	"example.com/readcommitted/rcconsumer/internal/partition"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/recycle"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/fetchsession"
)

// Options holds the consumer's options that every Fetch has.
type Options struct {
	Rack            string
	ReadUncommitted bool
}

// Request is a Fetch whose read timeout does not depend on its max wait.
type Request struct {
	*kmsg.FetchRequest
	byName  bool          // a topic ID is unknown
	timeout time.Duration // kgo adds it to RequestTimeoutOverhead
}

// MaxVersion implements kmsg.Request.
func (f Request) MaxVersion() int16 {
	if f.byName {
		return partition.MaxVersionWithoutIDs
	}
	return f.FetchRequest.MaxVersion()
}

// Timeout implements kmsg.TimeoutRequest.
func (f Request) Timeout() int32 { return int32(min(f.timeout.Milliseconds(), math.MaxInt32)) }

// SetTimeout only completes kmsg.TimeoutRequest.
func (Request) SetTimeout(int32) {}

// Request builds a Fetch. session may be nil. kgo adds timeout to its RequestTimeoutOverhead.
func (pl *Plan) Request(o Options, session *fetchsession.Session, limits *fetchsched.Request, timeout time.Duration) Request {
	req := kmsg.NewPtrFetchRequest()
	maxWait, minBytes := limits.Wait()
	req.MaxWaitMillis = int32(maxWait.Milliseconds())
	req.MinBytes = int32(minBytes)
	req.MaxBytes = int32(limits.MaxBytes.Value)
	if !pl.omitRack {
		req.Rack = o.Rack
	}
	if !o.ReadUncommitted && !pl.ReadsUncommitted() {
		req.IsolationLevel = broker.ReadCommitted
	}
	if session != nil {
		session.Begin(req)
		defer session.Finish(req)
	}
	topics := make(map[string]int)
	p := kmsg.NewFetchRequestTopicPartition()
	for i := range pl.Targets {
		target := &pl.Targets[i]
		k := target.Partition.Key()
		p.Partition = k.Partition
		p.CurrentLeaderEpoch = target.Epoch
		p.FetchOffset = target.Offset
		p.PartitionMaxBytes = int32(partitionBytes(target, limits))
		if session != nil {
			var changed bool
			target.Cached, changed = session.Add(k.Topic, target.TopicID, &p)
			if !changed {
				continue
			}
		}
		at, ok := topics[k.Topic]
		if !ok || (!pl.ByName && req.Topics[at].TopicID != target.TopicID) { // partitions adopt the ID of a recreated topic one by one
			at = len(req.Topics)
			topics[k.Topic] = at
			t := kmsg.NewFetchRequestTopic()
			t.Topic = k.Topic
			t.TopicID = target.TopicID
			if at == 0 { // often the only topic
				t.Partitions = make([]kmsg.FetchRequestTopicPartition, 0, len(pl.Targets)-i)
			}
			req.Topics = append(req.Topics, t)
		}
		req.Topics[at].Partitions = append(req.Topics[at].Partitions, p)
	}
	return Request{req, pl.ByName, timeout}
}

// partitionBytes returns the size limit of a target.
func partitionBytes(target *partition.Target, limits *fetchsched.Request) int64 {
	limit := limits.Raise(limits.LimitOf(target.Earned), target.TurnBytes)
	if target.MaxBytes == 0 {
		return limit
	}
	// A broker counts only the bytes within this limit towards the minimum, and the other partitions may be idle.
	_, minBytes := limits.Wait()
	return min(limit, max(target.MaxBytes, minBytes))
}

// Send uses a kgo client's single fetch connection to the broker. A broker serves a
// connection's requests one at a time, so callers keep only one Fetch in flight
// on it. Cancelling ctx closes the connection. tap may be nil. The buffer is nil unless the
// response is in reusable memory.
func (f Request) Send(ctx context.Context, to kmsg.Requestor, tap *fetchtap.Tap) (*kmsg.FetchResponse, *recycle.Buffer, error) {
	if tap != nil {
		return tap.Fetch(ctx, to, f)
	}
	resp, err := to.Request(ctx, f)
	if err != nil {
		return nil, nil, err
	}
	return resp.(*kmsg.FetchResponse), nil, nil //nolint:forcetypeassert // kgo returns the matching response type
}
