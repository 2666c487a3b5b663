package rcconsumer_test

import (
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func (env *testEnv) onFetch(kreq kmsg.Request) (kmsg.Response, error, bool) {
	env.KeepControl()
	req := kreq.(*kmsg.FetchRequest)
	env.mu.Lock()
	fetch := &recordedFetch{req: *req, node: env.CurrentNode(), at: time.Since(env.createdAt)}
	env.fetches = append(env.fetches, fetch)
	stubbed := len(env.stubs) > 0
	if stubbed {
		env.inFlight++
		env.maxInFlight = max(env.maxInFlight, env.inFlight)
	}
	env.mu.Unlock()
	if !stubbed {
		return nil, nil, false
	}
	defer env.finishFetch()
	deadline := time.Now().Add(time.Duration(req.MaxWaitMillis) * time.Millisecond)
	pending := env.tryFetch(req, fetch, deadline, true)
	if pending.resp == nil && pending.err == nil || pending.delay > 0 {
		// Sleep only once per request, because a second sleep causes a data race in
		// kfake.
		env.SleepControl(func() { pending = env.awaitFetch(pending, req, fetch, deadline) })
		env.KeepControl()
	}
	if pending.err != nil {
		return nil, pending.err, true
	}
	return pending.resp, nil, true
}

// pendingFetch is the state of a stubbed Fetch before its response is sent.
type pendingFetch struct {
	resp    *kmsg.FetchResponse // nil until the response is ready
	err     error
	delay   time.Duration // latency to add before sending
	changed chan struct{}
	wait    time.Duration // remaining MaxWait
}

func (env *testEnv) tryFetch(req *kmsg.FetchRequest, fetch *recordedFetch, deadline time.Time, first bool) pendingFetch {
	env.mu.Lock()
	defer env.mu.Unlock()
	resp, ready := env.fetchResponse(req, fetch.node, first)
	p := pendingFetch{changed: env.changed, wait: time.Until(deadline)}
	switch {
	case env.disconnectFetch[fetch.node]:
		p.err = errors.New("injected disconnect")
	case env.hangFetch[fetch.node]:
		p.wait = time.Hour
	case ready || p.wait <= 0:
		fetch.bytes = recordBytes(resp)
		p.resp, p.delay = resp, env.fetchDelay
	}
	return p
}

// awaitFetch waits until the response is ready or the test ends.
func (env *testEnv) awaitFetch(p pendingFetch, req *kmsg.FetchRequest, fetch *recordedFetch, deadline time.Time) pendingFetch {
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

func (env *testEnv) finishFetch() {
	env.mu.Lock()
	defer env.mu.Unlock()
	env.inFlight--
}

// fetchResponse builds a response from the stubs and reports whether it can be
// sent immediately.
func (env *testEnv) fetchResponse(req *kmsg.FetchRequest, node int32, first bool) (*kmsg.FetchResponse, bool) {
	resp := req.ResponseKind().(*kmsg.FetchResponse)
	resp.ThrottleMillis = env.throttle[node]
	ready, remaining := false, int(req.MaxBytes)
	for _, rt := range req.Topics {
		st := kmsg.NewFetchResponseTopic()
		st.Topic, st.TopicID = rt.Topic, rt.TopicID
		for _, rp := range rt.Partitions {
			stub := env.stubs[rp.Partition]
			if stub == nil || rt.Topic != topic && rt.TopicID != env.topicID {
				continue
			}
			pf := partitionFetch{
				partition: rp.Partition, offset: rp.FetchOffset, epoch: rp.CurrentLeaderEpoch, node: node,
				version: req.Version, maxWait: req.MaxWaitMillis, isolation: req.IsolationLevel,
				nth: len(stub.fetches), alone: len(req.Topics) == 1 && len(rt.Partitions) == 1,
				rack: req.Rack, at: time.Since(env.createdAt),
			}
			if first {
				stub.fetches = append(stub.fetches, pf)
			} else {
				pf.nth--
			}
			sp, immediate := stub.fetch(pf, min(remaining, int(rp.PartitionMaxBytes)), remaining == int(req.MaxBytes))
			sp.Partition = rp.Partition
			remaining -= len(sp.RecordBatches)
			ready = ready || immediate
			st.Partitions = append(st.Partitions, *sp)
		}
		resp.Topics = append(resp.Topics, st)
	}
	if env.editFetch != nil {
		env.editFetch(req, resp)
	}
	return resp, ready || resp.ErrorCode != 0
}

func (env *testEnv) onListOffsets(kreq kmsg.Request) (kmsg.Response, error, bool) {
	env.KeepControl()
	req := kreq.(*kmsg.ListOffsetsRequest)
	node := env.CurrentNode()
	env.mu.Lock()
	env.listOffsets, env.listOffsetsNodes = append(env.listOffsets, *req), append(env.listOffsetsNodes, node)
	hang := env.hangListOffsets[node]
	env.mu.Unlock()
	if hang {
		env.SleepControl(func() { <-env.done })
		return nil, errors.New("test finished"), true
	}
	env.mu.Lock()
	defer env.mu.Unlock()
	if len(env.stubs) == 0 {
		return nil, nil, false
	}
	resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
	for _, rt := range req.Topics {
		st := kmsg.NewListOffsetsResponseTopic()
		st.Topic = rt.Topic
		for _, rp := range rt.Partitions {
			sp := kmsg.NewListOffsetsResponseTopicPartition()
			sp.Partition = rp.Partition
			if stub := env.stubs[rp.Partition]; stub != nil {
				sp.Offset, sp.Timestamp = stub.listOffset(rp.Timestamp, req.IsolationLevel)
			} else {
				sp.ErrorCode = kerr.UnknownTopicOrPartition.Code
			}
			st.Partitions = append(st.Partitions, sp)
		}
		resp.Topics = append(resp.Topics, st)
	}
	if env.editListOffsets != nil {
		env.editListOffsets(req, resp)
	}
	return resp, nil, true
}
