package mutant

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// markerTimeoutScale is the TimeoutScale of mutants that are detected by a
// timeout while waiting for a marker.
const markerTimeoutScale = 0.4

// faultyPartition is the target of faults that affect a single partition.
const faultyPartition = 3

// markerMutants corrupt control batches, transaction completion and the APIs
// that describe transactions.
var markerMutants = slices.Concat(endTxnMutants, describeMutants)

var endTxnMutants = []Mutant{
	{
		Number: 16, Name: "no ABORT markers at read_committed", Kills: []string{"A-01", "M-02"},
		NewFault: func() Fault {
			return onCommitted(func(f fetchPartition) {
				f.removeBatches(func(b model.Batch) bool { return b.Kind == model.AbortMarker })
			})
		},
	},
	{
		Number: 17, Name: "COMMIT and ABORT markers swapped", Kills: []string{"M-01", "M-02", "M-08"},
		NewFault: func() Fault { return onFetch(func(f fetchPartition) { f.replaceBatches(isMarker, flipped) }) },
	},
	{
		Number: 18, Name: "marker missing in one partition", Kills: []string{"M-02"}, TimeoutScale: markerTimeoutScale,
		NewFault: func() Fault { return dropMarkers(model.CommitMarker, model.AbortMarker) },
	},
	{
		Number: 27, Name: "retried EndTxn flips the outcome", Kills: []string{"M-08"},
		NewFault: flipOnRetry,
	},
	{
		Number: 35, Name: "ABORT marker missing in one partition", Kills: []string{"M-02"}, TimeoutScale: markerTimeoutScale,
		NewFault: func() Fault { return dropMarkers(model.AbortMarker) },
	},
	{
		Number: 37, Name: "EndTxn acknowledged, not applied", Kills: []string{"M-02"}, TimeoutScale: markerTimeoutScale,
		NewFault: func() Fault {
			return Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Request: acknowledgeEnd}
		},
	},
	{
		Number: 47, Name: "marker epoch below the data epoch", Kills: []string{"M-01"},
		NewFault: func() Fault {
			return onFetchWithLog(func(f fetchPartition, l *model.Log) {
				f.replaceBatches(isMarker, func(b model.Batch) []byte {
					i, ok := l.Find(b.Base)
					if r := l.Transaction(i); ok && r != nil {
						return withEpoch(b, r.Epoch-1)
					}
					return b.Raw
				})
			})
		},
	},
	{
		Number: 161, Name: "Produce response offsets ignore markers", Kills: []string{"M-03"},
		NewFault: ignoreMarkerOffsets,
	},
	{
		Number: 162, Name: "WriteTxnMarkers commits instead of aborting", Kills: []string{"M-05"},
		NewFault: func() Fault {
			return Fault{Keys: []kmsg.Key{kmsg.WriteTxnMarkers}, Request: func(c *Call) {
				for i := range c.Request.(*kmsg.WriteTxnMarkersRequest).Markers {
					m := &c.Request.(*kmsg.WriteTxnMarkersRequest).Markers[i]
					m.Committed = !m.Committed
				}
			}}
		},
	},
	{
		Number: 163, Name: "WriteTxnMarkers never returns an error", Kills: []string{"M-06"},
		NewFault: func() Fault {
			return Fault{Keys: []kmsg.Key{kmsg.WriteTxnMarkers}, Response: func(c *Call) {
				for _, m := range c.Response.(*kmsg.WriteTxnMarkersResponse).Markers {
					for _, t := range m.Topics {
						for i := range t.Partitions {
							t.Partitions[i].ErrorCode = 0
						}
					}
				}
			}}
		},
	},
	{
		Number: 164, Name: "opposite outcome in one partition", Kills: []string{"M-02", "M-09"},
		NewFault: func() Fault {
			return flipMarkers(func(l *model.Log, i int) bool { return l.Partition.Index == faultyPartition })
		},
	},
	{
		Number: 165, Name: "markers without a value", Kills: []string{"M-01"},
		NewFault: func() Fault { return onFetch(func(f fetchPartition) { f.replaceBatches(isMarker, withoutValue) }) },
	},
	{
		Number: 166, Name: "EndTxn with the opposite outcome acknowledged", Kills: []string{"M-08"},
		NewFault: func() Fault {
			return Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Response: func(c *Call) {
				if r := c.Response.(*kmsg.EndTxnResponse); r.ErrorCode == invalidTxnState {
					r.ErrorCode = 0
				}
			}}
		},
	},
	{
		Number: 167, Name: "retried EndTxn bumps the epoch again", Kills: []string{"M-08"},
		RequiresTV2: true, NewFault: bumpOnRetry,
	},
	{
		Number: 168, Name: "WriteTxnMarkers acknowledged, not applied", Kills: []string{"M-05"}, TimeoutScale: markerTimeoutScale,
		NewFault: func() Fault {
			return Fault{Keys: []kmsg.Key{kmsg.WriteTxnMarkers}, Request: acknowledgeMarkers}
		},
	},
}

const invalidTxnState = 48

func isMarker(b model.Batch) bool {
	return b.Kind == model.CommitMarker || b.Kind == model.AbortMarker
}

// acknowledgeEnd acknowledges an EndTxn request without forwarding it.
func acknowledgeEnd(c *Call) {
	req := c.Request.(*kmsg.EndTxnRequest)
	resp := req.ResponseKind().(*kmsg.EndTxnResponse)
	resp.ProducerID = req.ProducerID
	resp.ProducerEpoch = req.ProducerEpoch + 1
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
func flipOnRetry() Fault {
	state := newEndTxnTracker()
	retried := map[int64][]int{} // transaction indexes by producer ID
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
func bumpOnRetry() Fault {
	state := newEndTxnTracker()
	return Fault{Keys: []kmsg.Key{kmsg.EndTxn, kmsg.Produce}, Response: func(c *Call) {
		if state.observe(c) {
			c.Response.(*kmsg.EndTxnResponse).ProducerEpoch++
		}
	}}
}

// ignoreMarkerOffsets computes the base offsets in Produce responses as if
// markers occupied no offsets.
func ignoreMarkerOffsets() Fault {
	written := map[model.Partition]int64{}
	return Fault{Keys: []kmsg.Key{kmsg.Produce}, Response: func(c *Call) {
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

// dropMarkers replaces markers of the given kinds in faultyPartition with empty
// control batches, so their transactions stay open.
func dropMarkers(kinds ...model.Kind) Fault {
	missing := func(b model.Batch) bool { return slices.Contains(kinds, b.Kind) }
	return onFetchWithLog(func(f fetchPartition, l *model.Log) {
		if f.partition.Index != faultyPartition {
			return
		}
		left := slices.Clone(l.Batches)
		for i := range left {
			if missing(left[i]) {
				left[i].Kind = model.EmptyControl
			}
		}
		open := model.NewLog(l.Partition, 0, l.End, left).LSO()
		f.LastStableOffset = min(f.LastStableOffset, open)
		f.replaceBatches(missing, emptied)
		if f.readCommitted {
			f.removeBatches(func(b model.Batch) bool { return b.Last >= open })
		}
	})
}

// flipMarkers swaps COMMIT and ABORT in matching markers and updates
// abortedTransactions accordingly.
func flipMarkers(match func(l *model.Log, marker int) bool) Fault {
	return onFetchWithLog(func(f fetchPartition, l *model.Log) {
		f.replaceBatches(isMarker, func(b model.Batch) []byte {
			if i, ok := l.Find(b.Base); ok && match(l, i) {
				return flipped(b)
			}
			return b.Raw
		})
		if f.readCommitted {
			f.relistFlipped(l, match)
		}
	})
}
