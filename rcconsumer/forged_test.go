package rcconsumer_test

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/batchtest"
)

// partitionFetch is one partition of a Fetch request.
type ask struct {
	partition int32
	offset    int64
	epoch     int32
	node      int32
	version   int16
	wait      int32 // milliseconds
	isolation int8
	nth       int  // number of earlier fetches of this partition
	alone     bool // whether the request has no other partition
	rack      string
	at        time.Duration // time since the testEnv was created
}

// stubPartition is a partition whose Fetch and ListOffsets responses the test
// controls.
type forged struct {
	log            batchtest.Log
	aborted        []kmsg.FetchResponseTopicPartitionAbortedTransaction
	start, lso, hw int64
	batches        int             // per response; 0 means unlimited
	behind         map[int32]int64 // log end offsets of lagging followers

	// handler overrides the fields above. A non-nil result is sent immediately,
	// and a nil result falls back to the log.
	script func(ask) *kmsg.FetchResponseTopicPartition

	asks []ask
	wire []encoded // cached encoding of log; nil after an update
}

// encodedEntry is a log entry in wire format, with its end offset.
type encoded struct {
	raw []byte
	end int64
}

// fetch builds the partition's response and reports whether it can be sent
// immediately. It includes whole batches up to remaining bytes. If first is set,
// it includes one batch regardless of size.
func (f *forged) answer(a ask, room int, first bool) (sp *kmsg.FetchResponseTopicPartition, now bool) {
	if f.script != nil {
		if sp := f.script(a); sp != nil {
			return sp, true
		}
	}
	lso, hw := f.lso, f.hw
	if end, ok := f.behind[a.node]; ok {
		lso, hw = min(lso, end), min(hw, end)
	}
	if a.offset < f.start || a.offset > hw {
		return failure(kerr.OffsetOutOfRange), true
	}
	bound := hw
	if a.isolation == 1 {
		bound = lso
	}
	sp = batchtest.Log{}.Partition(f.aborted)
	sp.LogStartOffset, sp.LastStableOffset, sp.HighWatermark = f.start, lso, hw
	taken := 0
	if f.wire == nil {
		for _, e := range f.log {
			f.wire = append(f.wire, encoded{e.Bytes(), batchtest.Log{e}.End()})
		}
	}
	for _, e := range f.wire {
		if e.end <= a.offset && e.end > 0 {
			continue
		}
		full := len(sp.RecordBatches)+len(e.raw) > room && (taken > 0 || !first)
		if e.end > bound || full || f.batches > 0 && taken >= f.batches {
			break
		}
		sp.RecordBatches = append(sp.RecordBatches, e.raw...)
		taken++
	}
	return sp, taken > 0
}

// listOffset returns the ListOffsets result. It assumes batchtest's default
// timestamps, which increase by one millisecond per offset.
func (f *forged) list(timestamp int64, isolation int8) (offset, ts int64) {
	end := f.hw
	if isolation == 1 {
		end = f.lso
	}
	switch {
	case timestamp == -1:
		return end, -1
	case timestamp == -2:
		return f.start, -1
	case timestamp == -3 && end > f.start:
		return end - 1, batchtest.Timestamp(end - 1)
	case timestamp >= 0:
		if at := max(f.start, timestamp-batchtest.BaseTime); at < end {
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
func failure(err *kerr.Error) *kmsg.FetchResponseTopicPartition {
	p := kmsg.NewFetchResponseTopicPartition()
	p.ErrorCode, p.HighWatermark, p.LastStableOffset, p.LogStartOffset = err.Code, -1, -1, -1
	return &p
}

// emptyPartition returns a partition response without records.
func nothing(lso, hw int64) *kmsg.FetchResponseTopicPartition {
	p := batchtest.Log{}.Partition(nil)
	p.LastStableOffset, p.HighWatermark = lso, hw
	return p
}
