package harness

import (
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// ActiveProducer is a producer in a DescribeProducers response.
type ActiveProducer = kmsg.DescribeProducersResponseTopicPartitionActiveProducer

// ActiveProducers sends DescribeProducers to a partition's leader and returns
// the producers.
func (t *T) ActiveProducers(p model.Partition) []ActiveProducer {
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Version = t.APIVersion(kmsg.DescribeProducers, 0)
	topic := kmsg.NewDescribeProducersRequestTopic()
	topic.Topic = p.Topic
	topic.Partitions = []int32{p.Index}
	req.Topics = append(req.Topics, topic)
	var out []ActiveProducer
	r := t.Retry("DescribeProducers", func() Response {
		e := t.Do(t.Leader(p), "admin", req)
		if e.Err != nil {
			return Response{Exchange: e, Err: e.Err}
		}
		resp := e.Response.(*kmsg.DescribeProducersResponse)
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
			t.Inconclusivef("DescribeProducers for %s: response omits the partition", p)
		}
		rp := resp.Topics[0].Partitions[0]
		if wire.IsRetriable(rp.ErrorCode) {
			t.RefreshLeader(p)
		}
		out = rp.ActiveProducers
		return Response{Exchange: e, Code: rp.ErrorCode}
	})
	if !r.OK() {
		r.SkipOrStop(t, "DescribeProducers for "+p.String())
	}
	return out
}

// ActiveProducer returns the partition's active producer with the given ID, or
// nil.
func (t *T) ActiveProducer(p model.Partition, id int64) *ActiveProducer {
	for _, a := range t.ActiveProducers(p) {
		if a.ProducerID == id {
			return &a
		}
	}
	return nil
}

// AdminMarker is a marker that an administrator writes.
type AdminMarker struct {
	ProducerID       int64
	Epoch            int16
	CoordinatorEpoch int32
}

// markerVersion is the last WriteTxnMarkers version without a transaction
// version field. For TV2 markers, brokers require an epoch above that of the
// data (KIP-1228).
const markerVersion = 1

// TryAbortMarker writes an ABORT marker to a partition. The caller must check
// whether the transaction ended.
func (t *T) TryAbortMarker(p model.Partition, m AdminMarker) Response {
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	req.Version = t.APIVersion(kmsg.WriteTxnMarkers, markerVersion)
	marker := kmsg.NewWriteTxnMarkersRequestMarker()
	marker.ProducerID = m.ProducerID
	marker.ProducerEpoch = m.Epoch
	marker.CoordinatorEpoch = m.CoordinatorEpoch
	topic := kmsg.NewWriteTxnMarkersRequestMarkerTopic()
	topic.Topic = p.Topic
	topic.Partitions = []int32{p.Index}
	marker.Topics = append(marker.Topics, topic)
	req.Markers = append(req.Markers, marker)
	t.markEndingIn(p, m.ProducerID)
	t.BeginWrite(p)
	r := t.Retry("WriteTxnMarkers", func() Response { return t.writeMarker(p, req) })
	t.EndWrite(p, r.Err)
	if reason := skipReasonOf(r.Code); r.Err == nil && reason != "" {
		t.Skip(reason, "WriteTxnMarkers to "+p.String()+": "+wire.ErrorName(r.Code)+missingACLHint(req, r.Code))
	}
	if r.Err != nil {
		t.StopRequestFailed("WriteTxnMarkers", r.Exchange)
	}
	return r
}

func (t *T) writeMarker(p model.Partition, req *kmsg.WriteTxnMarkersRequest) Response {
	e := t.Do(t.Leader(p), "admin", req)
	if e.Err != nil {
		return Response{Exchange: e, Err: e.Err}
	}
	resp := e.Response.(*kmsg.WriteTxnMarkersResponse)
	if len(resp.Markers) != 1 || len(resp.Markers[0].Topics) != 1 || len(resp.Markers[0].Topics[0].Partitions) != 1 {
		t.Inconclusivef("WriteTxnMarkers to %s: response omits the partition", p)
	}
	rp := resp.Markers[0].Topics[0].Partitions[0]
	if wire.IsRetriable(rp.ErrorCode) {
		t.RefreshLeader(p)
	}
	return Response{Exchange: e, Code: rp.ErrorCode}
}

// markEndingIn records that the next request may end a producer's transaction in one
// partition.
func (t *T) markEndingIn(p model.Partition, producerID int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	state := t.stateLocked(p)
	for _, txn := range state.openTxns {
		if txn.producerID == producerID && !txn.marked && txn.ended.IsZero() {
			txn.ended = time.Now()
			state.changes++
			state.pendingMarkers++
		}
	}
}

// errMarkerPending makes EndWrite mark a write as indeterminate.
var errMarkerPending = errors.New("a marker may still be written")

// WithPossibleMarker calls do, which may make the coordinator write an extra
// marker for a producer with no open transaction in p. It then waits briefly for
// that marker.
func (t *T) WithPossibleMarker(p model.Partition, producerID int64, do func()) {
	before := t.CountMarkers(p, producerID)
	t.BeginWrite(p)
	do()
	appeared := t.WaitUntil(t.Scale(PropagationTimeout), "another marker in "+p.String(), func() bool {
		return t.CountMarkers(p, producerID) > before && t.lsoCaughtUp(p)
	})
	if appeared {
		t.EndWrite(p, nil)
		return
	}
	t.EndWrite(p, errMarkerPending)
}
