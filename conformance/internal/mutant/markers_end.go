package mutant

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

type abortedTransaction = kmsg.FetchResponseTopicPartitionAbortedTransaction

func newEntry(r model.Run) abortedTransaction {
	e := kmsg.NewFetchResponseTopicPartitionAbortedTransaction()
	e.ProducerID, e.FirstOffset = r.ProducerID, r.First
	return e
}

// acknowledgeEnd acknowledges an EndTxn request without forwarding it.
func acknowledgeEnd(c *Call) {
	req := c.Request.(*kmsg.EndTxnRequest)
	resp := req.ResponseKind().(*kmsg.EndTxnResponse)
	resp.ProducerID, resp.ProducerEpoch = req.ProducerID, req.ProducerEpoch+1
	c.Response = resp
}

// acknowledgeMarkers acknowledges a WriteTxnMarkers request without forwarding
// it.
func acknowledgeMarkers(c *Call) {
	req := c.Request.(*kmsg.WriteTxnMarkersRequest)
	resp := req.ResponseKind().(*kmsg.WriteTxnMarkersResponse)
	for _, m := range req.Markers {
		rm := kmsg.NewWriteTxnMarkersResponseMarker()
		rm.ProducerID = m.ProducerID
		for _, t := range m.Topics {
			rt := kmsg.NewWriteTxnMarkersResponseMarkerTopic()
			rt.Topic = t.Topic
			for _, p := range t.Partitions {
				rp := kmsg.NewWriteTxnMarkersResponseMarkerTopicPartition()
				rp.Partition = p
				rt.Partitions = append(rt.Partitions, rp)
			}
			rm.Topics = append(rm.Topics, rt)
		}
		resp.Markers = append(resp.Markers, rm)
	}
	c.Response = resp
}

// endTxnTracker distinguishes a retried EndTxn from the first attempt.
type endTxnTracker struct {
	done  map[string]bool // transactional IDs with no write since their last EndTxn
	count map[int64]int   // completed transactions by producer ID
}

// observe records a call and reports whether it is a successful EndTxn retry.
func (s *endTxnTracker) observe(c *Call) bool {
	switch req := c.Request.(type) {
	case *kmsg.ProduceRequest:
		if req.TransactionID != nil {
			s.done[*req.TransactionID] = false
		}
	case *kmsg.EndTxnRequest:
		if c.Response.(*kmsg.EndTxnResponse).ErrorCode != 0 {
			return false
		}
		if s.done[req.TransactionalID] {
			return true
		}
		s.done[req.TransactionalID] = true
		s.count[req.ProducerID]++
	}
	return false
}

func newEndTxnTracker() *endTxnTracker {
	return &endTxnTracker{done: map[string]bool{}, count: map[int64]int{}}
}

// flipOnRetry makes a retried EndTxn flip the transaction's outcome.
func flipOnRetry() Damage {
	state, retried := newEndTxnTracker(), map[int64][]int{} // transaction indexes by producer ID
	fault := flipMarkers(func(l *model.Log, marker int) bool {
		id := l.Batches[marker].ProducerID
		return slices.Contains(retried[id], slices.Index(l.Markers(id), marker))
	})
	onFetched := fault.Response
	fault.Keys = append(fault.Keys, kmsg.EndTxn, kmsg.Produce)
	fault.Response = func(c *Call) {
		if _, ok := c.Request.(*kmsg.FetchRequest); ok {
			onFetched(c)
			return
		}
		if state.observe(c) {
			id := c.Request.(*kmsg.EndTxnRequest).ProducerID
			retried[id] = append(retried[id], state.count[id]-1)
		}
	}
	return fault
}

// bumpOnRetry makes a retried EndTxn bump the epoch again.
func bumpOnRetry() Damage {
	state := newEndTxnTracker()
	return Damage{Keys: []kmsg.Key{kmsg.EndTxn, kmsg.Produce}, Response: func(c *Call) {
		if state.observe(c) {
			c.Response.(*kmsg.EndTxnResponse).ProducerEpoch++
		}
	}}
}

// ignoreMarkerOffsets computes the base offsets in Produce responses as if
// markers occupied no offsets.
func ignoreMarkerOffsets() Damage {
	written := map[model.Partition]int64{}
	return Damage{Keys: []kmsg.Key{kmsg.Produce}, Response: func(c *Call) {
		req, resp := c.Request.(*kmsg.ProduceRequest), c.Response.(*kmsg.ProduceResponse)
		for _, t := range resp.Topics {
			for i := range t.Partitions {
				p := &t.Partitions[i]
				if p.ErrorCode != 0 {
					continue
				}
				at := model.Partition{Topic: t.Topic, Index: p.Partition}
				p.BaseOffset = written[at]
				written[at] += recordsFor(req, at)
			}
		}
	}}
}

// recordsFor returns the number of records that req writes to a partition.
func recordsFor(req *kmsg.ProduceRequest, to model.Partition) (n int64) {
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			if t.Topic != to.Topic || p.Partition != to.Index {
				continue
			}
			batches, _, _ := model.Parse(p.Records)
			for _, b := range batches {
				n += int64(b.Count)
			}
		}
	}
	return n
}
