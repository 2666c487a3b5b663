package rcconsumer_test

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
)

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

// encodeLogs encodes the stubs' logs now instead of at their first Fetch.
func (env *testEnv) encodeLogs() {
	env.mu.Lock()
	defer env.mu.Unlock()
	for _, stub := range env.stubs {
		stub.encode()
	}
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
