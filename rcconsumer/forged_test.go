package rcconsumer_test

import (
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
	if stub.encoded == nil {
		for _, e := range stub.log {
			stub.encoded = append(stub.encoded, encodedEntry{e.Bytes(), batchtest.Log{e}.End()})
		}
	}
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
