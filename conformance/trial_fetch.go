package conformance

import (
	"cmp"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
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
	*model.View
	Latency time.Duration
	absent  bool // the partition is not in the answer, whose error code is that of the whole
}

// DescribeEmpty says what came instead of a batch.
func (a FetchResult) DescribeEmpty() string {
	switch {
	case a.absent:
		return fmt.Sprintf("an answer without the partition (error %s)", ErrorName(a.ErrorCode))
	case a.ErrorCode != 0:
		return ErrorName(a.ErrorCode)
	}
	return fmt.Sprintf("no batch, %d bytes of one", a.Tail)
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
			t.Sleep(RetryBackoff, "a leader of "+p.String())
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
		if IsRetriable(v.ErrorCode) {
			t.Sleep(RetryBackoff, "a leader of "+p.String())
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
		return FetchResult{View: v, Latency: e.Took()}
	}
}

// MissingPartitionResult is an answer in which the partition asked for is not.
func MissingPartitionResult(e *wire.Exchange, p model.Partition, offset int64, spec FetchSpec) FetchResult {
	resp := e.Response.(*kmsg.FetchResponse)
	v := &model.View{Partition: p, Isolation: spec.Isolation, FetchOffset: offset, Version: resp.Version, ErrorCode: resp.ErrorCode}
	return FetchResult{View: v, Latency: e.Took(), absent: true}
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
func (t *T) ObserveFetch(p model.Partition, offset int64, spec FetchSpec, e *wire.Exchange, quiet bool) *model.View {
	resp := e.Response.(*kmsg.FetchResponse)
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return nil
	}
	rp := &resp.Topics[0].Partitions[0]
	v := NewFetchObservation(p, rp)
	v.Isolation, v.FetchOffset, v.Version = spec.Isolation, offset, resp.Version
	v.Conn, v.Sent, v.Received, v.Throttled, v.Quiet = e.Conn, e.Sent, e.Received, e.Throttled(), quiet
	v.Broker, v.LeaderEpoch, v.Body = e.Broker, epochSent(e.Request.(*kmsg.FetchRequest), p.Index), e.Bytes
	v.Open = t.OpenTxnsDuring(p, e.Sent, e.Received)
	v.Elected = t.IsNewLeaderEpoch(p, v.LeaderEpoch)
	v.Follower = spec.Broker != 0 || !t.leads(e.Broker, p)
	t.recordFetch(v)
	if !v.Follower && v.ErrorCode == 0 && !v.Throttled {
		t.tells(v)
	}
	return v
}

// NewFetchObservation takes over what the answer itself says.
func NewFetchObservation(p model.Partition, rp *kmsg.FetchResponseTopicPartition) *model.View {
	v := &model.View{
		Partition: p, ErrorCode: rp.ErrorCode,
		LogStartOffset: rp.LogStartOffset, LastStableOffset: rp.LastStableOffset, HighW: rp.HighWatermark,
		ListNull: rp.AbortedTransactions == nil,
	}
	for _, a := range rp.AbortedTransactions {
		v.List = append(v.List, model.Entry{ProducerID: a.ProducerID, FirstOffset: a.FirstOffset})
	}
	v.Batches, v.Tail, v.Problem = model.Parse(rp.RecordBatches)
	return v
}

// recordFetch remembers a view, to be judged when the script has ended. What is not held
// against the log is judged at once instead, so that its bytes need not be kept:
// scripts that wait for a cleaner read the whole log again and again.
func (t *T) recordFetch(v *model.View) {
	t.remember(Step{Fetch: v})
	t.mu.Lock()
	cleaned := t.cleaned
	t.mu.Unlock()
	if cleaned {
		t.judgeAlone(v)
		v = v.Bounds()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.fetches = append(t.fetches, v)
}
