package mutant

import (
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// protocolMutants break basic rules of Fetch and Produce responses.
var protocolMutants = []Mutant{
	{
		Number: 8, Name: "aborted transactions listed at read_uncommitted", Kills: []string{"P-02"},
		NewFault: func() Fault {
			return onFetch(func(f fetchPartition) {
				if f.readCommitted {
					return
				}
				for _, e := range abortedIn(f) {
					f.addAborted(e.ProducerID, e.FirstOffset)
				}
			})
		},
	},
	{
		Number: 15, Name: "first batch dropped if it starts before the fetch offset", Kills: []string{"P-04"},
		NewFault: func() Fault {
			return onFetch(func(f fetchPartition) {
				if batches := f.batches(); len(batches) > 0 && batches[0].Base < f.fetchOffset {
					f.setBatches(batches[1:])
				}
			})
		},
	},
	{
		Number: 24, Name: "Produce always returns offset 0", Kills: []string{"P-11"},
		NewFault: func() Fault {
			return Fault{Keys: []kmsg.Key{kmsg.Produce}, Response: func(c *Call) {
				for i := range c.Response.(*kmsg.ProduceResponse).Topics {
					topic := &c.Response.(*kmsg.ProduceResponse).Topics[i]
					for k := range topic.Partitions {
						if topic.Partitions[k].ErrorCode == 0 {
							topic.Partitions[k].BaseOffset = 0
						}
					}
				}
			}}
		},
	},
	{
		Number: 39, Name: "OFFSET_OUT_OF_RANGE between the LSO and the high watermark", Kills: []string{"P-05"},
		NewFault: func() Fault {
			return onCommitted(func(f fetchPartition) {
				if f.LastStableOffset < f.fetchOffset && f.fetchOffset <= f.HighWatermark {
					f.ErrorCode = kerr.OffsetOutOfRange.Code
					f.RecordBatches = nil
				}
			})
		},
	},
	{
		Number: 40, Name: "no aborted transactions with topic IDs", Kills: []string{"P-06"},
		NewFault: func() Fault {
			return onCommitted(func(f fetchPartition) {
				if f.version >= 13 {
					f.AbortedTransactions = nil
				}
			})
		},
	},
	{
		Number: 42, Name: "aborted transactions of two partitions swapped", Kills: []string{"P-08"},
		NewFault: func() Fault { return Fault{Keys: []kmsg.Key{kmsg.Fetch}, Response: swapAbortedLists} },
	},
	{
		Number: 101, Name: "only transactions whose marker is in the response are listed", Kills: []string{"P-09"},
		NewFault: func() Fault {
			return onCommitted(func(f fetchPartition) {
				ended := map[int64]bool{}
				for _, b := range f.batches() {
					ended[b.ProducerID] = ended[b.ProducerID] || b.Kind == model.AbortMarker
				}
				kept := []kmsg.FetchResponseTopicPartitionAbortedTransaction{}
				for _, e := range f.AbortedTransactions {
					if ended[e.ProducerID] {
						kept = append(kept, e)
					}
				}
				f.AbortedTransactions = kept
			})
		},
	},
	{
		Number: 107, Name: "no error for an out-of-range offset", Kills: []string{"P-05"},
		NewFault: hideOutOfRange,
	},
	{
		Number: 111, Name: "null instead of empty aborted transactions", Kills: []string{"P-03"},
		NewFault: func() Fault {
			return onCommitted(func(f fetchPartition) {
				if len(f.AbortedTransactions) == 0 {
					f.AbortedTransactions = nil
				}
			})
		},
	},
}

// abortedIn returns the aborted transactions that have both data and a marker in
// f.
func abortedIn(f fetchPartition) []model.AbortedTxn {
	batches := f.batches()
	if len(batches) == 0 {
		return nil
	}
	end := batches[len(batches)-1].Last + 1
	return model.NewLog(f.partition, f.fetchOffset, end, batches).RequiredAborts(f.fetchOffset, end)
}

// swapAbortedLists swaps the aborted transactions of each topic's first and last
// partition.
func swapAbortedLists(c *Call) {
	if c.Request.(*kmsg.FetchRequest).IsolationLevel != model.ReadCommitted {
		return
	}
	resp := c.Response.(*kmsg.FetchResponse)
	for i := range resp.Topics {
		ps := resp.Topics[i].Partitions
		if n := len(ps); n > 1 {
			ps[0].AbortedTransactions, ps[n-1].AbortedTransactions = ps[n-1].AbortedTransactions, ps[0].AbortedTransactions
		}
	}
}

// hideOutOfRange replaces OFFSET_OUT_OF_RANGE with an empty response that has
// the last known log start offset, LSO and high watermark.
func hideOutOfRange() Fault {
	type bounds struct{ start, stable, high int64 }
	last := map[model.Partition]bounds{}
	healthy := onFetch(func(f fetchPartition) {
		last[f.partition] = bounds{f.LogStartOffset, f.LastStableOffset, f.HighWatermark}
	})
	return Fault{Keys: healthy.Keys, Response: func(c *Call) {
		healthy.Response(c)
		resp := c.Response.(*kmsg.FetchResponse)
		for i := range resp.Topics {
			for k := range resp.Topics[i].Partitions {
				p := &resp.Topics[i].Partitions[k]
				if p.ErrorCode == kerr.OffsetOutOfRange.Code {
					b := last[partitionKey(&resp.Topics[i], p.Partition)]
					p.ErrorCode = 0
					p.LogStartOffset = b.start
					p.LastStableOffset = b.stable
					p.HighWatermark = b.high
				}
			}
		}
	}}
}

// batchMutants corrupt either the content of a batch, keeping its CRC valid, or
// the CRC itself.
var batchMutants = []Mutant{
	{
		Number: 46, Name: "record value altered", Kills: []string{"P-11"},
		NewFault: func() Fault {
			return onFetch(func(f fetchPartition) { mutateBatches(f, corruptValue) })
		},
	},
	{
		Number: 103, Name: "wrong codec in the batch attributes", Kills: []string{"P-10"},
		NewFault: func() Fault {
			return onFetch(func(f fetchPartition) {
				mutateBatches(f, func(b *model.Batch, raw []byte) bool {
					if b.Codec() == 0 {
						return false
					}
					raw[attributesLowPos] = raw[attributesLowPos]&^codecMask | byte(b.Codec()%4+1)
					return true
				})
			})
		},
	},
	{
		Number: 104, Name: "compressed batches are not transactional", Kills: []string{"P-10"},
		NewFault: func() Fault {
			return onFetch(func(f fetchPartition) {
				mutateBatches(f, func(b *model.Batch, raw []byte) bool {
					if b.Codec() == 0 {
						return false
					}
					raw[attributesLowPos] &^= transactionalBit
					return true
				})
			})
		},
	},
	{
		Number: 105, Name: "control batches have a CRC of 0", Kills: []string{"P-14"},
		NewFault: func() Fault {
			return onFetch(func(f fetchPartition) {
				batches := f.batches()
				for i := range batches {
					if batches[i].Control() {
						batches[i].Raw = slices.Clone(batches[i].Raw)
						binary.BigEndian.PutUint32(batches[i].Raw[crcPos:], 0)
					}
				}
				f.setBatches(batches)
			})
		},
	},
}

// corruptValue flips a bit in the last record's value. A record without headers
// ends with its value and a one-byte header count.
func corruptValue(b *model.Batch, raw []byte) bool {
	end := len(raw) - 1
	if b.Control() || b.Codec() != 0 || b.Count == 0 || raw[end] != 0 {
		return false
	}
	raw[end-1] ^= 1
	return true
}

// requestMutants misbehave for certain request versions, limits or fetch
// sessions.
var requestMutants = []Mutant{
	{
		Number: 41, Name: "incremental responses omit the partition", Kills: []string{"P-07"},
		NewFault: func() Fault {
			return onFetchResponse(func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				if incremental(req) {
					resp.Topics = nil
				}
			})
		},
	},
	{
		Number: 102, Name: "no data if the first batch exceeds PartitionMaxBytes", Kills: []string{"P-13", "P-09"},
		NewFault: func() Fault {
			return onFetchResponse(func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				eachFetched(req, resp, func(f fetchPartition) {
					batches := f.batches()
					if f.fetchOffset > 0 && len(batches) > 0 && len(batches[0].Raw) > int(partitionMaxBytes(req, f.partition)) {
						f.RecordBatches = nil
					}
				})
			})
		},
	},
	{
		Number: 106, Name: "no topics in the response if MaxWaitMillis is 0", Kills: []string{"P-15"},
		NewFault: func() Fault {
			return onFetchResponse(func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				if req.MaxWaitMillis == 0 {
					resp.Topics = nil
				}
			})
		},
	},
	{
		Number: 108, Name: "incremental responses omit aborted transactions", Kills: []string{"P-07"},
		NewFault: func() Fault {
			return onFetchResponse(func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				if incremental(req) {
					eachFetched(req, resp, func(f fetchPartition) { f.AbortedTransactions = nil })
				}
			})
		},
	},
	{
		Number: 109, Name: "no isolation in Fetch up to v11", Kills: []string{"P-06"},
		NewFault: func() Fault {
			return Fault{Keys: []kmsg.Key{kmsg.Fetch}, Request: func(c *Call) {
				if req := c.Request.(*kmsg.FetchRequest); req.Version <= 11 {
					req.IsolationLevel = model.ReadUncommitted
				}
			}}
		},
	},
	{
		Number: 110, Name: "no isolation in ListOffsets up to v5", Kills: []string{"P-06"},
		NewFault: func() Fault {
			return Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Request: func(c *Call) {
				if req := c.Request.(*kmsg.ListOffsetsRequest); req.Version <= 5 {
					req.IsolationLevel = model.ReadUncommitted
				}
			}}
		},
	},
	{
		Number: 112, Name: "incremental responses lose the first of several batches", Kills: []string{"P-07"},
		NewFault: func() Fault {
			return onFetchResponse(func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				if !incremental(req) {
					return
				}
				eachFetched(req, resp, func(f fetchPartition) {
					if batches := f.batches(); len(batches) > 1 {
						f.setBatches(batches[1:])
					}
				})
			})
		},
	},
	{
		Number: 113, Name: "first batch truncated at PartitionMaxBytes", Kills: []string{"P-13", "P-09"},
		NewFault: func() Fault {
			return onFetchResponse(func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				eachFetched(req, resp, func(f fetchPartition) {
					if limit := int(partitionMaxBytes(req, f.partition)); f.fetchOffset >= 0 && len(f.RecordBatches) > limit {
						f.RecordBatches = f.RecordBatches[:limit]
					}
				})
			})
		},
	},
}

// incremental reports whether req continues a fetch session.
func incremental(req *kmsg.FetchRequest) bool { return req.SessionID != 0 && req.SessionEpoch > 0 }

// partitionMaxBytes returns the request's size limit for p, or 0 if p is absent.
func partitionMaxBytes(req *kmsg.FetchRequest, p model.Partition) int32 {
	for _, topic := range req.Topics {
		for _, reqPartition := range topic.Partitions {
			if reqPartition.Partition == p.Index && (topic.Topic == p.Topic || string(topic.TopicID[:]) == p.Topic) {
				return reqPartition.PartitionMaxBytes
			}
		}
	}
	return 0
}
