package rcconsumer_test

import (
	"errors"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// epochQuery is one partition of an OffsetForLeaderEpoch request.
type epochQuery struct {
	partition, node int32
	current, epoch  int32 // CurrentLeaderEpoch and LeaderEpoch
	replica         int32
	version         int16
	nth             int // number of earlier queries
}

// epochStub controls and records OffsetForLeaderEpoch requests. It is guarded by
// testEnv.mu.
type epochStub struct {
	// handler overrides the response. If it is nil or returns nil, the response
	// reports no truncation.
	handler func(epochQuery) *kmsg.OffsetForLeaderEpochResponseTopicPartition
	blocked map[int32]chan struct{} // by broker; responses wait until the channel is closed
	// omit is the number of initial queries to omit from the responses.
	omit     int
	queries  []epochQuery
	requests int
}

type epochEnds = map[int32]*kmsg.OffsetForLeaderEpochResponseTopicPartition

func (env *testEnv) onOffsetForLeaderEpoch(kreq kmsg.Request) (kmsg.Response, error, bool) {
	env.KeepControl()
	req := kreq.(*kmsg.OffsetForLeaderEpochRequest)
	node := env.CurrentNode()
	env.mu.Lock()
	env.epochs.requests++
	hold := env.epochs.blocked[node]
	resp := env.epochResponse(req, node)
	env.mu.Unlock()
	if hold != nil {
		done := false
		env.SleepControl(func() {
			select {
			case <-hold:
			case <-env.done:
				done = true
			}
		})
		if done {
			return nil, errors.New("test finished"), true
		}
		env.KeepControl()
	}
	return resp, nil, true
}

func (env *testEnv) epochResponse(req *kmsg.OffsetForLeaderEpochRequest, node int32) *kmsg.OffsetForLeaderEpochResponse {
	resp := req.ResponseKind().(*kmsg.OffsetForLeaderEpochResponse)
	for _, rt := range req.Topics {
		st := kmsg.NewOffsetForLeaderEpochResponseTopic()
		st.Topic = rt.Topic
		for _, rp := range rt.Partitions {
			q := epochQuery{
				partition: rp.Partition, node: node, current: rp.CurrentLeaderEpoch, epoch: rp.LeaderEpoch,
				replica: req.ReplicaID, version: req.Version, nth: len(env.epochs.queries),
			}
			env.epochs.queries = append(env.epochs.queries, q)
			if q.nth < env.epochs.omit {
				continue
			}
			sp := epochEnd(rp.LeaderEpoch, math.MaxInt64)
			if env.epochs.handler != nil {
				if own := env.epochs.handler(q); own != nil {
					sp = own
				}
			}
			sp.Partition = rp.Partition
			st.Partitions = append(st.Partitions, *sp)
		}
		resp.Topics = append(resp.Topics, st)
	}
	return resp
}

// epochEnd returns an OffsetForLeaderEpoch result with the given epoch and end
// offset.
func epochEnd(epoch int32, end int64) *kmsg.OffsetForLeaderEpochResponseTopicPartition {
	p := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
	p.LeaderEpoch, p.EndOffset = epoch, end
	return &p
}

// epochError returns a failed OffsetForLeaderEpoch result.
func epochError(err *kerr.Error) *kmsg.OffsetForLeaderEpochResponseTopicPartition {
	p := epochEnd(-1, -1)
	p.ErrorCode = err.Code
	return p
}

// stubEpochEnds sets the result for each requested epoch. Other epochs are
// reported as unknown.
func (env *testEnv) stubEpochEnds(byEpoch map[int32]*kmsg.OffsetForLeaderEpochResponseTopicPartition) {
	env.update(func() {
		env.epochs.handler = func(q epochQuery) *kmsg.OffsetForLeaderEpochResponseTopicPartition {
			if p := byEpoch[q.epoch]; p != nil {
				return p
			}
			return epochEnd(-1, -1)
		}
	})
}

// failEpochQueries fails the first n OffsetForLeaderEpoch queries. Later ones
// report no truncation.
func (env *testEnv) failEpochQueries(code *kerr.Error, n int) {
	env.update(func() {
		env.epochs.handler = func(q epochQuery) *kmsg.OffsetForLeaderEpochResponseTopicPartition {
			if q.nth < n {
				return epochError(code)
			}
			return nil
		}
	})
}

// epochQueries returns the OffsetForLeaderEpoch queries received so far.
func (env *testEnv) epochQueries() []epochQuery {
	env.mu.Lock()
	defer env.mu.Unlock()
	return slices.Clone(env.epochs.queries)
}

// blockEpochResponses delays a broker's OffsetForLeaderEpoch responses until
// release is called.
func (env *testEnv) blockEpochResponses(node int32) (release func()) {
	ch := make(chan struct{})
	env.update(func() {
		if env.epochs.blocked == nil {
			env.epochs.blocked = make(map[int32]chan struct{})
		}
		env.epochs.blocked[node] = ch
	})
	return func() {
		env.update(func() { delete(env.epochs.blocked, node) })
		close(ch)
	}
}
