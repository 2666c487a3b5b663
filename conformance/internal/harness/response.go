package harness

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
)

// Response is the outcome of a request.
type Response struct {
	Exchange   *wire.Exchange
	Code       int16
	BaseOffset int64 // Produce only
	Err        error // set if no valid response arrived
}

// OK reports whether the request succeeded.
func (r Response) OK() bool { return r.Err == nil && r.Code == 0 }

// HasError reports whether the error code is in set.
func (r Response) HasError(set []*kerr.Error) bool {
	return r.Err == nil && slices.ContainsFunc(set, func(e *kerr.Error) bool { return e.Code == r.Code })
}

func (r Response) String() string {
	switch {
	case errors.Is(r.Err, wire.ErrDisconnected):
		return "connection lost"
	case errors.Is(r.Err, wire.ErrTimeout):
		return "request timed out"
	case r.Err != nil:
		return r.Err.Error()
	}
	return wire.ErrorName(r.Code)
}

// Stop stops the scenario because the request failed or was rejected.
func (r Response) Stop(t *T, what string) {
	if r.Err != nil {
		t.StopRequestFailed(what, r.Exchange)
	}
	t.StopRejected(what, r.request(), r.Code)
}

// request returns the request, or nil if it is unknown.
func (r Response) request() kmsg.Request {
	if r.Exchange == nil {
		return nil
	}
	return r.Exchange.Request
}

// SkipOrStop is like Stop but skips the scenario if the cluster declined an
// optional request.
func (r Response) SkipOrStop(t *T, what string) {
	if r.Err != nil {
		t.StopRequestFailed(what, r.Exchange)
	}
	t.skipIfDeclined(what, r.request(), r.Code)
}

// Errors with which a cluster may reject an illegal producer request. Any error
// in a set is accepted.
var (
	FencedProduceErrors = []*kerr.Error{
		kerr.InvalidProducerEpoch, kerr.ProducerFenced, kerr.InvalidTxnState, kerr.TransactionAbortable, kerr.OutOfOrderSequenceNumber,
	}
	FencedEndTxnErrors = []*kerr.Error{
		kerr.ProducerFenced, kerr.InvalidProducerEpoch, kerr.InvalidProducerIDMapping, kerr.InvalidTxnState,
	}
	PartitionNotAddedErrors = []*kerr.Error{kerr.InvalidTxnState, kerr.TransactionAbortable, kerr.InvalidProducerEpoch}
)

// indeterminateErrors lists the Produce errors after which the batch may be in the
// log, such as lost leadership or a replication timeout.
var indeterminateErrors = []*kerr.Error{
	kerr.NotLeaderForPartition, kerr.RequestTimedOut, kerr.NotEnoughReplicasAfterAppend, kerr.KafkaStorageError,
}

// resendIfDisconnected resends a request whose connection was lost. This distinguishes a
// network failure from a broker that always disconnects instead of returning an
// error.
func (t *T) resendIfDisconnected(what string, r Response) Response {
	if !errors.Is(r.Err, wire.ErrDisconnected) {
		return r
	}
	return t.Retry(what, func() Response {
		return ResponseOf(t.Do(r.Exchange.Broker, "again", r.Exchange.Request))
	})
}

// ResponseOf extracts the outcome of a producer request for at most one
// partition.
func ResponseOf(e *wire.Exchange) Response {
	if e.Err != nil {
		return Response{Exchange: e, Err: e.Err}
	}
	r := Response{Exchange: e, Code: kerr.UnknownServerError.Code} // if the response omits the partition
	switch resp := e.Response.(type) {
	case *kmsg.InitProducerIDResponse:
		r.Code = resp.ErrorCode
	case *kmsg.EndTxnResponse:
		r.Code = resp.ErrorCode
	case *kmsg.ProduceResponse:
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				r.Code = p.ErrorCode
				r.BaseOffset = p.BaseOffset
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

// Retry repeats attempt after retriable errors and injected broker outages. It
// stops the scenario as inconclusive after the scaled [SettleTimeout].
func (t *T) Retry(what string, attempt func() Response) Response {
	var r Response
	if !t.WaitUntil(t.Scale(SettleTimeout), what, func() bool {
		r = attempt()
		if r.Err != nil {
			return !t.isExpectedOutage(r.Err)
		}
		return !wire.IsRetriable(r.Code)
	}) {
		t.InconclusiveCausef(CauseUnavailable, "%s: still %s", what, r)
	}
	return r
}

// FencedInitErrors lists the errors with which InitProducerId may reject a stale
// epoch.
var FencedInitErrors = []*kerr.Error{kerr.ProducerFenced, kerr.InvalidProducerEpoch, kerr.InvalidProducerIDMapping}
