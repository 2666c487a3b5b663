package conformance

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// Timestamps that ListOffsets takes for something else (KIP-79, KIP-734).
const (
	LatestTimestamp   int64 = -1
	EarliestTimestamp int64 = -2
	MaxTimestamp      int64 = -3
)

// ListOffset asks for an offset by time. It answers -1 where no record qualifies.
func (t *T) ListOffset(p model.Partition, isolation int8, timestamp int64) int64 {
	req := kmsg.NewPtrListOffsetsRequest()
	req.Version = t.APIVersion(kmsg.ListOffsets, AnyVersion)
	return t.listAt(p, isolation, timestamp, req.Version)
}

// listAt is list in a version.
func (t *T) listAt(p model.Partition, isolation int8, timestamp int64, version int16) int64 {
	a := t.TryListOffset(p, isolation, timestamp, version)
	if !a.OK() {
		t.Inconclusivef("list offsets of %s: %s", p, a)
	}
	return a.Offset
}

// ListOffsetsResult is one partition of an answer to ListOffsets.
type ListOffsetsResult struct {
	Offset int64
	code   int16
	absent bool // the partition is not in the answer
}

func (a ListOffsetsResult) OK() bool { return a.code == 0 && !a.absent }

func (a ListOffsetsResult) String() string {
	switch {
	case a.absent:
		return "an answer without the partition"
	case a.code != 0:
		return ErrorName(a.code)
	}
	return fmt.Sprint(a.Offset)
}

// TryListOffset is listAt for who has a use for errors that do not pass.
func (t *T) TryListOffset(p model.Partition, isolation int8, timestamp int64, version int16) (a ListOffsetsResult) {
	req := listRequest(p, isolation, timestamp, version)
	if !t.WaitUntil(t.Scale(SettleTimeout), "an answer to ListOffsets", func() bool {
		leader := t.Leader(p)
		req.Topics[0].Partitions[0].CurrentLeaderEpoch = t.LeaderEpoch(p)
		e := t.Do(leader, "list", req)
		if t.outage(e.Err) {
			t.RefreshLeader(p)
			return false
		}
		if e.Err != nil {
			t.StopRequestFailed("list offsets of "+p.String(), e)
		}
		a = listedIn(e.Response.(*kmsg.ListOffsetsResponse))
		if IsRetriable(a.code) {
			t.RefreshLeader(p)
			return false
		}
		if harmless(a.code) {
			t.StopRejected("list offsets of "+p.String(), kmsg.NewPtrListOffsetsRequest(), a.code)
		}
		return true
	}) {
		t.InconclusiveCausef(CauseUnavailable, "list offsets of %s: no leader answers", p)
	}
	return a
}

func listedIn(resp *kmsg.ListOffsetsResponse) ListOffsetsResult {
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return ListOffsetsResult{Offset: -1, absent: true}
	}
	rp := &resp.Topics[0].Partitions[0]
	return ListOffsetsResult{Offset: rp.Offset, code: rp.ErrorCode}
}

func listRequest(p model.Partition, isolation int8, timestamp int64, version int16) *kmsg.ListOffsetsRequest {
	req := kmsg.NewPtrListOffsetsRequest()
	req.Version, req.IsolationLevel, req.ReplicaID = version, isolation, -1
	req.TimeoutMillis = 10_000
	partition := kmsg.NewListOffsetsRequestTopicPartition()
	partition.Partition, partition.Timestamp = p.Index, timestamp
	topic := kmsg.NewListOffsetsRequestTopic()
	topic.Topic = p.Topic
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	return req
}

// HighWatermark is the end of a partition.
func (t *T) HighWatermark(p model.Partition) int64 {
	return t.ListOffset(p, model.ReadUncommitted, LatestTimestamp)
}

// LSO is the last stable offset as an answer to a Fetch gives it, -1 if only an
// error comes. A new leader's high watermark may be lower for a moment.
func (t *T) LSO(p model.Partition) int64 {
	lso := int64(-1)
	t.WaitUntil(t.Scale(PropagationTimeout), "the last stable offset of "+p.String(), func() bool {
		end := t.HighWatermark(p)
		a := t.Fetch(p, end, FetchSpec{Isolation: model.ReadCommitted, MaxWait: time.Millisecond})
		switch a.ErrorCode {
		case 0:
			lso = a.LastStableOffset
		case kerr.OffsetOutOfRange.Code:
			t.stillThere(p, end)
		}
		return a.ErrorCode != kerr.OffsetOutOfRange.Code
	})
	return lso
}

// patient is how long a Fetch may wait after one that came back empty although
// there is something: storage may need longer than a short wait.
const patient = 500 * time.Millisecond

// ReadBatches reads a partition at read_uncommitted from an offset up to another,
// exclusive, and returns the batches.
func (t *T) ReadBatches(p model.Partition, from, to int64) []model.Batch {
	var out []model.Batch
	spec := FetchSpec{Isolation: model.ReadUncommitted}
	deadline := time.Now().Add(t.Scale(SettleTimeout))
	for from < to {
		a := t.Fetch(p, from, spec)
		if a.ErrorCode != 0 {
			t.Inconclusivef("reading %s at %d: %s", p, from, ErrorName(a.ErrorCode))
		}
		if a.Problem != nil {
			t.StopCorrupt(p, a)
		}
		before := from
		for _, b := range a.Batches {
			if b.Last >= from && b.Base < to {
				out = append(out, b)
				from = b.Last + 1
			}
		}
		spec.MaxWait = 0
		if from > before {
			deadline = time.Now().Add(t.Scale(SettleTimeout))
		} else if spec.MaxWait = patient; time.Now().After(deadline) {
			t.Inconclusivef("reading %s: nothing at offset %d, below %d", p, from, to)
		}
	}
	return out
}

// StopCorrupt ends the script: bytes that do not parse are a finding, and
// nothing else can be said.
func (t *T) StopCorrupt(p model.Partition, a FetchResult) {
	t.report(Finding{
		Outcome: Fail, Invariant: "U7", Topic: p.Topic, Partition: p.Index, Offset: a.Problem.Offset,
		Requirement: "what a Fetch answers are batches of format v2",
		Consequence: "no client can read the partition",
		Expected:    "batches", Observed: a.Problem.Error(), views: []*model.View{a.View},
	})
	t.Inconclusivef("reading %s: %v", p, a.Problem)
}

// ReadLog reads the whole partition anew at read_uncommitted, up to the high
// watermark of this moment, and works out what became of each transaction.
func (t *T) ReadLog(p model.Partition) *model.Log {
	start, end := t.ListOffset(p, model.ReadUncommitted, EarliestTimestamp), t.HighWatermark(p)
	t.begins(p, start)
	l := model.NewLog(p, start, end, t.ReadBatches(p, start, end))
	t.mu.Lock()
	defer t.mu.Unlock()
	return l.Over(t.stateLocked(p).before)
}

// begins notes where the log of a partition begins by now.
func (t *T) begins(p model.Partition, start int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stateLocked(p).start = start
}

// keepLog remembers what the partition holds, before records of it go.
func (t *T) keepLog(p model.Partition) {
	l := t.ReadLog(p)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stateLocked(p).before = l
}

// OnlyDuplicateMarkers reports whether a partition has nothing between two offsets but
// markers of transactions that had ended before: a coordinator whose request was
// written, and refused all the same, sends it again at any time.
func (t *T) OnlyDuplicateMarkers(p model.Partition, from, to int64) bool {
	var l *model.Log
	t.Try(func() { l = t.ReadLog(p) })
	if l == nil || from >= to || l.End < to {
		return false
	}
	inside := func(offset int64) bool { return from <= offset && offset < to }
	return !slices.ContainsFunc(l.Runs, func(r model.Run) bool { return inside(r.Marker) }) &&
		!slices.ContainsFunc(l.Batches, func(b model.Batch) bool { return inside(b.Last) && !b.Control() })
}

// ScanBatches reads what is new in a partition and returns all of it.
func (t *T) ScanBatches(p model.Partition) []model.Batch {
	t.mu.Lock()
	at := t.stateLocked(p)
	next := at.next
	t.mu.Unlock()
	start := t.ListOffset(p, model.ReadUncommitted, EarliestTimestamp)
	t.begins(p, start)
	fresh := t.ReadBatches(p, max(next, start), t.HighWatermark(p))
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range fresh {
		if b.Base >= at.next {
			at.scanned = append(at.scanned, b)
			at.next = b.Last + 1
		}
	}
	return at.scanned[:len(at.scanned):len(at.scanned)]
}

// CountMarkers counts the markers of a producer in a partition.
func (t *T) CountMarkers(p model.Partition, producerID int64) int {
	n := 0
	for _, b := range t.ScanBatches(p) {
		if b.ProducerID == producerID && (b.Kind == model.CommitMarker || b.Kind == model.AbortMarker) {
			n++
		}
	}
	return n
}

// TryWaitStable waits until nothing of a partition is held back, and reports whether
// that came. Only where nothing is open.
func (t *T) TryWaitStable(p model.Partition) bool {
	return t.WaitLSOCondition(SettleTimeout, p, func() bool { return t.LSO(p) == t.HighWatermark(p) })
}

// WantEventuallyStable asserts that nothing of a partition is held back once everything in
// it has ended. Without it, a reader who gets nothing of what was aborted proves
// nothing: it may not get that far.
func (t *T) WantEventuallyStable(p model.Partition) bool {
	if t.TryWaitStable(p) {
		return true
	}
	lso := t.LSO(p)
	t.ReportAs(t.LivenessClass(), p, lso, fmt.Sprintf("the last stable offset at the high watermark within %v: every transaction has ended", t.Scale(SettleTimeout)),
		fmt.Sprintf("LSO %d, HW %d", lso, t.HighWatermark(p)))
	return false
}

// WaitLSOCondition waits for something about the last stable offset.
func (t *T) WaitLSOCondition(limit time.Duration, p model.Partition, condition func() bool) bool {
	ok := t.WaitUntil(t.Scale(limit), "the last stable offset of "+p.String(), condition)
	if !ok {
		t.markLate()
	}
	return ok
}

// TryWaitLSO waits until the last stable offset is where it has to be.
func (t *T) TryWaitLSO(p model.Partition, lso int64) bool {
	return t.WaitLSOCondition(SettleTimeout, p, func() bool { return t.LSO(p) == lso })
}

// DeliveredOffsets is what a client that follows the lists gets at read_committed,
// from an offset up to the last stable offset.
func (t *T) DeliveredOffsets(p model.Partition, from int64) []int64 {
	return t.deliveredBy(p, from, FetchSpec{Isolation: model.ReadCommitted})
}

// deliveredBy is delivered with other limits of the Fetch.
func (t *T) deliveredBy(p model.Partition, from int64, spec FetchSpec) []int64 {
	var out []int64
	t.ForEachStableFetch(p, from, spec, func(a FetchResult) {
		got, err := model.Deliver(a.List, a.Batches, a.FetchOffset)
		if err != nil {
			t.Inconclusivef("reading %s at %d: %v", p, a.FetchOffset, err)
		}
		out = append(out, got...)
	})
	return out
}

// ForEachStableFetch goes through the answers from an offset up to the last stable
// offset.
func (t *T) ForEachStableFetch(p model.Partition, from int64, spec FetchSpec, take func(FetchResult)) {
	end := t.LSO(p)
	if end < 0 {
		t.Inconclusivef("%s has no last stable offset", p)
	}
	deadline := time.Now().Add(t.Scale(SettleTimeout))
	for from < end {
		a := t.Fetch(p, from, spec)
		if a.ErrorCode != 0 {
			t.Inconclusivef("reading %s at %d: %s", p, from, ErrorName(a.ErrorCode))
		}
		if a.Problem != nil {
			t.StopCorrupt(p, a)
		}
		take(a)
		if next := a.End(); next > from {
			from = next
			deadline = time.Now().Add(t.Scale(SettleTimeout))
		} else if spec.MaxWait = max(spec.MaxWait, patient); time.Now().After(deadline) {
			t.ReportAs(Live, p, from, "data at every offset below the last stable offset", "nothing at an offset below it")
			t.Stop(Inconclusive, "the reader cannot get past an offset")
		}
	}
}
