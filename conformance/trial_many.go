package conformance

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// sameLeader makes a topic and returns n of its partitions that one broker
// leads, so that one request can ask for all of them.
func (t *T) sameLeader(n int) []model.Partition {
	led := map[int32][]model.Partition{}
	for _, p := range t.NewPartitions(int32(n * len(t.Features().Brokers))) {
		leader := t.Leader(p)
		if led[leader] = append(led[leader], p); len(led[leader]) == n {
			return led[leader]
		}
	}
	t.Inconclusivef("no broker leads %d partitions of a new topic", n)
	return nil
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
			rp := FindPartition(e.Response.(*kmsg.FetchResponse), p.Index)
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
			if t.lags(a.View, told[i]) {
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
	return FetchResult{View: t.ObserveFetch(p, offset, spec, &alone, quiet), Latency: e.Took()}
}

// FindPartition is a partition in an answer about one topic, nil if it is not
// there.
func FindPartition(resp *kmsg.FetchResponse, index int32) *kmsg.FetchResponseTopicPartition {
	for i := range resp.Topics {
		for k := range resp.Topics[i].Partitions {
			if rp := &resp.Topics[i].Partitions[k]; rp.Partition == index {
				return rp
			}
		}
	}
	return nil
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
		return ErrorName(rp.ErrorCode), CauseOfCode(rp.ErrorCode)
	}
	return "missing; " + ErrorName(code), CauseOfCode(code)
}
