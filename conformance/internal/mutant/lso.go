package mutant

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// lsoMutants mishandle the last stable offset (LSO) or the high watermark.
var lsoMutants = slices.Concat(wrongLSOMutants, visibilityMutants, longPollMutants, listOffsetsMutants)

// wrongLSOMutants report a wrong LSO or high watermark.
var wrongLSOMutants = []Mutant{
	{
		Number: 9, Name: "LSO one too high", Kills: []string{"L-01", "L-06"},
		NewFault: func() Fault {
			return onCommittedCall(func(c *Call, f fetchPartition) {
				// Count from the first record, which is a correct LSO also after a fence.
				if open := upstreamOf(c, f).batches(f.LastStableOffset, f.HighWatermark); len(open) > 0 {
					f.LastStableOffset = open[0].Base + 1
				}
			})
		},
	},
	{
		Number: 10, Name: "LSO is the high watermark", Kills: []string{"L-01", "L-02", "L-03"},
		NewFault: func() Fault { return onCommitted(func(f fetchPartition) { f.LastStableOffset = f.HighWatermark }) },
	},
	{
		Number: 11, Name: "LSO frozen at the first transaction", Kills: []string{"L-02", "L-04"}, TimeoutScale: 0.2,
		NewFault: func() Fault {
			return overrideLSO(func(l *model.Log) int64 {
				if len(l.Transactions) > 0 {
					return l.Transactions[0].First
				}
				return l.End
			})
		},
	},
	{
		Number: 12, Name: "LSO above the high watermark", Kills: []string{"L-01", "L-02"},
		NewFault: func() Fault {
			return onCommitted(func(f fetchPartition) {
				if f.LastStableOffset == f.HighWatermark {
					f.LastStableOffset++
				}
			})
		},
	},
	{
		Number: 38, Name: "LSO at the newest open transaction", Kills: []string{"L-02"},
		NewFault: func() Fault { return overrideLSO(newestOpen) },
	},
	{
		Number: 45, Name: "LSO and high watermark decrease", Kills: []string{"L-11"},
		NewFault: staleEndOffsets,
	},
	{
		Number: 121, Name: "LSO advances only when no transaction is open", Kills: []string{"L-02", "L-14", "L-15"}, TimeoutScale: 0.2,
		NewFault: func() Fault { return overrideLSO(overlapStart) },
	},
	{
		Number: 129, Name: "LSO is the high watermark in 1 of 10 responses", Kills: []string{"L-11"},
		NewFault: func() Fault {
			responses := 0
			return overrideLSO(func(l *model.Log) int64 {
				responses++
				if responses%10 == 0 {
					return l.End
				}
				return l.LSO()
			})
		},
	},
}

// newestOpen returns the first offset of the newest open transaction, or l.End.
func newestOpen(l *model.Log) int64 {
	for _, r := range slices.Backward(l.Transactions) {
		if r.Outcome == model.Open {
			return r.First
		}
	}
	return l.End
}

// overlapStart returns the first offset of the chain of overlapping transactions
// that is still open, or l.End.
func overlapStart(l *model.Log) int64 {
	open := map[int64]bool{}
	begin := int64(0)
	for i := range l.Batches {
		switch b := &l.Batches[i]; {
		case b.Control():
			delete(open, b.ProducerID)
		case b.Transactional():
			if len(open) == 0 {
				begin = b.Base
			}
			open[b.ProducerID] = true
		}
	}
	if len(open) == 0 {
		return l.End
	}
	return begin
}

// overrideLSO makes Fetch and ListOffsets responses consistent with the LSO that
// the function computes.
func overrideLSO(lso func(*model.Log) int64) Fault {
	fault := onCommittedCall(func(c *Call, f fetchPartition) {
		s := upstreamOf(c, f)
		l := s.log(f.HighWatermark)
		f.setLSO(l, lso(l))
	})
	fetch := fault.Response
	fault.Keys = append(fault.Keys, kmsg.ListOffsets)
	fault.Response = func(c *Call) {
		if _, ok := c.Request.(*kmsg.FetchRequest); ok {
			fetch(c)
			return
		}
		eachListedOffset(c, func(p listedOffset) {
			s := upstreamByName(c, p.topic, p.Partition)
			got := s.read(model.ReadUncommitted, 0)
			if got == nil || p.timestamp != -1 {
				return
			}
			p.Offset = lso(s.log(got.HighWatermark))
		})
	}
	return fault
}

// staleEndOffsets gives every fifth response the LSO and high watermark of an
// earlier response, as a stale cache would.
func staleEndOffsets() Fault {
	type key struct {
		p         model.Partition
		committed bool
	}
	type pair struct{ lso, high int64 }
	seen := map[key][]pair{}
	return onFetch(func(f fetchPartition) {
		at := key{f.partition, f.readCommitted}
		seen[at] = append(seen[at], pair{f.LastStableOffset, f.HighWatermark})
		if n := len(seen[at]); n%5 == 0 {
			old := seen[at][n-5]
			f.LastStableOffset = old.lso
			f.HighWatermark = old.high
		}
	})
}

// visibilityMutants expose unstable records or withhold stable ones.
var visibilityMutants = []Mutant{
	{
		Number: 13, Name: "one batch beyond the LSO", Kills: []string{"L-01", "L-03", "L-06"},
		NewFault: func() Fault { return onCommittedCall(leakOneBatch) },
	},
	{
		Number: 122, Name: "non-transactional records returned beyond the LSO", Kills: []string{"L-03"},
		NewFault: func() Fault { return onCommittedCall(leakNonTransactional) },
	},
	{
		Number: 130, Name: "non-transactional records interleaved with a transaction are lost", Kills: []string{"L-03"},
		NewFault: func() Fault { return onCommittedCall(dropInterleaved) },
	},
	{
		Number: 48, Name: "AddPartitionsToTxn without data holds back the LSO", Kills: []string{"L-10"}, TimeoutScale: 0.2,
		NewFault: holdLSOAtRegistration,
	},
	{
		Number: 124, Name: "empty aborted transaction is listed", Kills: []string{"L-10"},
		NewFault: func() Fault { return onCommittedCall(listEmptyAborts) },
	},
	{
		Number: 127, Name: "responses stop before the first aborted batch", Kills: []string{"L-12"}, TimeoutScale: 0.2,
		NewFault: func() Fault { return onCommittedCall(stopAtAborted) },
	},
}

// leakOneBatch appends the batch at the LSO, or at the fetch offset if that is
// higher.
func leakOneBatch(c *Call, f fetchPartition) {
	batches := f.batches()
	next := f.fetchOffset
	if n := len(batches); n > 0 {
		next = batches[n-1].Last + 1
	}
	if next < f.LastStableOffset || next >= f.HighWatermark {
		return
	}
	if beyond := upstreamOf(c, f).batches(next, f.HighWatermark); len(beyond) > 0 {
		f.setBatches(append(batches, beyond[0]))
	}
}

func leakNonTransactional(c *Call, f fetchPartition) {
	batches := f.batches()
	next := f.fetchOffset
	if n := len(batches); n > 0 {
		next = batches[n-1].Last + 1
	}
	if next < f.LastStableOffset || next >= f.HighWatermark {
		return
	}
	for _, b := range upstreamOf(c, f).batches(next, f.HighWatermark) {
		if !b.Transactional() {
			batches = append(batches, b)
		}
	}
	f.setBatches(batches)
}

func dropInterleaved(c *Call, f fetchPartition) {
	l := upstreamOf(c, f).log(f.LastStableOffset)
	f.setBatches(slices.DeleteFunc(f.batches(), func(b model.Batch) bool {
		return !b.Transactional() && slices.ContainsFunc(l.Transactions, func(r model.Transaction) bool { return r.First < b.Base && b.Base < r.Marker })
	}))
}

// listEmptyAborts lists aborted transactions that have no data in the partition.
func listEmptyAborts(c *Call, f fetchPartition) {
	l := upstreamOf(c, f).log(f.LastStableOffset)
	for i := range l.Batches {
		if b := &l.Batches[i]; b.Kind == model.AbortMarker && l.Transaction(i) == nil && b.Base >= f.fetchOffset {
			f.addAborted(b.ProducerID, b.Base)
		}
	}
}

// stopAtAborted removes the first aborted batch and all later batches.
func stopAtAborted(c *Call, f fetchPartition) {
	l := upstreamOf(c, f).log(f.LastStableOffset)
	var kept []model.Batch
	for _, b := range f.batches() {
		if at, ok := l.Find(b.Base); ok && l.Outcome(at) == model.Aborted {
			break
		}
		kept = append(kept, b)
	}
	f.setBatches(kept)
}

// registrations records each partition's high watermark at the time it was added
// to a transaction.
type registrations struct {
	offsets map[string]map[model.Partition]int64 // by transactional ID
	names   map[[16]byte]string
}

func holdLSOAtRegistration() Fault {
	r := &registrations{offsets: map[string]map[model.Partition]int64{}, names: map[[16]byte]string{}}
	fault := overrideLSO(func(l *model.Log) int64 { return min(l.LSO(), r.lowest(l.Partition, l.End)) })
	override := fault.Response
	fault.Keys = append(fault.Keys, kmsg.AddPartitionsToTxn, kmsg.EndTxn, kmsg.Metadata)
	fault.Response = func(c *Call) {
		switch req := c.Request.(type) {
		case *kmsg.AddPartitionsToTxnRequest:
			r.add(c, req)
		case *kmsg.EndTxnRequest:
			if c.Response.(*kmsg.EndTxnResponse).ErrorCode == 0 {
				delete(r.offsets, req.TransactionalID)
			}
		case *kmsg.MetadataRequest:
			for _, topic := range c.Response.(*kmsg.MetadataResponse).Topics {
				if topic.Topic != nil {
					r.names[topic.TopicID] = *topic.Topic
				}
			}
		default:
			override(c)
		}
	}
	return fault
}

func (r *registrations) add(c *Call, req *kmsg.AddPartitionsToTxnRequest) {
	for _, topic := range req.Topics {
		for _, index := range topic.Partitions {
			p := model.Partition{Topic: topic.Topic, Index: index}
			got := upstreamByName(c, p.Topic, p.Index).read(model.ReadUncommitted, 0)
			if got == nil {
				continue
			}
			if r.offsets[req.TransactionalID] == nil {
				r.offsets[req.TransactionalID] = map[model.Partition]int64{}
			}
			r.offsets[req.TransactionalID][p] = got.HighWatermark
		}
	}
}

// lowest returns the lowest offset recorded for p, at most end. p.Topic may be a
// topic name or ID.
func (r *registrations) lowest(p model.Partition, end int64) int64 {
	var id [16]byte
	if copy(id[:], p.Topic) == len(id) && r.names[id] != "" {
		p.Topic = r.names[id]
	}
	for _, offsets := range r.offsets {
		if at, ok := offsets[p]; ok {
			end = min(end, at)
		}
	}
	return end
}

// listOffsetsMutants ignore the isolation level in ListOffsets.
var listOffsetsMutants = []Mutant{
	{
		Number: 23, Name: "ListOffsets ignores the isolation level", Kills: []string{"L-05", "L-11"},
		NewFault: func() Fault { return listUncommitted(func(int64) bool { return true }) },
	},
	{
		Number: 123, Name: "ListOffsets by timestamp ignores the isolation level", Warns: []string{"L-05"},
		NewFault: func() Fault { return listUncommitted(func(timestamp int64) bool { return timestamp >= 0 }) },
	},
	{
		Number: 126, Name: "ListOffsets for the max timestamp ignores the isolation level", Warns: []string{"L-05"},
		NewFault: func() Fault { return listUncommitted(func(timestamp int64) bool { return timestamp == -3 }) },
	},
}

// listUncommitted switches ListOffsets requests with a matching timestamp to
// read_uncommitted.
func listUncommitted(match func(timestamp int64) bool) Fault {
	return Fault{
		Keys: []kmsg.Key{kmsg.ListOffsets},
		Request: func(c *Call) {
			req := c.Request.(*kmsg.ListOffsetsRequest)
			for _, topic := range req.Topics {
				for _, p := range topic.Partitions {
					if match(p.Timestamp) {
						req.IsolationLevel = model.ReadUncommitted
					}
				}
			}
		},
	}
}

// listedOffset is one partition of a ListOffsets response, with its request
// parameters.
type listedOffset struct {
	*kmsg.ListOffsetsResponseTopicPartition
	topic     string
	timestamp int64
}

// eachListedOffset calls fn for every error-free partition of a read_committed
// ListOffsets response.
func eachListedOffset(c *Call, fn func(listedOffset)) {
	req, resp := c.Request.(*kmsg.ListOffsetsRequest), c.Response.(*kmsg.ListOffsetsResponse)
	if req.IsolationLevel != model.ReadCommitted {
		return
	}
	for i := range resp.Topics {
		for k := range resp.Topics[i].Partitions {
			p := &resp.Topics[i].Partitions[k]
			for _, reqTopic := range req.Topics {
				for _, reqPartition := range reqTopic.Partitions {
					if p.ErrorCode == 0 && reqTopic.Topic == resp.Topics[i].Topic && reqPartition.Partition == p.Partition {
						fn(listedOffset{p, reqTopic.Topic, reqPartition.Timestamp})
					}
				}
			}
		}
	}
}
