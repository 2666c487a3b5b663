package rcconsumer_test

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
)

// testEnv is a kfake cluster, usually in a synctest bubble, that records the
// consumer's requests. Once a partition of [topic] is stubbed, the stubs serve
// Fetch and ListOffsets. OffsetForLeaderEpoch is always stubbed, because kfake
// knows only epochs that have data. kfake handles all other requests.
type world struct {
	*kfake.Cluster
	t     *testing.T
	net   kfake.VirtualNetwork
	began time.Time
	id    [16]byte
	over  chan struct{} // closed when the test ends
	hurry time.Duration // divisor for waits on the real clock

	mu       sync.Mutex
	forged   map[int32]*forged
	edit     func(*kmsg.FetchRequest, *kmsg.FetchResponse) // modifies a stubbed response before it is sent
	editList func(*kmsg.ListOffsetsRequest, *kmsg.ListOffsetsResponse)
	broken   map[int32]bool  // brokers that close the connection on a stubbed Fetch
	mute     map[int32]bool  // brokers that do not respond to a stubbed Fetch
	throttle map[int32]int32 // milliseconds, by broker
	changed  chan struct{}
	fetches  []*fetched
	lists    []kmsg.ListOffsetsRequest
	epochs   epochs
	listers  []int32        // receiving broker of each request in listOffsets
	muteList map[int32]bool // brokers that do not respond to ListOffsets
	slow     time.Duration  // extra latency of a stubbed Fetch
	metadata int
	deaf     bool // close the connection on a Metadata request
	flying   int  // stubbed fetches in flight
	most     int
}

// recordedFetch is a Fetch request that a broker received.
type fetched struct {
	req   kmsg.FetchRequest
	node  int32
	at    time.Duration // time since the testEnv was created
	bytes int           // record bytes in the stubbed response
}

// withEnv is like withSerialEnv, but marks the test as parallel.
func inWorld(t *testing.T, brokers int, partitions int32, test func(*testing.T, *world), opts ...kfake.Opt) {
	t.Helper()
	t.Parallel()
	makeWorld(t, brokers, partitions, test, opts...)
}

// withSerialEnv runs test in a synctest bubble with a new cluster. It creates
// [topic] unless partitions is 0.
func makeWorld(t *testing.T, brokers int, partitions int32, test func(*testing.T, *world), opts ...kfake.Opt) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		test(t, newWorld(t, brokers, partitions, synctest.Wait, opts...))
	})
}

// newTestEnv starts a cluster. During cleanup, it calls settle to wait for
// blocked request handlers.
func newWorld(t *testing.T, brokers int, partitions int32, settle func(), opts ...kfake.Opt) *world {
	t.Helper()
	w := &world{
		t: t, began: time.Now(),
		forged: make(map[int32]*forged), broken: make(map[int32]bool), mute: make(map[int32]bool), throttle: make(map[int32]int32),
		changed: make(chan struct{}), over: make(chan struct{}),
	}
	ports := make([]int, brokers)
	for i := range ports {
		ports[i] = 9092 + i
	}
	all := []kfake.Opt{
		kfake.NumBrokers(brokers), kfake.Ports(ports...), kfake.ListenFn(w.net.Listen),
		kfake.SleepOutOfOrder(), // otherwise kfake has a data race between two sleeps on one connection
	}
	if partitions > 0 {
		all = append(all, kfake.SeedTopics(partitions, topic))
	}
	cluster, err := kfake.NewCluster(append(all, opts...)...)
	require.NoError(t, err)
	t.Cleanup(func() {
		close(w.over) // sleeping handlers must return before kfake closes
		settle()
		cluster.Close()
	})
	w.Cluster = cluster
	for p := range partitions { // kfake picks leaders at random
		require.NoError(t, cluster.MoveTopicPartition(topic, p, p%int32(brokers)))
	}
	if info := cluster.TopicInfo(topic); info != nil {
		w.id = info.TopicID
	}
	cluster.ControlKey(int16(kmsg.Fetch), w.onFetch)
	cluster.ControlKey(int16(kmsg.ListOffsets), w.onList)
	cluster.ControlKey(int16(kmsg.Metadata), w.onMetadata)
	cluster.ControlKey(int16(kmsg.OffsetForLeaderEpoch), w.onEpochs)
	return w
}

// stub serves a partition from the given log. The LSO and high watermark start
// at the log end offset.
func (w *world) forge(partition int32, entries ...batchtest.Entry) *forged {
	f := &forged{log: entries}
	f.lso = f.log.End()
	f.hw = f.lso
	w.change(func() { w.forged[partition] = f })
	return f
}

// stubFunc serves a partition from a handler function.
func (w *world) script(partition int32, fn func(ask) *kmsg.FetchResponseTopicPartition) *forged {
	f := w.forge(partition)
	w.change(func() { f.script = fn })
	return f
}

// update runs fn under the lock and wakes waiting fetches. Use it to modify
// stubs.
func (w *world) change(fn func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	fn()
	for _, f := range w.forged {
		f.wire = nil
	}
	close(w.changed)
	w.changed = make(chan struct{})
}

// locked runs fn under the lock, and releases the lock even if fn fails the test.
func (w *world) see(fn func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	fn()
}

func (w *world) onMetadata(kmsg.Request) (kmsg.Response, error, bool) {
	w.KeepControl()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.metadata++
	if w.deaf {
		return nil, errors.New("injected disconnect"), true
	}
	return nil, nil, false
}

func (w *world) onFetch(kreq kmsg.Request) (kmsg.Response, error, bool) {
	w.KeepControl()
	req := kreq.(*kmsg.FetchRequest)
	w.mu.Lock()
	seen := &fetched{req: *req, node: w.CurrentNode(), at: time.Since(w.began)}
	w.fetches = append(w.fetches, seen)
	mine := len(w.forged) > 0
	if mine {
		w.flying++
		w.most = max(w.most, w.flying)
	}
	w.mu.Unlock()
	if !mine {
		return nil, nil, false
	}
	defer w.landed()
	until := time.Now().Add(time.Duration(req.MaxWaitMillis) * time.Millisecond)
	held := w.look(req, seen, until, true)
	if held.resp == nil && held.err == nil || held.slow > 0 {
		// Sleep only once per request, because a second sleep causes a data race in
		// kfake.
		w.SleepControl(func() { held = w.keepWaiting(held, req, seen, until) })
		w.KeepControl()
	}
	if held.err != nil {
		return nil, held.err, true
	}
	return held.resp, nil, true
}

// pendingFetch is the state of a stubbed Fetch before its response is sent.
type held struct {
	resp    *kmsg.FetchResponse // nil until the response is ready
	err     error
	slow    time.Duration // latency to add before sending
	changed chan struct{}
	wait    time.Duration // remaining MaxWait
}

func (w *world) look(req *kmsg.FetchRequest, seen *fetched, until time.Time, first bool) held {
	w.mu.Lock()
	defer w.mu.Unlock()
	resp, now := w.answer(req, seen.node, first)
	h := held{changed: w.changed, wait: time.Until(until)}
	switch {
	case w.broken[seen.node]:
		h.err = errors.New("injected disconnect")
	case w.mute[seen.node]:
		h.wait = time.Hour
	case now || h.wait <= 0:
		seen.bytes = recordBytes(resp)
		h.resp, h.slow = resp, w.slow
	}
	return h
}

// awaitFetch waits until the response is ready or the test ends.
func (w *world) keepWaiting(h held, req *kmsg.FetchRequest, seen *fetched, until time.Time) held {
	for h.resp == nil && h.err == nil {
		select {
		case <-h.changed:
		case <-time.After(h.wait):
		case <-w.over:
			return held{err: errors.New("test finished")}
		}
		h = w.look(req, seen, until, false)
	}
	if h.slow > 0 {
		select {
		case <-time.After(h.slow):
		case <-w.over:
		}
	}
	return h
}

func (w *world) landed() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.flying--
}

// fetchResponse builds a response from the stubs and reports whether it can be
// sent immediately.
func (w *world) answer(req *kmsg.FetchRequest, node int32, first bool) (*kmsg.FetchResponse, bool) {
	resp := req.ResponseKind().(*kmsg.FetchResponse)
	resp.ThrottleMillis = w.throttle[node]
	now, room := false, int(req.MaxBytes)
	for _, rt := range req.Topics {
		st := kmsg.NewFetchResponseTopic()
		st.Topic, st.TopicID = rt.Topic, rt.TopicID
		for _, rp := range rt.Partitions {
			f := w.forged[rp.Partition]
			if f == nil || rt.Topic != topic && rt.TopicID != w.id {
				continue
			}
			a := ask{
				partition: rp.Partition, offset: rp.FetchOffset, epoch: rp.CurrentLeaderEpoch, node: node,
				version: req.Version, wait: req.MaxWaitMillis, isolation: req.IsolationLevel,
				nth: len(f.asks), alone: len(req.Topics) == 1 && len(rt.Partitions) == 1,
				rack: req.Rack, at: time.Since(w.began),
			}
			if first {
				f.asks = append(f.asks, a)
			} else {
				a.nth--
			}
			sp, hasty := f.answer(a, min(room, int(rp.PartitionMaxBytes)), room == int(req.MaxBytes))
			sp.Partition = rp.Partition
			room -= len(sp.RecordBatches)
			now = now || hasty
			st.Partitions = append(st.Partitions, *sp)
		}
		resp.Topics = append(resp.Topics, st)
	}
	if w.edit != nil {
		w.edit(req, resp)
	}
	return resp, now || resp.ErrorCode != 0
}

func (w *world) onList(kreq kmsg.Request) (kmsg.Response, error, bool) {
	w.KeepControl()
	req := kreq.(*kmsg.ListOffsetsRequest)
	node := w.CurrentNode()
	w.mu.Lock()
	w.lists, w.listers = append(w.lists, *req), append(w.listers, node)
	mute := w.muteList[node]
	w.mu.Unlock()
	if mute {
		w.SleepControl(func() { <-w.over })
		return nil, errors.New("test finished"), true
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.forged) == 0 {
		return nil, nil, false
	}
	resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
	for _, rt := range req.Topics {
		st := kmsg.NewListOffsetsResponseTopic()
		st.Topic = rt.Topic
		for _, rp := range rt.Partitions {
			sp := kmsg.NewListOffsetsResponseTopicPartition()
			sp.Partition = rp.Partition
			if f := w.forged[rp.Partition]; f != nil {
				sp.Offset, sp.Timestamp = f.list(rp.Timestamp, req.IsolationLevel)
			} else {
				sp.ErrorCode = kerr.UnknownTopicOrPartition.Code
			}
			st.Partitions = append(st.Partitions, sp)
		}
		resp.Topics = append(resp.Topics, st)
	}
	if w.editList != nil {
		w.editList(req, resp)
	}
	return resp, nil, true
}
