package rctest

import (
	"errors"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// EpochQuery is one partition of an OffsetForLeaderEpoch request.
type EpochQuery struct {
	Partition, Node int32
	Current, Epoch  int32 // CurrentLeaderEpoch and LeaderEpoch
	Replica         int32
	Version         int16
	Nth             int // number of earlier queries
}

// EpochStub controls and records OffsetForLeaderEpoch requests. It is guarded by
// the lock of its [Env].
type EpochStub struct {
	// Handler overrides the response. If it is nil or returns nil, the response
	// reports no truncation.
	Handler func(EpochQuery) *kmsg.OffsetForLeaderEpochResponseTopicPartition
	blocked map[int32]chan struct{} // by broker; responses wait until the channel is closed
	// Omit is the number of initial queries to omit from the responses.
	Omit     int
	queries  []EpochQuery
	Requests int
}

// EpochEnds holds an OffsetForLeaderEpoch result for each requested epoch.
type EpochEnds = map[int32]*kmsg.OffsetForLeaderEpochResponseTopicPartition

func (env *Env) onOffsetForLeaderEpoch(kreq kmsg.Request) (kmsg.Response, error, bool) {
	env.KeepControl()
	req := kreq.(*kmsg.OffsetForLeaderEpochRequest)
	node := env.CurrentNode()
	env.mu.Lock()
	env.Epochs.Requests++
	hold := env.Epochs.blocked[node]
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

func (env *Env) epochResponse(req *kmsg.OffsetForLeaderEpochRequest, node int32) *kmsg.OffsetForLeaderEpochResponse {
	resp := req.ResponseKind().(*kmsg.OffsetForLeaderEpochResponse)
	for _, rt := range req.Topics {
		st := kmsg.NewOffsetForLeaderEpochResponseTopic()
		st.Topic = rt.Topic
		for _, rp := range rt.Partitions {
			q := EpochQuery{
				Partition: rp.Partition, Node: node, Current: rp.CurrentLeaderEpoch, Epoch: rp.LeaderEpoch,
				Replica: req.ReplicaID, Version: req.Version, Nth: len(env.Epochs.queries),
			}
			env.Epochs.queries = append(env.Epochs.queries, q)
			if q.Nth < env.Epochs.Omit {
				continue
			}
			sp := EpochEnd(rp.LeaderEpoch, math.MaxInt64)
			if env.Epochs.Handler != nil {
				if own := env.Epochs.Handler(q); own != nil {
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

// EpochEnd returns an OffsetForLeaderEpoch result with the given epoch and end
// offset.
func EpochEnd(epoch int32, end int64) *kmsg.OffsetForLeaderEpochResponseTopicPartition {
	p := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
	p.LeaderEpoch = epoch
	p.EndOffset = end
	return &p
}

// epochError returns a failed OffsetForLeaderEpoch result.
func epochError(err *kerr.Error) *kmsg.OffsetForLeaderEpochResponseTopicPartition {
	p := EpochEnd(-1, -1)
	p.ErrorCode = err.Code
	return p
}

// StubEpochEnds sets the result for each requested epoch. Other epochs are
// reported as unknown.
func (env *Env) StubEpochEnds(byEpoch map[int32]*kmsg.OffsetForLeaderEpochResponseTopicPartition) {
	env.Update(func() {
		env.Epochs.Handler = func(q EpochQuery) *kmsg.OffsetForLeaderEpochResponseTopicPartition {
			if p := byEpoch[q.Epoch]; p != nil {
				return p
			}
			return EpochEnd(-1, -1)
		}
	})
}

// FailEpochQueries fails the first n OffsetForLeaderEpoch queries. Later ones
// report no truncation.
func (env *Env) FailEpochQueries(code *kerr.Error, n int) {
	env.Update(func() {
		env.Epochs.Handler = func(q EpochQuery) *kmsg.OffsetForLeaderEpochResponseTopicPartition {
			if q.Nth < n {
				return epochError(code)
			}
			return nil
		}
	})
}

// EpochQueries returns the OffsetForLeaderEpoch queries received so far.
func (env *Env) EpochQueries() []EpochQuery {
	env.mu.Lock()
	defer env.mu.Unlock()
	return slices.Clone(env.Epochs.queries)
}

// BlockEpochResponses delays a broker's OffsetForLeaderEpoch responses until
// release is called.
func (env *Env) BlockEpochResponses(node int32) (release func()) {
	ch := make(chan struct{})
	env.Update(func() {
		if env.Epochs.blocked == nil {
			env.Epochs.blocked = make(map[int32]chan struct{})
		}
		env.Epochs.blocked[node] = ch
	})
	return func() {
		env.Update(func() { delete(env.Epochs.blocked, node) })
		close(ch)
	}
}
