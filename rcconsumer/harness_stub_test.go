package rcconsumer_test

import (
	"errors"
	"math"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
)

// partitionFetch is one partition of a Fetch request.
type partitionFetch struct {
	partition int32
	offset    int64
	epoch     int32
	node      int32
	version   int16
	maxWait   int32 // milliseconds
	isolation int8
	nth       int  // number of earlier fetches of this partition
	alone     bool // whether the request has no other partition
	rack      string
	at        time.Duration // time since the testEnv was created
}

// stubPartition is a partition whose Fetch and ListOffsets responses the test
// controls.
type stubPartition struct {
	log            batchtest.Log
	aborted        []kmsg.FetchResponseTopicPartitionAbortedTransaction
	start, lso, hw int64
	maxBatches     int             // per response; 0 means unlimited
	replicaEnds    map[int32]int64 // log end offsets of lagging followers

	// handler overrides the fields above. A non-nil result is sent immediately,
	// and a nil result falls back to the log.
	handler func(partitionFetch) *kmsg.FetchResponseTopicPartition

	fetches []partitionFetch
	encoded []encodedEntry // cached encoding of log; nil after an update
}

// encodedEntry is a log entry in wire format, with its end offset.
type encodedEntry struct {
	raw []byte
	end int64
}

// fetch builds the partition's response and reports whether it can be sent
// immediately. It includes whole batches up to remaining bytes. If first is set,
// it includes one batch regardless of size.
func (stub *stubPartition) fetch(pf partitionFetch, remaining int, first bool) (sp *kmsg.FetchResponseTopicPartition, ready bool) {
	if stub.handler != nil {
		if sp := stub.handler(pf); sp != nil {
			return sp, true
		}
	}
	lso, hw := stub.lso, stub.hw
	if end, ok := stub.replicaEnds[pf.node]; ok {
		lso, hw = min(lso, end), min(hw, end)
	}
	if pf.offset < stub.start || pf.offset > hw {
		return errorPartition(kerr.OffsetOutOfRange), true
	}
	bound := hw
	if pf.isolation == 1 {
		bound = lso
	}
	sp = batchtest.Log{}.Partition(stub.aborted)
	sp.LogStartOffset, sp.LastStableOffset, sp.HighWatermark = stub.start, lso, hw
	taken := 0
	stub.encode()
	for _, e := range stub.encoded {
		if e.end <= pf.offset && e.end > 0 {
			continue
		}
		full := len(sp.RecordBatches)+len(e.raw) > remaining && (taken > 0 || !first)
		if e.end > bound || full || stub.maxBatches > 0 && taken >= stub.maxBatches {
			break
		}
		sp.RecordBatches = append(sp.RecordBatches, e.raw...)
		taken++
	}
	return sp, taken > 0
}

// encode fills the cache of encoded entries, if it is empty.
func (stub *stubPartition) encode() {
	if stub.encoded != nil {
		return
	}
	for _, e := range stub.log {
		stub.encoded = append(stub.encoded, encodedEntry{e.Bytes(), batchtest.Log{e}.End()})
	}
}

// listOffset returns the ListOffsets result. It assumes batchtest's default
// timestamps, which increase by one millisecond per offset.
func (stub *stubPartition) listOffset(timestamp int64, isolation int8) (offset, ts int64) {
	end := stub.hw
	if isolation == 1 {
		end = stub.lso
	}
	switch {
	case timestamp == -1:
		return end, -1
	case timestamp == -2:
		return stub.start, -1
	case timestamp == -3 && end > stub.start:
		return end - 1, batchtest.Timestamp(end - 1)
	case timestamp >= 0:
		if at := max(stub.start, timestamp-batchtest.BaseTime); at < end {
			return at, batchtest.Timestamp(at)
		}
	}
	return -1, -1
}

func recordBytes(resp *kmsg.FetchResponse) (n int) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			n += len(p.RecordBatches)
		}
	}
	return n
}

// errorPartition returns a failed partition response. As on a real broker, its
// offsets are -1.
func errorPartition(err *kerr.Error) *kmsg.FetchResponseTopicPartition {
	p := kmsg.NewFetchResponseTopicPartition()
	p.ErrorCode, p.HighWatermark, p.LastStableOffset, p.LogStartOffset = err.Code, -1, -1, -1
	return &p
}

// emptyPartition returns a partition response without records.
func emptyPartition(lso, hw int64) *kmsg.FetchResponseTopicPartition {
	p := batchtest.Log{}.Partition(nil)
	p.LastStableOffset, p.HighWatermark = lso, hw
	return p
}

// always returns a handler that responds to every fetch with a copy of sp.
func always(sp *kmsg.FetchResponseTopicPartition) func(partitionFetch) *kmsg.FetchResponseTopicPartition {
	return func(partitionFetch) *kmsg.FetchResponseTopicPartition {
		again := *sp
		return &again
	}
}

// singleRecordBatches returns a log with one batch per offset, so that a
// response can start at any offset.
func singleRecordBatches(first, last int64) batchtest.Log {
	var log batchtest.Log
	for o := first; o <= last; o++ {
		log = append(log, batchtest.Data(o, o))
	}
	return log
}

// stubDefaultLog stubs partition 0 with log start offset 10, LSO 40 and high
// watermark 50.
func stubDefaultLog(env *testEnv) *stubPartition {
	stub := env.stub(0, singleRecordBatches(10, 39)...)
	env.update(func() { stub.start, stub.lso, stub.hw = 10, 40, 50 })
	return stub
}

// appendLog appends to a stub partition and advances its LSO and high watermark.
func (env *testEnv) appendLog(stub *stubPartition, entries ...batchtest.Entry) {
	env.update(func() {
		stub.log = append(slices.Clone(stub.log), entries...)
		stub.lso, stub.hw = stub.log.End(), stub.log.End()
	})
}

// metadataResponse builds a response for [topic] with one {leader, leader epoch}
// pair per partition. It omits the topic if leaders is empty.
func (env *testEnv) metadataResponse(kreq kmsg.Request, id [16]byte, leaders ...[2]int32) *kmsg.MetadataResponse {
	resp := kreq.ResponseKind().(*kmsg.MetadataResponse)
	resp.ClusterID = kmsg.StringPtr("kfake")
	for i, addr := range env.ListenAddrs() {
		host, port, _ := net.SplitHostPort(addr)
		b := kmsg.NewMetadataResponseBroker()
		n, _ := strconv.Atoi(port)
		b.NodeID, b.Host, b.Port = int32(i), host, int32(n)
		resp.Brokers = append(resp.Brokers, b)
	}
	if len(leaders) == 0 {
		return resp
	}
	t := kmsg.NewMetadataResponseTopic()
	t.Topic, t.TopicID = kmsg.StringPtr(topic), id
	for i, l := range leaders {
		p := kmsg.NewMetadataResponseTopicPartition()
		p.Partition, p.Leader, p.LeaderEpoch = int32(i), l[0], l[1]
		if l[0] < 0 {
			p.ErrorCode = kerr.LeaderNotAvailable.Code
		}
		t.Partitions = append(t.Partitions, p)
	}
	resp.Topics = append(resp.Topics, t)
	return resp
}

// stubMetadata handles all Metadata requests with fn. nth is the number of
// earlier requests.
func (env *testEnv) stubMetadata(fn func(kreq *kmsg.MetadataRequest, nth int) *kmsg.MetadataResponse) {
	var nth atomic.Int32
	env.ControlKey(int16(kmsg.Metadata), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		return fn(kreq.(*kmsg.MetadataRequest), int(nth.Add(1)-1)), nil, true
	})
}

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

// stubLeaders makes Metadata return one {leader, leader epoch} pair per
// partition. The returned function replaces the pairs.
func (env *testEnv) stubLeaders(first ...[2]int32) (change func(...[2]int32)) {
	var now atomic.Pointer[[][2]int32]
	now.Store(&first)
	env.stubMetadata(func(req *kmsg.MetadataRequest, _ int) *kmsg.MetadataResponse {
		return env.metadataResponse(req, env.topicID, *now.Load()...)
	})
	return func(leaders ...[2]int32) { now.Store(&leaders) }
}

// epochLog returns single-record batches from first to last with the given
// leader epoch.
func epochLog(epoch int32, first, last int64) batchtest.Log {
	var log batchtest.Log
	for o := first; o <= last; o++ {
		log = append(log, batchtest.Data(o, o).LeaderEpoch(epoch))
	}
	return log
}

// replaceLog replaces a stub partition's log and sets its leader epoch. A Fetch
// with an older epoch then fails with NOT_LEADER_OR_FOLLOWER.
func (env *testEnv) replaceLog(stub *stubPartition, leaderEpoch int32, logs ...batchtest.Log) {
	env.update(func() {
		stub.log = slices.Concat(logs...)
		stub.lso, stub.hw = stub.log.End(), stub.log.End()
		stub.handler = func(q partitionFetch) *kmsg.FetchResponseTopicPartition {
			if q.epoch >= 0 && q.epoch < leaderEpoch {
				return errorPartition(kerr.NotLeaderForPartition)
			}
			return nil
		}
	})
}
