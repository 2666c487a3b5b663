package audit

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/broker"
)

var (
	errOpenTail = errors.New(broker.OpenTailReason)
	errNoData   = errors.New("the broker returns no data below the end offset; tiered storage may be slow or throttled")
	errLost     = errors.New("the broker returns no data below the end offset, although the topic is not tiered")
	errDenied   = errors.New("the broker returns no data below the end offset; " + broker.TailDeniedReason)
	errLocal    = errors.New("the broker returns no data below the end offset, although the offset is in its local log")
)

// asDebugger sends ListOffsets with the replica ID that makes a follower respond. It needs no further ACL.
type asDebugger struct{ to kmsg.Requestor }

func (d asDebugger) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if list, ok := req.(*kmsg.ListOffsetsRequest); ok {
		list.ReplicaID = -2
	}
	return d.to.Request(ctx, req)
}

// emptySeries is the consecutive empty responses to one request.
type emptySeries struct {
	broker.EmptySeries
	since time.Time
}

// explainEmpty returns nil if compaction has removed all records from the fetch offset
// to the high watermark. Tiered storage also sends empty responses, so they prove that
// only together with other evidence.
func (s *source) explainEmpty(ctx context.Context, series *emptySeries, r *response) error {
	if r.HighWatermark <= r.FetchOffset {
		return errNoData
	}
	series.since = cmp.Or(series.since, time.Now())
	if series.Add() {
		query := broker.TailQuery{TopicPartition: s.key(), LeaderEpoch: s.epoch, Offset: r.FetchOffset}
		to := s.toTarget()
		if s.target().follower {
			to = asDebugger{to}
		}
		series.Tail = broker.CheckTails(ctx, to, []broker.TailQuery{query})[0]
	}
	unstable := 0 <= r.LastStableOffset && r.LastStableOffset <= r.FetchOffset
	switch {
	case unstable && series.Tail != broker.TailLocal && time.Since(series.since) >= broker.OpenTailWait:
		return errOpenTail
	case series.Tail == broker.TailDenied:
		return errDenied
	case series.Tail == broker.TailUnproven:
		return errNoData
	case series.Tail == broker.TailLost:
		return errLost
	case !series.Compacted():
		return errLocal
	}
	if r.spec.isolation == model.ReadUncommitted {
		r.end = r.HighWatermark
		r.compactedTail = true
		return nil
	}
	// The chunk had data here. Either the cleaner has run since, or the broker withholds it.
	if p, err := s.fetchOnce(ctx, fetchSpec{model.ReadUncommitted, r.FetchOffset, oneBatch}); err == nil && len(p.RecordBatches) == 0 {
		return errLogChanged
	}
	return errLocal
}
