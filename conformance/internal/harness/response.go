package harness

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
)

// Response is how the cluster took a request.
type Response struct {
	Exchange   *wire.Exchange
	Code       int16
	BaseOffset int64 // of a Produce: the base offset
	Err        error // there was no answer
}

func (r Response) OK() bool { return r.Err == nil && r.Code == 0 }

// HasError reports whether the answer is one of some errors.
func (r Response) HasError(set []*kerr.Error) bool {
	return r.Err == nil && slices.ContainsFunc(set, func(e *kerr.Error) bool { return e.Code == r.Code })
}

func (r Response) String() string {
	switch {
	case errors.Is(r.Err, wire.ErrDisconnected):
		return "connection cut"
	case errors.Is(r.Err, wire.ErrTimeout):
		return "no answer in time"
	case r.Err != nil:
		return r.Err.Error()
	}
	return wire.ErrorName(r.Code)
}

// Stop ends the script, which needs another answer than this one.
func (r Response) Stop(t *T, what string) {
	if r.Err != nil {
		t.StopRequestFailed(what, r.Exchange)
	}
	t.StopRejected(what, r.request(), r.Code)
}

// request is what was answered, nil if that is not known.
func (r Response) request() kmsg.Request {
	if r.Exchange == nil {
		return nil
	}
	return r.Exchange.Request
}

// SkipOrStop is unusable for requests that a cluster may decline, see
// [T.skipIfDeclined].
func (r Response) SkipOrStop(t *T, what string) {
	if r.Err != nil {
		t.StopRequestFailed(what, r.Exchange)
	}
	t.skipIfDeclined(what, r.request(), r.Code)
}

// Errors with which a cluster may refuse what a producer must not do. Any of a
// set is accepted.
var (
	FencedProduceErrors = []*kerr.Error{
		kerr.InvalidProducerEpoch, kerr.ProducerFenced, kerr.InvalidTxnState, kerr.TransactionAbortable, kerr.OutOfOrderSequenceNumber,
	}
	FencedEndTxnErrors = []*kerr.Error{
		kerr.ProducerFenced, kerr.InvalidProducerEpoch, kerr.InvalidProducerIDMapping, kerr.InvalidTxnState,
	}
	PartitionNotAddedErrors = []*kerr.Error{kerr.InvalidTxnState, kerr.TransactionAbortable, kerr.InvalidProducerEpoch}
)

// perhapsWritten are the errors of a Produce whose batch may be in the log: a
// leader that lost its office, or replicas that did not follow in time.
var perhapsWritten = []*kerr.Error{
	kerr.NotLeaderForPartition, kerr.RequestTimedOut, kerr.NotEnoughReplicasAfterAppend, kerr.KafkaStorageError,
}

// again sends a request once more whose connection was cut before the answer: a
// network may do that, now and then. A cluster that cuts where it should refuse
// does so again.
func (t *T) again(what string, r Response) Response {
	if !errors.Is(r.Err, wire.ErrDisconnected) {
		return r
	}
	return t.Retry(what, func() Response {
		return ResponseOf(t.Do(r.Exchange.Broker, "again", r.Exchange.Request))
	})
}

// ResponseOf is what became of a producer's request about one partition, or about
// none.
func ResponseOf(e *wire.Exchange) Response {
	if e.Err != nil {
		return Response{Exchange: e, Err: e.Err}
	}
	r := Response{Exchange: e, Code: kerr.UnknownServerError.Code} // of an answer without the partition
	switch resp := e.Response.(type) {
	case *kmsg.InitProducerIDResponse:
		r.Code = resp.ErrorCode
	case *kmsg.EndTxnResponse:
		r.Code = resp.ErrorCode
	case *kmsg.ProduceResponse:
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				r.Code, r.BaseOffset = p.ErrorCode, p.BaseOffset
			}
		}
	case *kmsg.AddPartitionsToTxnResponse:
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				r.Code = p.ErrorCode
			}
		}
	case *kmsg.TxnOffsetCommitResponse:
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				r.Code = p.ErrorCode
			}
		}
	}
	return r
}

// Retry sends something again while the cluster says that it will pass, or
// does not answer because brokers come and go. That it does not pass in time
// decides nothing.
func (t *T) Retry(what string, attempt func() Response) Response {
	var r Response
	if !t.WaitUntil(t.Scale(SettleTimeout), what, func() bool {
		r = attempt()
		if r.Err != nil {
			return !t.outage(r.Err)
		}
		return !wire.IsRetriable(r.Code)
	}) {
		t.InconclusiveCausef(CauseUnavailable, "%s: still %s", what, r)
	}
	return r
}

// FencedInitErrors is how a cluster may refuse an epoch that is not the newest.
var FencedInitErrors = []*kerr.Error{kerr.ProducerFenced, kerr.InvalidProducerEpoch, kerr.InvalidProducerIDMapping}
