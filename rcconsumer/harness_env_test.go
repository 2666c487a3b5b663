package rcconsumer_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// testEnv is a kfake cluster, usually in a synctest bubble, that records the
// consumer's requests. Once a partition of [topic] is stubbed, the stubs serve
// Fetch and ListOffsets. OffsetForLeaderEpoch is always stubbed, because kfake
// knows only epochs that have data. kfake handles all other requests.
type testEnv struct {
	*kfake.Cluster
	t         *testing.T
	net       kfake.VirtualNetwork
	createdAt time.Time
	topicID   [16]byte
	done      chan struct{} // closed when the test ends
	speedup   time.Duration // divisor for waits on the real clock

	mu                 sync.Mutex
	stubs              map[int32]*stubPartition
	editFetch          func(*kmsg.FetchRequest, *kmsg.FetchResponse) // modifies a stubbed response before it is sent
	editListOffsets    func(*kmsg.ListOffsetsRequest, *kmsg.ListOffsetsResponse)
	disconnectFetch    map[int32]bool  // brokers that close the connection on a stubbed Fetch
	hangFetch          map[int32]bool  // brokers that do not respond to a stubbed Fetch
	throttle           map[int32]int32 // milliseconds, by broker
	changed            chan struct{}
	fetches            []*recordedFetch
	listOffsets        []kmsg.ListOffsetsRequest
	epochs             epochStub
	listOffsetsNodes   []int32        // receiving broker of each request in listOffsets
	hangListOffsets    map[int32]bool // brokers that do not respond to ListOffsets
	fetchDelay         time.Duration  // extra latency of a stubbed Fetch
	metadataRequests   int
	disconnectMetadata bool // close the connection on a Metadata request
	inFlight           int  // stubbed fetches in flight
	maxInFlight        int
}

// recordedFetch is a Fetch request that a broker received.
type recordedFetch struct {
	req   kmsg.FetchRequest
	node  int32
	at    time.Duration // time since the testEnv was created
	bytes int           // record bytes in the stubbed response
}

// withEnv is like withSerialEnv, but marks the test as parallel.
func withEnv(t *testing.T, brokers int, partitions int32, test func(*testing.T, *testEnv), opts ...kfake.Opt) {
	t.Helper()
	t.Parallel()
	withSerialEnv(t, brokers, partitions, test, opts...)
}

// withSerialEnv runs test in a synctest bubble with a new cluster. It creates
// [topic] unless partitions is 0.
func withSerialEnv(t *testing.T, brokers int, partitions int32, test func(*testing.T, *testEnv), opts ...kfake.Opt) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		test(t, newTestEnv(t, brokers, partitions, synctest.Wait, opts...))
	})
}

// newTestEnv starts a cluster. During cleanup, it calls settle to wait for
// blocked request handlers.
func newTestEnv(t *testing.T, brokers int, partitions int32, settle func(), opts ...kfake.Opt) *testEnv {
	t.Helper()
	env := &testEnv{
		t: t, createdAt: time.Now(),
		stubs: make(map[int32]*stubPartition), disconnectFetch: make(map[int32]bool), hangFetch: make(map[int32]bool), throttle: make(map[int32]int32),
		changed: make(chan struct{}), done: make(chan struct{}),
	}
	ports := make([]int, brokers)
	for i := range ports {
		ports[i] = 9092 + i
	}
	all := []kfake.Opt{
		kfake.NumBrokers(brokers), kfake.Ports(ports...), kfake.ListenFn(env.net.Listen),
		kfake.SleepOutOfOrder(), // otherwise kfake has a data race between two sleeps on one connection
	}
	if partitions > 0 {
		all = append(all, kfake.SeedTopics(partitions, topic))
	}
	cluster, err := kfake.NewCluster(append(all, opts...)...)
	require.NoError(t, err)
	t.Cleanup(func() {
		close(env.done) // sleeping handlers must return before kfake closes
		settle()
		cluster.Close()
	})
	env.Cluster = cluster
	for p := range partitions { // kfake picks leaders at random
		require.NoError(t, cluster.MoveTopicPartition(topic, p, p%int32(brokers)))
	}
	if info := cluster.TopicInfo(topic); info != nil {
		env.topicID = info.TopicID
	}
	cluster.ControlKey(int16(kmsg.Fetch), env.onFetch)
	cluster.ControlKey(int16(kmsg.ListOffsets), env.onListOffsets)
	cluster.ControlKey(int16(kmsg.Metadata), env.onMetadata)
	cluster.ControlKey(int16(kmsg.OffsetForLeaderEpoch), env.onOffsetForLeaderEpoch)
	return env
}

// newLink returns a link to the cluster.
func (env *testEnv) newLink() *rctest.Link { return rctest.NewLink(env.dial) }

// dial connects to a broker of the cluster.
func (env *testEnv) dial(ctx context.Context, network, address string) (net.Conn, error) {
	return env.net.DialContext(ctx, network, address)
}

// ended returns a channel that is closed when the test ends. A request handler that
// blocks must return then.
func (env *testEnv) ended() <-chan struct{} { return env.done }

// elapsed returns the time since the cluster started.
func (env *testEnv) elapsed() time.Duration { return time.Since(env.createdAt) }

// Lock takes the lock that guards the Env's fields and its stubs, and so holds up the
// requests that the Env records. Virtual time stands still while one waits.
func (env *testEnv) Lock() { env.mu.Lock() }

// Unlock releases the lock.
func (env *testEnv) Unlock() { env.mu.Unlock() }

// stub serves a partition from the given log. The LSO and high watermark start
// at the log end offset.
func (env *testEnv) stub(partition int32, entries ...batchtest.Entry) *stubPartition {
	stub := &stubPartition{log: entries}
	stub.lso = stub.log.End()
	stub.hw = stub.lso
	env.update(func() { env.stubs[partition] = stub })
	return stub
}

// stubFunc serves a partition from a handler function.
func (env *testEnv) stubFunc(partition int32, fn func(partitionFetch) *kmsg.FetchResponseTopicPartition) *stubPartition {
	stub := env.stub(partition)
	env.update(func() { stub.handler = fn })
	return stub
}

// update runs fn under the lock and wakes waiting fetches. Use it to modify
// stubs.
func (env *testEnv) update(fn func()) {
	env.updateOffsets(func() {
		fn()
		for _, stub := range env.stubs {
			stub.encoded = nil
		}
	})
}

// updateOffsets is like [Env.Update] for an fn that changes no log. It keeps the
// encoded logs, which a test of the heap has measured.
func (env *testEnv) updateOffsets(fn func()) {
	env.mu.Lock()
	defer env.mu.Unlock()
	fn()
	close(env.changed)
	env.changed = make(chan struct{})
}

// encodeLogs encodes the stubs' logs now instead of at their first Fetch.
func (env *testEnv) encodeLogs() {
	env.mu.Lock()
	defer env.mu.Unlock()
	for _, stub := range env.stubs {
		stub.encode()
	}
}

// forgetFetches discards the record of Fetch requests.
func (env *testEnv) forgetFetches() {
	env.mu.Lock()
	defer env.mu.Unlock()
	env.fetches = nil
	for _, stub := range env.stubs {
		stub.fetches = nil
	}
}

// locked runs fn under the lock, and releases the lock even if fn fails the test.
func (env *testEnv) locked(fn func()) {
	env.mu.Lock()
	defer env.mu.Unlock()
	fn()
}

func (env *testEnv) onMetadata(kmsg.Request) (kmsg.Response, error, bool) {
	env.KeepControl()
	env.mu.Lock()
	defer env.mu.Unlock()
	env.metadataRequests++
	if env.disconnectMetadata {
		return nil, errors.New("injected disconnect"), true
	}
	return nil, nil, false
}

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
