package rctest

import (
	"errors"
	"runtime"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/txns"
)

func (env *Env) onFetch(kreq kmsg.Request) (kmsg.Response, error, bool) {
	env.KeepControl()
	req := kreq.(*kmsg.FetchRequest)
	env.mu.Lock()
	fetch := &RecordedFetch{Req: *req, Node: env.CurrentNode(), At: time.Since(env.createdAt)}
	env.Fetches = append(env.Fetches, fetch)
	stubbed := len(env.Stubs) > 0 && !env.readsHistory(req)
	if stubbed {
		env.inFlight++
		env.MaxInFlight = max(env.MaxInFlight, env.inFlight)
	}
	env.mu.Unlock()
	if !stubbed {
		return nil, nil, false
	}
	deadline := time.Now().Add(WaitOf(req))
	pending := env.tryFetch(req, fetch, deadline, true)
	if (pending.resp == nil && pending.err == nil) || pending.delay > 0 {
		ready := make(chan pendingFetch, 1)
		go func() {
			finished := env.awaitFetch(pending, req, fetch, deadline)
			env.finishFetch()
			ready <- finished
		}()
		return lateResponse{req.ResponseKind(), ready}, nil, true
	}
	env.finishFetch()
	if pending.err != nil {
		return nil, pending.err, true
	}
	return pending.resp, nil, true
}

// readsHistory reports whether a request is for the coordinators' log, which kfake serves even beside stubs.
func (env *Env) readsHistory(req *kmsg.FetchRequest) bool {
	return len(req.Topics) > 0 && env.historyID != [16]byte{} && req.Topics[0].TopicID == env.historyID
}

// WaitOf returns how long a broker holds a request for which it has no records.
func WaitOf(req *kmsg.FetchRequest) time.Duration {
	if req.MinBytes <= 0 {
		return 0
	}
	return time.Duration(req.MaxWaitMillis) * time.Millisecond
}

// lateResponse blocks only its connection, because kfake encodes it on that connection's
// goroutine. SleepControl has a data race if a connection sleeps twice in quick succession.
type lateResponse struct {
	kmsg.Response
	ready <-chan pendingFetch
}

func (r lateResponse) AppendTo(dst []byte) []byte {
	p := <-r.ready
	if p.err != nil {
		runtime.Goexit() // kfake then closes the connection
	}
	return p.resp.AppendTo(dst)
}

// pendingFetch is the state of a stubbed Fetch before its response is sent.
type pendingFetch struct {
	resp    *kmsg.FetchResponse // nil until the response is ready
	err     error
	delay   time.Duration // latency to add before sending
	changed chan struct{}
	wait    time.Duration // remaining MaxWait
}

func (env *Env) tryFetch(req *kmsg.FetchRequest, fetch *RecordedFetch, deadline time.Time, first bool) pendingFetch {
	env.mu.Lock()
	defer env.mu.Unlock()
	resp, ready := env.fetchResponse(req, fetch.Node, first)
	p := pendingFetch{changed: env.changed, wait: time.Until(deadline)}
	switch {
	case env.DisconnectFetch[fetch.Node]:
		p.err = errors.New("injected disconnect")
	case env.HangFetch[fetch.Node]:
		p.wait = time.Hour
	case ready || p.wait <= 0:
		fetch.Bytes = RecordBytes(resp)
		p.resp = resp
		p.delay = env.FetchDelay
	}
	return p
}

// awaitFetch waits until the response is ready or the test ends.
func (env *Env) awaitFetch(p pendingFetch, req *kmsg.FetchRequest, fetch *RecordedFetch, deadline time.Time) pendingFetch {
	for p.resp == nil && p.err == nil {
		select {
		case <-p.changed:
		case <-time.After(p.wait):
		case <-env.done:
			return pendingFetch{err: errors.New("test finished")}
		}
		p = env.tryFetch(req, fetch, deadline, false)
	}
	if p.delay > 0 {
		select {
		case <-time.After(p.delay):
		case <-env.done:
		}
	}
	return p
}

func (env *Env) finishFetch() {
	env.mu.Lock()
	defer env.mu.Unlock()
	env.inFlight--
}

// fetchResponse builds a response from the stubs and reports whether it can be
// sent immediately.
func (env *Env) fetchResponse(req *kmsg.FetchRequest, node int32, first bool) (*kmsg.FetchResponse, bool) {
	resp := req.ResponseKind().(*kmsg.FetchResponse)
	resp.ThrottleMillis = env.ThrottleMillis[node]
	ready := false
	remaining := int(req.MaxBytes)
	for _, rt := range req.Topics {
		st := kmsg.NewFetchResponseTopic()
		st.Topic = rt.Topic
		st.TopicID = rt.TopicID
		for _, rp := range rt.Partitions {
			stub := env.Stubs[rp.Partition]
			if stub == nil || (rt.Topic != Topic && rt.TopicID != env.TopicID) {
				continue
			}
			pf := PartitionFetch{
				Partition: rp.Partition, Offset: rp.FetchOffset, Epoch: rp.CurrentLeaderEpoch, Node: node,
				Version: req.Version, MaxWait: int32(WaitOf(req).Milliseconds()), Isolation: req.IsolationLevel,
				Nth: len(stub.fetches), Alone: len(req.Topics) == 1 && len(rt.Partitions) == 1,
				Rack: req.Rack, At: time.Since(env.createdAt),
			}
			if first {
				stub.fetches = append(stub.fetches, pf)
			} else {
				pf.Nth--
			}
			sp, immediate := stub.fetch(pf, min(remaining, int(rp.PartitionMaxBytes)), remaining == int(req.MaxBytes))
			sp.Partition = rp.Partition
			remaining -= len(sp.RecordBatches)
			ready = ready || immediate
			st.Partitions = append(st.Partitions, *sp)
		}
		resp.Topics = append(resp.Topics, st)
	}
	if env.EditFetch != nil {
		env.EditFetch(req, resp)
	}
	return resp, ready || resp.ErrorCode != 0
}

func (env *Env) onListOffsets(kreq kmsg.Request) (kmsg.Response, error, bool) {
	env.KeepControl()
	req := kreq.(*kmsg.ListOffsetsRequest)
	node := env.CurrentNode()
	env.mu.Lock()
	env.ListOffsets = append(env.ListOffsets, *req)
	env.ListOffsetsNodes = append(env.ListOffsetsNodes, node)
	hang := env.HangListOffsets[node]
	env.mu.Unlock()
	if hang {
		env.SleepControl(func() { <-env.done })
		return nil, errors.New("test finished"), true
	}
	env.mu.Lock()
	defer env.mu.Unlock()
	if len(env.Stubs) == 0 || (len(req.Topics) > 0 && req.Topics[0].Topic == txns.StateTopic) {
		return nil, nil, false
	}
	resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
	for _, rt := range req.Topics {
		st := kmsg.NewListOffsetsResponseTopic()
		st.Topic = rt.Topic
		for _, rp := range rt.Partitions {
			sp := kmsg.NewListOffsetsResponseTopicPartition()
			sp.Partition = rp.Partition
			if stub := env.Stubs[rp.Partition]; stub != nil {
				sp.Offset, sp.Timestamp = stub.listOffset(rp.Timestamp, req.IsolationLevel)
			} else {
				sp.ErrorCode = kerr.UnknownTopicOrPartition.Code
			}
			st.Partitions = append(st.Partitions, sp)
		}
		resp.Topics = append(resp.Topics, st)
	}
	if env.EditListOffsets != nil {
		env.EditListOffsets(req, resp)
	}
	return resp, nil, true
}
