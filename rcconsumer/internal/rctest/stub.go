package rctest

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
)

// StubPartition is a partition whose Fetch and ListOffsets responses the test
// controls.
type StubPartition struct {
	Log            batchtest.Log
	Aborted        []kmsg.FetchResponseTopicPartitionAbortedTransaction
	Start, LSO, HW int64
	MaxBatches     int             // per response; 0 means unlimited
	ReplicaEnds    map[int32]int64 // log end offsets of lagging followers

	// Replica serves a Fetch instead of Log and Aborted, unless it is nil.
	Replica *batchtest.Replica

	// Truncates ends a full response from Log in a part of the next batch, as one from Replica always does.
	Truncates bool
	// Distort gets each Fetch, and the function that serves it from a given offset. It may be nil.
	Distort Distortion

	// Handler overrides the fields above. A non-nil result is sent immediately,
	// and a nil result falls back to the log.
	Handler func(PartitionFetch) *kmsg.FetchResponseTopicPartition

	fetches []PartitionFetch
	encoded []encodedEntry // cached encoding of log; nil after an update
}

// encodedEntry is a log entry in wire format, with its end offset.
type encodedEntry struct {
	raw []byte
	end int64
}

// Stub serves a partition from the given log. The LSO and high watermark start
// at the log end offset.
func (env *Env) Stub(partition int32, entries ...batchtest.Entry) *StubPartition {
	stub := &StubPartition{Log: entries}
	stub.LSO = stub.Log.End()
	stub.HW = stub.LSO
	env.Update(func() { env.Stubs[partition] = stub })
	return stub
}

// StubAlike serves the first partitions from one log, which it encodes only once.
func (env *Env) StubAlike(partitions int32, entries ...batchtest.Entry) {
	first := env.Stub(0, entries...)
	env.UpdateOffsets(func() { // Update would drop the encoding
		first.encode()
		for id := int32(1); id < partitions; id++ {
			env.Stubs[id] = new(*first)
		}
	})
}

// StubReplica serves a partition as a replica of Apache Kafka does. Partitions may share one.
func (env *Env) StubReplica(partition int32, r *batchtest.Replica) *StubPartition {
	stub := &StubPartition{Replica: r, LSO: r.End(), HW: r.End()}
	env.Update(func() { env.Stubs[partition] = stub })
	return stub
}

// StubFunc serves a partition from a handler function.
func (env *Env) StubFunc(partition int32, fn func(PartitionFetch) *kmsg.FetchResponseTopicPartition) *StubPartition {
	stub := env.Stub(partition)
	env.Update(func() { stub.Handler = fn })
	return stub
}

// StubDefaultLog stubs partition 0 with log start offset 10, LSO 40 and high
// watermark 50.
func StubDefaultLog(env *Env) *StubPartition {
	stub := env.Stub(0, SingleRecordBatches(10, 39)...)
	env.Update(func() {
		stub.Start = 10
		stub.LSO = 40
		stub.HW = 50
	})
	return stub
}

// AppendLog appends to a stub partition and advances its LSO and high watermark.
func (env *Env) AppendLog(stub *StubPartition, entries ...batchtest.Entry) {
	env.UpdateOffsets(func() {
		stub.Log = append(slices.Clone(stub.Log), entries...)
		stub.LSO = stub.Log.End()
		stub.HW = stub.Log.End()
		stub.encoded = nil
	})
}

// ReplaceLog replaces a stub partition's log and sets its leader epoch. A Fetch
// with an older epoch then fails with NOT_LEADER_OR_FOLLOWER.
func (env *Env) ReplaceLog(stub *StubPartition, leaderEpoch int32, logs ...batchtest.Log) {
	env.Update(func() {
		stub.Log = slices.Concat(logs...)
		stub.LSO = stub.Log.End()
		stub.HW = stub.Log.End()
		stub.Handler = func(q PartitionFetch) *kmsg.FetchResponseTopicPartition {
			if q.Epoch >= 0 && q.Epoch < leaderEpoch {
				return ErrorPartition(kerr.NotLeaderForPartition)
			}
			return nil
		}
	})
}

// EncodeLogs encodes the stubs' logs now instead of at their first Fetch.
func (env *Env) EncodeLogs() {
	env.mu.Lock()
	defer env.mu.Unlock()
	for _, stub := range env.Stubs {
		stub.encode()
	}
}

// fetch builds the partition's response and reports whether it can be sent
// immediately. It includes whole batches up to remaining bytes. If first is set,
// it includes one batch regardless of size.
func (stub *StubPartition) fetch(pf PartitionFetch, remaining int, first bool) (sp *kmsg.FetchResponseTopicPartition, ready bool) {
	if stub.Handler != nil {
		if sp := stub.Handler(pf); sp != nil {
			return sp, true
		}
	}
	serve := func(offset int64) *kmsg.FetchResponseTopicPartition {
		at := pf
		at.Offset = offset
		return stub.serve(at, remaining, first)
	}
	sp = stub.Distort.apply(pf, serve)
	return sp, sp.ErrorCode != 0 || len(sp.RecordBatches) > 0
}

// Serve returns the true response at an offset, within the limits of a request.
type Serve func(offset int64) *kmsg.FetchResponseTopicPartition

func (stub *StubPartition) serve(pf PartitionFetch, remaining int, first bool) (sp *kmsg.FetchResponseTopicPartition) {
	lso, hw := stub.LSO, stub.HW
	if end, ok := stub.ReplicaEnds[pf.Node]; ok {
		lso = min(lso, end)
		hw = min(hw, end)
	}
	if pf.Offset < stub.Start || pf.Offset > hw {
		return ErrorPartition(kerr.OffsetOutOfRange)
	}
	bound := hw
	if pf.Isolation == 1 {
		bound = lso
	}
	if r := stub.Replica; r != nil {
		readable := r.BytesFrom(pf.Offset) - r.BytesFrom(bound)
		sp, _ = r.Fetch(pf.Offset, min(remaining, readable), first && readable > 0)
		sp.LastStableOffset = lso
		return sp
	}
	sp = batchtest.Log{}.Partition(stub.Aborted)
	sp.LogStartOffset = stub.Start
	sp.LastStableOffset = lso
	sp.HighWatermark = hw
	var taken [][]byte
	size := 0
	stub.encode()
	for _, e := range stub.encoded {
		if e.end <= pf.Offset && e.end > 0 {
			continue
		}
		full := size+len(e.raw) > remaining && (len(taken) > 0 || !first)
		if full && stub.Truncates && e.end <= bound && len(taken) > 0 {
			taken = append(taken, e.raw[:max(0, remaining-size)])
		}
		if e.end > bound || full || (stub.MaxBatches > 0 && len(taken) >= stub.MaxBatches) {
			break
		}
		taken = append(taken, e.raw)
		size += len(e.raw)
	}
	if len(taken) > 0 {
		sp.RecordBatches = slices.Concat(taken...)
	}
	return sp
}

// encode fills the cache of encoded entries, if it is empty.
func (stub *StubPartition) encode() {
	if stub.encoded != nil {
		return
	}
	for _, e := range stub.Log {
		stub.encoded = append(stub.encoded, encodedEntry{e.Bytes(), batchtest.Log{e}.End()})
	}
}

// listOffset returns the ListOffsets result. It assumes batchtest's default
// timestamps, which increase by one millisecond per offset.
func (stub *StubPartition) listOffset(timestamp int64, isolation int8) (offset, ts int64) {
	end := stub.HW
	if isolation == 1 {
		end = stub.LSO
	}
	switch {
	case timestamp == -1:
		return end, -1
	case timestamp == -2:
		return stub.Start, -1
	case timestamp == -3 && end > stub.Start:
		return end - 1, batchtest.Timestamp(end - 1)
	case timestamp >= 0:
		if at := max(stub.Start, timestamp-batchtest.BaseTime); at < end {
			return at, batchtest.Timestamp(at)
		}
	}
	return -1, -1
}

// ErrorPartition returns a failed partition response. As on a real broker, its
// offsets are -1.
func ErrorPartition(err *kerr.Error) *kmsg.FetchResponseTopicPartition {
	p := kmsg.NewFetchResponseTopicPartition()
	p.ErrorCode = err.Code
	p.HighWatermark = -1
	p.LastStableOffset = -1
	p.LogStartOffset = -1
	return &p
}

// EmptyPartition returns a partition response without records.
func EmptyPartition(lso, hw int64) *kmsg.FetchResponseTopicPartition {
	p := batchtest.Log{}.Partition(nil)
	p.LastStableOffset = lso
	p.HighWatermark = hw
	return p
}

// Always returns a handler that responds to every fetch with a copy of sp.
func Always(sp *kmsg.FetchResponseTopicPartition) func(PartitionFetch) *kmsg.FetchResponseTopicPartition {
	return func(PartitionFetch) *kmsg.FetchResponseTopicPartition {
		again := *sp
		return &again
	}
}
