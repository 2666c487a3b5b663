package harness

import (
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// ActiveProducer is a producer as DescribeProducers gives it.
type ActiveProducer = kmsg.DescribeProducersResponseTopicPartitionActiveProducer

// ActiveProducers are the producers that a partition's leader knows.
func (t *T) ActiveProducers(p model.Partition) []ActiveProducer {
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Version = t.APIVersion(kmsg.DescribeProducers, 0)
	topic := kmsg.NewDescribeProducersRequestTopic()
	topic.Topic, topic.Partitions = p.Topic, []int32{p.Index}
	req.Topics = append(req.Topics, topic)
	var out []ActiveProducer
	r := t.Retry("DescribeProducers", func() Response {
		e := t.Do(t.Leader(p), "admin", req)
		if e.Err != nil {
			return Response{Exchange: e, Err: e.Err}
		}
		resp := e.Response.(*kmsg.DescribeProducersResponse)
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
			t.Inconclusivef("describe producers of %s: an answer without the partition", p)
		}
		rp := resp.Topics[0].Partitions[0]
		if wire.IsRetriable(rp.ErrorCode) {
			t.RefreshLeader(p)
		}
		out = rp.ActiveProducers
		return Response{Exchange: e, Code: rp.ErrorCode}
	})
	if !r.OK() {
		r.SkipOrStop(t, "DescribeProducers of "+p.String())
	}
	return out
}

// ActiveProducer is one of them; nil if the leader does not know it.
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
	CoordinatorEpoch int32 // epoch of the coordinator
}

// markerVersion is the newest WriteTxnMarkers that says nothing of the
// transaction's protocol: with that of v2, brokers want an epoch above the
// data's (KIP-1228).
const markerVersion = 1

// TryAbortMarker writes an ABORT marker into a partition. Whether the
// transaction is over then, the caller has to find out.
func (t *T) TryAbortMarker(p model.Partition, m AdminMarker) Response {
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	req.Version = t.APIVersion(kmsg.WriteTxnMarkers, markerVersion)
	marker := kmsg.NewWriteTxnMarkersRequestMarker()
	marker.ProducerID, marker.ProducerEpoch, marker.CoordinatorEpoch = m.ProducerID, m.Epoch, m.CoordinatorEpoch
	topic := kmsg.NewWriteTxnMarkersRequestMarkerTopic()
	topic.Topic, topic.Partitions = p.Topic, []int32{p.Index}
	marker.Topics = append(marker.Topics, topic)
	req.Markers = append(req.Markers, marker)
	t.ending(p, m.ProducerID)
	t.BeginWrite(p)
	r := t.Retry("WriteTxnMarkers", func() Response { return t.writeMarker(p, req) })
	t.EndWrite(p, r.Err)
	if reason := refusal(r.Code); r.Err == nil && reason != "" {
		t.Skip(reason, "WriteTxnMarkers to "+p.String()+": "+wire.ErrorName(r.Code)+rightMissed(req, r.Code))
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
		t.Inconclusivef("write a marker to %s: an answer without the partition", p)
	}
	rp := resp.Markers[0].Topics[0].Partitions[0]
	if wire.IsRetriable(rp.ErrorCode) {
		t.RefreshLeader(p)
	}
	return Response{Exchange: e, Code: rp.ErrorCode}
}

// ending notes that something goes out which may end a producer's transaction
// in one partition.
func (t *T) ending(p model.Partition, producerID int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := t.stateLocked(p)
	for _, pin := range at.openTxns {
		if pin.producerID == producerID && !pin.marked && pin.ended.IsZero() {
			pin.ended = time.Now()
			at.changes++
			at.unended++
		}
	}
}

// errMaybeLater says that something may still be written to a partition, which
// therefore is never quiet again.
var errMaybeLater = errors.New("something may still be written")

// WithPossibleMarker does something after which the coordinator may, or may
// not, write another marker of a producer into a partition where nothing of it
// is open, and gives that marker a moment to come.
func (t *T) WithPossibleMarker(p model.Partition, producerID int64, do func()) {
	before := t.CountMarkers(p, producerID)
	t.BeginWrite(p)
	do()
	came := t.WaitUntil(t.Scale(PropagationTimeout), "another marker in "+p.String(), func() bool {
		return t.CountMarkers(p, producerID) > before && t.followed(p)
	})
	if came {
		t.EndWrite(p, nil)
		return
	}
	t.EndWrite(p, errMaybeLater)
}
