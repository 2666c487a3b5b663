package replicas

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// Limits of one replica's sweep. A short log is fetched from every batch to every later one. In
// others, each batch is still the first of some responses and the last of some.
const (
	sweepFetches = 1000
	maxSpanBytes = 128 << 10 // of a response with several batches
)

// sweep checks every replica. All transactions with records must have ended.
func (l *replicatedLog) sweep() {
	t, p := l.T, l.Partition
	t.WantEventuallyStable(p)
	if l.superseded == nil {
		l.VerifyLog()
	}
	end := t.HighWatermark(p)
	replicas := t.AssignedReplicas(p)
	t.Precondition(len(replicas) > 0, "%s has no replicas", p)
	for _, broker := range replicas {
		l.sweepReplica(broker, end)
	}
}

// sweepReplica reports the first wrong response of a replica, with the number of others.
func (l *replicatedLog) sweepReplica(broker int32, end int64) {
	t, p := l.T, l.Partition
	start, stable := l.waitForReplica(broker, end)
	if lost := l.required(0, start, nil); len(lost) > 0 {
		t.ReportAs(harness.Must, p, lost[0], fmt.Sprintf("broker %d has offset %d", broker, lost[0]), fmt.Sprintf("its log starts at %d", start))
	}
	spec := harness.FetchSpec{Isolation: model.ReadCommitted, Broker: broker + 1, MaxWait: harness.LongMaxWait}
	responses := t.FetchRange(p, start, stable, spec)
	for _, s := range spans(harness.BatchesOf(responses)) {
		spec.PartitionMaxBytes = s.bytes
		responses = append(responses, t.FetchRange(p, s.offset, s.offset+1, spec)...)
	}
	var wrong []wrongResponse
	for _, a := range responses {
		if w := l.check(a); w != nil {
			wrong = append(wrong, *w)
		}
	}
	summary := fmt.Sprintf("%d of %d responses of broker %d are wrong", len(wrong), len(responses), broker)
	t.Notef("%s", summary)
	if len(wrong) > 0 {
		t.ExpectSafe(harness.Must, false, p, wrong[0].offset, wrong[0].expected, wrong[0].observed+"; "+summary)
	}
}

// span is a fetch whose limit ends it exactly after a batch.
type span struct {
	offset int64
	bytes  int32
}

func spans(batches []model.Batch) (out []span) {
	for i := range batches {
		last := min(len(batches), i+max(1, sweepFetches/len(batches))) - 1
		bytes := 0
		for k := i; k <= last; k++ {
			bytes += len(batches[k].Raw)
			if k > i && bytes > maxSpanBytes {
				break
			}
			out = append(out, span{batches[i].Base, int32(bytes)})
		}
	}
	return out
}

type wrongResponse struct {
	offset             int64
	expected, observed string
}

// check returns nil if a consumer would deliver exactly the committed records of a response.
func (l *replicatedLog) check(a harness.FetchResult) *wrongResponse {
	got, err := model.DeliveredOffsets(a.AbortedTxns, a.Batches, a.FetchOffset)
	if err != nil {
		l.T.Inconclusivef("reading %s at %d on broker %d: %v", l.Partition, a.FetchOffset, a.Broker, err)
	}
	extra, lost := model.Difference(got, l.required(a.FetchOffset, a.End(), got))
	expected := fmt.Sprintf("%s up to %d on broker %d: exactly the committed records", a.DescribeRequest(), a.End(), a.Broker)
	list := ", with aborted " + model.FormatAbortedTxns(a.AbortedTxns)
	switch {
	case len(extra) > 0:
		return &wrongResponse{extra[0], expected, "uncommitted offsets " + model.FormatOffsets(extra) + " are delivered" + list}
	case len(lost) > 0:
		return &wrongResponse{lost[0], expected, "committed offsets " + model.FormatOffsets(lost) + " are not delivered" + list}
	}
	return nil
}

// required returns the committed offsets in [from, to), without the superseded ones that got lacks.
func (l *replicatedLog) required(from, to int64, got []int64) []int64 {
	return slices.DeleteFunc(l.Visible(from, to), func(offset int64) bool { return l.superseded[offset] && !slices.Contains(got, offset) })
}

// waitForReplica waits until a replica serves the log up to end, and returns the range that
// consumers can read there. It reports an LSO that stays lower. A follower that refuses consumers
// is made the leader, if the run allows that.
func (l *replicatedLog) waitForReplica(broker int32, end int64) (start, stable int64) {
	t, p := l.T, l.Partition
	var state *kmsg.FetchResponseTopicPartition
	replicated := func() bool {
		state = l.probe(broker, end)
		if model.NewFetchObservation(p, state).OmitsEndOffsets() {
			state = l.probe(broker, end-1)
		}
		return state.ErrorCode == 0 && state.HighWatermark >= end
	}
	what := fmt.Sprintf("the replica of %s on broker %d", p, broker)
	ok := t.WaitUntil(t.Scale(harness.SettleTimeout), what, replicated)
	if state.ErrorCode == kerr.NotLeaderForPartition.Code {
		if !t.Options().AllowAdmin {
			t.InconclusiveCausef(harness.CausePrecondition, "broker %d serves no consumers as a follower, and making it the leader needs --allow-admin", broker)
		}
		t.MoveLeader(p, broker)
		ok = t.WaitUntil(t.Scale(harness.SettleTimeout), what, replicated)
	}
	timeout := t.Scale(harness.LSOTimeout)
	if ok {
		t.WaitUntil(timeout, what, func() bool {
			ok = replicated()
			return ok && state.LastStableOffset >= end
		})
	}
	if !ok {
		t.InconclusiveCausef(harness.CauseUnavailable, "%s did not reach offset %d: HW %d, error %s", what, end, state.HighWatermark, wire.ErrorName(state.ErrorCode))
	}
	t.ExpectAs(harness.Live, state.LastStableOffset >= end, p, state.LastStableOffset,
		fmt.Sprintf("LSO %d on broker %d within %s, because every transaction has ended", end, broker, timeout),
		fmt.Sprintf("LSO %d, HW %d", state.LastStableOffset, state.HighWatermark))
	return max(state.LogStartOffset, 0), min(state.LastStableOffset, end)
}

// probe fetches once from a replica. The invariants do not see the response, because the replica may lag.
func (l *replicatedLog) probe(broker int32, offset int64) *kmsg.FetchResponseTopicPartition {
	t, p := l.T, l.Partition
	t.RefreshLeader(p)
	e := t.Do(broker, "fetch", t.FetchRequest(p, offset, harness.FetchSpec{Isolation: model.ReadCommitted}))
	if e.Err == nil {
		if state := model.FindPartition(e.Response.(*kmsg.FetchResponse), p.Index); state != nil {
			return state
		}
	}
	return &kmsg.FetchResponseTopicPartition{ErrorCode: kerr.ReplicaNotAvailable.Code, HighWatermark: -1}
}
