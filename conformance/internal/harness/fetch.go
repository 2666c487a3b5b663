package harness

import (
	"cmp"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/trace"
	"example.com/readcommitted/conformance/internal/wire"
)

// FetchSpec is a Fetch for one partition, beyond partition and offset. The zero
// value of a field means what its comment says.
type FetchSpec struct {
	Isolation         int8          // model.ReadUncommitted
	Version           int16         // the newest that is shared
	MaxWait           time.Duration // 20 ms: some brokers answer a wait of 0 without looking
	ZeroWait          bool          // send a wait of 0 all the same
	MinBytes          int32         // 1
	MaxBytes          int32         // 50 MiB
	PartitionMaxBytes int32         // 8 MiB
	Lane              string        // "fetch"
	Broker            int32         // 0: the leader; else the node ID + 1
	Rack              string
}

// Defaults of a FetchSpec.
const (
	defaultMaxWait           = 20 * time.Millisecond
	defaultMaxBytes          = 50 << 20
	defaultPartitionMaxBytes = 8 << 20
)

// FetchResult is one partition of an answer to a Fetch.
type FetchResult struct {
	*model.FetchObservation
	Latency time.Duration
	absent  bool // the partition is not in the answer, whose error code is that of the whole
}

// DescribeEmpty says what came instead of a batch.
func (a FetchResult) DescribeEmpty() string {
	switch {
	case a.absent:
		return fmt.Sprintf("an answer without the partition (error %s)", wire.ErrorName(a.ErrorCode))
	case a.ErrorCode != 0:
		return wire.ErrorName(a.ErrorCode)
	}
	return fmt.Sprintf("no batch, %d bytes of one", a.PartialBytes)
}

// FetchCommitted fetches at read_committed.
func (t *T) FetchCommitted(p model.Partition, offset int64) FetchResult {
	return t.Fetch(p, offset, FetchSpec{Isolation: model.ReadCommitted})
}

// FetchUncommitted fetches at read_uncommitted.
func (t *T) FetchUncommitted(p model.Partition, offset int64) FetchResult {
	return t.Fetch(p, offset, FetchSpec{Isolation: model.ReadUncommitted})
}

// Fetch sends a Fetch, again if the broker throttles or does not lead, or leads
// since a moment only, and keeps the answer to be judged. Errors of the partition that do not pass are
// in the answer.
func (t *T) Fetch(p model.Partition, offset int64, spec FetchSpec) FetchResult {
	a := t.tryFetch(p, offset, spec)
	if a.absent {
		t.InconclusiveCausef(CauseOfCode(a.ErrorCode), "fetch of %s: %s", p, a.DescribeEmpty())
	}
	return a
}

// tryFetch is fetch for who has a use for an answer without the partition.
func (t *T) tryFetch(p model.Partition, offset int64, spec FetchSpec) FetchResult {
	deadline := time.Now().Add(t.Scale(SettleTimeout))
	for {
		told := t.reached(p)
		e, quiet := t.fetchOnce(p, offset, spec)
		if t.outage(e.Err) && time.Now().Before(deadline) {
			t.Sleep(wire.RetryBackoff, "a leader of "+p.String())
			t.RefreshLeader(p)
			continue
		}
		if e.Err != nil {
			t.StopRequestFailed("fetch of "+p.String(), e)
		}
		if e.Throttled() {
			t.Sleep(time.Duration(e.ThrottleMillis())*time.Millisecond, "the end of a throttle")
			continue
		}
		v := t.ObserveFetch(p, offset, spec, e, quiet)
		if v == nil {
			return MissingPartitionResult(e, p, offset, spec)
		}
		if wire.IsRetriable(v.ErrorCode) {
			t.Sleep(wire.RetryBackoff, "a leader of "+p.String())
			t.RefreshLeader(p)
			continue
		}
		if refusal(v.ErrorCode) == ReasonNotAuthorized {
			t.StopRejected("fetch of "+p.String(), kmsg.NewPtrFetchRequest(), v.ErrorCode)
		}
		if spec.Broker == 0 && v.Follower {
			continue // it lost its office meanwhile
		}
		if spec.Broker == 0 && t.lags(v, told) && t.stillNew(p, deadline) {
			continue
		}
		return FetchResult{FetchObservation: v, Latency: e.Latency()}
	}
}

// MissingPartitionResult is an answer in which the partition asked for is not.
func MissingPartitionResult(e *wire.Exchange, p model.Partition, offset int64, spec FetchSpec) FetchResult {
	resp := e.Response.(*kmsg.FetchResponse)
	v := &model.FetchObservation{Partition: p, Isolation: spec.Isolation, FetchOffset: offset, Version: resp.Version, ErrorCode: resp.ErrorCode}
	return FetchResult{FetchObservation: v, Latency: e.Latency(), absent: true}
}

// fetchOnce sends a Fetch. quiet says whether nothing was happening to the
// partition all the while.
func (t *T) fetchOnce(p model.Partition, offset int64, spec FetchSpec) (e *wire.Exchange, quiet bool) {
	req := t.FetchRequest(p, offset, spec)
	broker := spec.Broker - 1
	if spec.Broker == 0 {
		broker = t.Leader(p) // after the epoch: a newer leader refuses it, while followers answer too
	}
	lane := spec.Lane
	if lane == "" {
		lane = "fetch"
	}
	before, quietBefore := t.idleState(p)
	e = t.exchange(broker, lane, time.Duration(req.MaxWaitMillis)*time.Millisecond, req)
	after, quietAfter := t.idleState(p)
	if e.Err != nil || e.Throttled() {
		t.RecordExchange(e)
	}
	return e, quietBefore && quietAfter && before == after
}

func (t *T) FetchRequest(p model.Partition, offset int64, spec FetchSpec) *kmsg.FetchRequest {
	t.Leader(p) // so that its epoch is known
	req := kmsg.NewPtrFetchRequest()
	req.Version = spec.Version
	if spec.Version == 0 {
		req.Version = t.APIVersion(kmsg.Fetch, t.MaxFetchVersion(p))
	}
	req.MaxWaitMillis = int32(cmp.Or(spec.MaxWait, defaultMaxWait).Milliseconds())
	if spec.ZeroWait {
		req.MaxWaitMillis = 0
	}
	req.MinBytes = cmp.Or(spec.MinBytes, 1)
	req.MaxBytes = cmp.Or(spec.MaxBytes, defaultMaxBytes)
	req.IsolationLevel = spec.Isolation
	req.SessionEpoch = -1 // no fetch session
	req.Rack = spec.Rack
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.Partition, partition.FetchOffset = p.Index, offset
	partition.CurrentLeaderEpoch, partition.LogStartOffset = t.LeaderEpoch(p), -1
	partition.PartitionMaxBytes = cmp.Or(spec.PartitionMaxBytes, defaultPartitionMaxBytes)
	topic := kmsg.NewFetchRequestTopic()
	topic.Topic, topic.TopicID = p.Topic, t.TopicID(p)
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	return req
}

// MaxFetchVersion is the newest version for a topic: from v13 on it needs an ID.
func (t *T) MaxFetchVersion(p model.Partition) int16 {
	if t.TopicID(p) == ([16]byte{}) {
		return 12
	}
	return AnyVersion
}

// TopicID is the ID of a partition's topic, zero if the cluster has none.
func (t *T) TopicID(p model.Partition) [16]byte {
	t.mu.Lock()
	id := t.stateLocked(p).topicID
	t.mu.Unlock()
	if id != ([16]byte{}) || !t.Features().Supports(kmsg.Metadata, 10) {
		return id
	}
	id = t.TopicMetadata(p.Topic).TopicID
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stateLocked(p).topicID = id
	return id
}

// ObserveFetch makes a view of the one partition asked for, and keeps it to be judged.
func (t *T) ObserveFetch(p model.Partition, offset int64, spec FetchSpec, e *wire.Exchange, quiet bool) *model.FetchObservation {
	resp := e.Response.(*kmsg.FetchResponse)
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return nil
	}
	rp := &resp.Topics[0].Partitions[0]
	v := model.NewFetchObservation(p, rp)
	v.Isolation, v.FetchOffset, v.Version = spec.Isolation, offset, resp.Version
	v.Conn, v.Sent, v.Received, v.Throttled, v.Quiescent = e.Conn, e.Sent, e.Received, e.Throttled(), quiet
	v.Broker, v.LeaderEpoch, v.Body = e.Broker, epochSent(e.Request.(*kmsg.FetchRequest), p.Index), e.Bytes
	v.OpenTxns = t.OpenTxnsDuring(p, e.Sent, e.Received)
	v.NewLeader = t.IsNewLeaderEpoch(p, v.LeaderEpoch)
	v.Follower = spec.Broker != 0 || !t.leads(e.Broker, p)
	t.recordFetch(v)
	if !v.Follower && v.ErrorCode == 0 && !v.Throttled {
		t.tells(v)
	}
	return v
}

// recordFetch remembers a view, to be judged when the script has ended. What is not held
// against the log is judged at once instead, so that its bytes need not be kept:
// scripts that wait for a cleaner read the whole log again and again.
func (t *T) recordFetch(v *model.FetchObservation) {
	t.remember(trace.Step{Fetch: v})
	t.mu.Lock()
	cleaned := t.cleaned
	t.mu.Unlock()
	if cleaned {
		t.judgeAlone(v)
		v = v.Strip()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.fetches = append(t.fetches, v)
}

// FetchPartitions fetches partitions of one topic that one broker leads in one
// request, again if the broker throttles or does not lead. The answers come in
// the order of the partitions.
func (t *T) FetchPartitions(ps []model.Partition, offsets []int64, spec FetchSpec) []FetchResult {
	var out []FetchResult
	var why, cause string
	if !t.WaitUntil(t.Scale(SettleTimeout), "an answer with several partitions", func() bool {
		req := t.fetchEachRequest(ps, offsets, spec)
		quiet, told := t.WatchIdle(ps), t.reachedEach(ps)
		e := t.DoUnthrottled(t.Leader(ps[0]), "fetch", req)
		out = out[:0]
		for i, p := range ps {
			rp := model.FindPartition(e.Response.(*kmsg.FetchResponse), p.Index)
			if rp == nil || rp.ErrorCode != 0 {
				why, cause = DescribeFetchError(rp, e.Response.(*kmsg.FetchResponse).ErrorCode)
				t.RefreshLeader(p)
				return false
			}
			a := t.ObservePartition(p, offsets[i], rp, e, quiet(p))
			if a.Follower {
				why, cause = "no one broker leads them", CauseStepFailed
				return false
			}
			if t.lags(a.FetchObservation, told[i]) {
				why, cause = "the high watermark of a new leader stays behind", CauseStepFailed
				return false
			}
			out = append(out, a)
		}
		return true
	}) {
		t.InconclusiveCausef(cause, "fetch of several partitions at once: %s", why)
	}
	return out
}

// DoUnthrottled sends a request that may be repeated until the answer is not a
// throttled one.
func (t *T) DoUnthrottled(broker int32, lane string, req kmsg.Request) *wire.Exchange {
	for {
		e := t.Do(broker, lane, req)
		if e.Err != nil {
			t.StopRequestFailed(kmsg.NameForKey(req.Key()), e)
		}
		if !e.Throttled() {
			return e
		}
		t.Sleep(time.Duration(e.ThrottleMillis())*time.Millisecond, "the end of a throttle")
	}
}

// ObservePartition makes an answer of one partition of an exchange, and keeps it to be
// judged.
func (t *T) ObservePartition(p model.Partition, offset int64, rp *kmsg.FetchResponseTopicPartition, e *wire.Exchange, quiet bool) FetchResult {
	alone, resp := *e, *e.Response.(*kmsg.FetchResponse)
	topic := kmsg.NewFetchResponseTopic()
	topic.Partitions = append(topic.Partitions, *rp)
	resp.Topics = []kmsg.FetchResponseTopic{topic}
	alone.Response = &resp
	spec := FetchSpec{Isolation: e.Request.(*kmsg.FetchRequest).IsolationLevel}
	return FetchResult{FetchObservation: t.ObserveFetch(p, offset, spec, &alone, quiet), Latency: e.Latency()}
}

func (t *T) fetchEachRequest(ps []model.Partition, offsets []int64, spec FetchSpec) *kmsg.FetchRequest {
	req := t.FetchRequest(ps[0], offsets[0], spec)
	topic := &req.Topics[0]
	for i, p := range ps[1:] {
		partition := topic.Partitions[0]
		partition.Partition, partition.FetchOffset, partition.CurrentLeaderEpoch = p.Index, offsets[i+1], t.LeaderEpoch(p)
		topic.Partitions = append(topic.Partitions, partition)
	}
	return req
}

// WatchIdle returns a function that tells, later, whether nothing happened to
// a partition since.
func (t *T) WatchIdle(ps []model.Partition) func(model.Partition) bool {
	type look struct {
		changes int
		quiet   bool
	}
	before := map[model.Partition]look{}
	for _, p := range ps {
		changes, quiet := t.idleState(p)
		before[p] = look{changes, quiet}
	}
	return func(p model.Partition) bool {
		changes, quiet := t.idleState(p)
		return before[p].quiet && quiet && before[p].changes == changes
	}
}

// DescribeFetchError says why a partition of an answer is of no use.
func DescribeFetchError(rp *kmsg.FetchResponseTopicPartition, code int16) (why, cause string) {
	if rp != nil {
		return wire.ErrorName(rp.ErrorCode), CauseOfCode(rp.ErrorCode)
	}
	return "missing; " + wire.ErrorName(code), CauseOfCode(code)
}
