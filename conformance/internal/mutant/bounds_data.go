package mutant

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// visibilityMutants expose unstable records or withhold stable ones.
var visibilityMutants = []Mutant{
	{
		Number: 13, Name: "one batch beyond the LSO", Kills: []string{"L-01", "L-03", "L-06"},
		Make: func() Damage { return onCommittedCall(leakOneBatch) },
	},
	{
		Number: 122, Name: "non-transactional records returned beyond the LSO", Kills: []string{"L-03"},
		Make: func() Damage { return onCommittedCall(leakNonTransactional) },
	},
	{
		Number: 130, Name: "non-transactional records interleaved with a transaction are lost", Kills: []string{"L-03"},
		Make: func() Damage { return onCommittedCall(dropInterleaved) },
	},
	{
		Number: 48, Name: "AddPartitionsToTxn without data holds back the LSO", Kills: []string{"L-10"}, Slow: 0.2,
		Make: holdLSOAtRegistration,
	},
	{
		Number: 124, Name: "empty aborted transaction is listed", Kills: []string{"L-10"},
		Make: func() Damage { return onCommittedCall(listEmptyAborts) },
	},
	{
		Number: 127, Name: "responses stop before the first aborted batch", Kills: []string{"L-12"}, Slow: 0.2,
		Make: func() Damage { return onCommittedCall(stopAtAborted) },
	},
}

// leakOneBatch appends the batch at the LSO, or at the fetch offset if that is
// higher.
func leakOneBatch(c *Call, f fetchPartition) {
	batches, next := f.batches(), f.fetchOffset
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
	batches, next := f.batches(), f.fetchOffset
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
		return !b.Transactional() && slices.ContainsFunc(l.Runs, func(r model.Run) bool { return r.First < b.Base && b.Base < r.Marker })
	}))
}

// listEmptyAborts lists aborted transactions that have no data in the partition.
func listEmptyAborts(c *Call, f fetchPartition) {
	l := upstreamOf(c, f).log(f.LastStableOffset)
	for i := range l.Batches {
		if b := &l.Batches[i]; b.Kind == model.AbortMarker && l.Run(i) == nil && b.Base >= f.fetchOffset {
			f.addAborted(model.Entry{ProducerID: b.ProducerID, FirstOffset: b.Base})
		}
	}
}

// stopAtAborted removes the first aborted batch and all later batches.
func stopAtAborted(c *Call, f fetchPartition) {
	l := upstreamOf(c, f).log(f.LastStableOffset)
	var kept []model.Batch
	for _, b := range f.batches() {
		if at, ok := l.Find(b.Base); ok && l.Fate(at) == model.Aborted {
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

func holdLSOAtRegistration() Damage {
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
