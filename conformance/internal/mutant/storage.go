package mutant

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// storageMutants mishandle log segments, deletion and compaction.
var storageMutants = slices.Concat([]Mutant{
	{
		Number: 240, Name: "partly deleted aborted transaction is not listed", Kills: []string{"S-05"},
		NewFault: func() Fault {
			return onCommitted(func(f fetchPartition) {
				f.AbortedTransactions = slices.DeleteFunc(f.AbortedTransactions, func(e abortedTxn) bool {
					return e.FirstOffset < f.LogStartOffset
				})
			})
		},
	},
	{
		Number: 241, Name: "OFFSET_OUT_OF_RANGE after all records are deleted", Kills: []string{"S-07"},
		NewFault: func() Fault {
			return onFetch(func(f fetchPartition) {
				if f.LogStartOffset > 0 && f.LogStartOffset == f.HighWatermark {
					f.ErrorCode = kerr.OffsetOutOfRange.Code
				}
			})
		},
	},
	{
		Number: 243, Name: "partly deleted open transaction does not hold back the LSO", Kills: []string{"S-06"},
		NewFault: func() Fault {
			return onCommittedCall(func(c *Call, f fetchPartition) {
				if f.LogStartOffset > 0 && f.LastStableOffset <= f.LogStartOffset {
					f.LastStableOffset = f.HighWatermark
					f.setBatches(upstreamOf(c, f).batches(f.fetchOffset, f.HighWatermark))
				}
			})
		},
	},
	{
		Number: 244, Name: "transactions whose marker is more than a segment away are not listed", Kills: []string{"S-01"},
		NewFault: func() Fault {
			return omitAborted(func(f fetchPartition, end int64, r *model.Transaction, l *model.Log) bool {
				return exceedsSegment(l, end, r.Marker)
			})
		},
	},
	{
		Number: 245, Name: "transactions that began more than a segment ago are not listed", Kills: []string{"S-02"},
		NewFault: func() Fault {
			return omitAborted(func(f fetchPartition, _ int64, r *model.Transaction, l *model.Log) bool {
				return exceedsSegment(l, r.First, f.fetchOffset)
			})
		},
	},
	{
		Number: 246, Name: "deleted topic's transaction holds back the recreated topic", Kills: []string{"S-09"}, TimeoutScale: 0.3,
		NewFault: inheritLSO,
	},
	{
		Number: 247, Name: "orphan marker ends every open transaction", Kills: []string{"S-09"},
		NewFault: func() Fault {
			return onCommittedCall(func(c *Call, f fetchPartition) {
				l := upstreamOf(c, f).log(f.HighWatermark)
				for i := range l.Batches {
					if b := &l.Batches[i]; (b.Kind == model.AbortMarker || b.Kind == model.CommitMarker) && l.Transaction(i) == nil {
						f.LastStableOffset = f.HighWatermark
						f.setBatches(slices.DeleteFunc(l.Batches, func(b model.Batch) bool { return b.Last < f.fetchOffset }))
						return
					}
				}
			})
		},
	},
	{Number: 256, Name: "remote reads omit transactions whose marker is in the local log", Kills: []string{"S-08"}, Tiered: true, NewFault: ignoreLocalIndex},
}, compactionMutants)

// ignoreLocalIndex removes the aborted transactions that a local read lists from
// the responses to remote reads. It learns the local log start offset from
// ListOffsets responses.
func ignoreLocalIndex() Fault {
	const earliestLocal = -4
	var localStart int64
	fault := onCommittedCall(func(c *Call, f fetchPartition) {
		if f.fetchOffset >= localStart {
			return
		}
		if local := upstreamOf(c, f).read(model.ReadCommitted, localStart); local != nil {
			f.AbortedTransactions = slices.DeleteFunc(f.AbortedTransactions, func(e abortedTxn) bool {
				return slices.ContainsFunc(local.AbortedTransactions, func(l abortedTxn) bool { return l.FirstOffset == e.FirstOffset })
			})
		}
	})
	fetches := fault.Response
	fault.Keys = append(fault.Keys, kmsg.ListOffsets)
	fault.Response = func(c *Call) {
		switch req, ok := c.Request.(*kmsg.ListOffsetsRequest); {
		case !ok:
			fetches(c)
		case req.Topics[0].Partitions[0].Timestamp == earliestLocal:
			localStart = c.Response.(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset
		}
	}
	return fault
}

// segmentBytes is the segment size that the scenarios configure.
const segmentBytes = 1 << 20

// exceedsSegment reports whether the batches in [from, to) exceed segmentBytes.
func exceedsSegment(l *model.Log, from, to int64) bool {
	n := 0
	for i := l.Search(from); i < len(l.Batches) && l.Batches[i].Base < to; i++ {
		n += len(l.Batches[i].Raw)
	}
	return n > segmentBytes
}

// omitAborted removes the aborted transactions that omit selects. end is the
// offset after the last batch in the response.
func omitAborted(omit func(f fetchPartition, end int64, r *model.Transaction, l *model.Log) bool) Fault {
	return onCommittedWithLog(func(f fetchPartition, batches []model.Batch, l *model.Log) {
		end := f.fetchOffset
		if n := len(batches); n > 0 {
			end = batches[n-1].Last + 1
		}
		f.AbortedTransactions = slices.DeleteFunc(f.AbortedTransactions, func(e abortedTxn) bool {
			r := txnOf(l, e)
			return r != nil && omit(f, end, r, l)
		})
	})
}

// inheritLSO carries the LSO of a topic with an open transaction over to a
// recreated topic with the same name.
func inheritLSO() Fault {
	type openTxn struct {
		id    [16]byte
		first int64
	}
	names := map[[16]byte]string{}
	openTxns := map[string]openTxn{}
	fault := onCommitted(func(f fetchPartition) {
		var id [16]byte
		copy(id[:], f.partition.Topic)
		name := names[id]
		old, found := openTxns[name]
		switch {
		case f.version < 13 || name == "":
		case found && old.id != id:
			f.LastStableOffset = min(f.LastStableOffset, old.first)
			f.removeBatches(func(b model.Batch) bool { return b.Last >= old.first })
		case f.LastStableOffset < f.HighWatermark:
			openTxns[name] = openTxn{id, f.LastStableOffset}
		}
	})
	fetches := fault.Response
	fault.Keys = append(fault.Keys, kmsg.Metadata)
	fault.Response = func(c *Call) {
		metadata, ok := c.Response.(*kmsg.MetadataResponse)
		if !ok {
			fetches(c)
			return
		}
		for _, topic := range metadata.Topics {
			if topic.Topic != nil {
				names[topic.TopicID] = *topic.Topic
			}
		}
	}
	return fault
}
