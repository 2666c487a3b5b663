package mutant

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// protocolMutants break basic rules of Fetch and Produce responses.
var protocolMutants = []Mutant{
	{
		Number: 8, Name: "aborted transactions listed at read_uncommitted", Kills: []string{"P-02"},
		Make: func() Damage {
			return onFetch(func(f fetchPartition) {
				if f.readCommitted {
					return
				}
				for _, e := range abortedIn(f) {
					f.AbortedTransactions = append(f.AbortedTransactions, entry(e))
				}
			})
		},
	},
	{
		Number: 15, Name: "first batch dropped if it starts before the fetch offset", Kills: []string{"P-04"},
		Make: func() Damage {
			return onFetch(func(f fetchPartition) {
				if batches := f.batches(); len(batches) > 0 && batches[0].Base < f.fetchOffset {
					f.setBatches(batches[1:])
				}
			})
		},
	},
	{
		Number: 24, Name: "Produce always returns offset 0", Kills: []string{"P-11"},
		Make: func() Damage {
			return Damage{Keys: []kmsg.Key{kmsg.Produce}, Response: func(c *Call) {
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
		Make: func() Damage {
			return onCommitted(func(f fetchPartition) {
				if f.LastStableOffset < f.fetchOffset && f.fetchOffset <= f.HighWatermark {
					f.ErrorCode, f.RecordBatches = kerr.OffsetOutOfRange.Code, nil
				}
			})
		},
	},
	{
		Number: 40, Name: "no aborted transactions with topic IDs", Kills: []string{"P-06"},
		Make: func() Damage {
			return onCommitted(func(f fetchPartition) {
				if f.version >= 13 {
					f.AbortedTransactions = nil
				}
			})
		},
	},
	{
		Number: 42, Name: "aborted transactions of two partitions swapped", Kills: []string{"P-08"},
		Make: func() Damage { return Damage{Keys: []kmsg.Key{kmsg.Fetch}, Response: swapAbortedLists} },
	},
	{
		Number: 101, Name: "only transactions whose marker is in the response are listed", Kills: []string{"P-09"},
		Make: func() Damage {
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
		Make: hideOutOfRange,
	},
	{
		Number: 111, Name: "null instead of empty aborted transactions", Kills: []string{"P-03"},
		Make: func() Damage {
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
func abortedIn(f fetchPartition) []model.Entry {
	batches := f.batches()
	if len(batches) == 0 {
		return nil
	}
	end := batches[len(batches)-1].Last + 1
	return model.NewLog(f.partition, f.fetchOffset, end, batches).Needed(f.fetchOffset, end)
}

func entry(e model.Entry) kmsg.FetchResponseTopicPartitionAbortedTransaction {
	out := kmsg.NewFetchResponseTopicPartitionAbortedTransaction()
	out.ProducerID, out.FirstOffset = e.ProducerID, e.FirstOffset
	return out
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
func hideOutOfRange() Damage {
	type bounds struct{ start, stable, high int64 }
	last := map[model.Partition]bounds{}
	healthy := onFetch(func(f fetchPartition) {
		last[f.partition] = bounds{f.LogStartOffset, f.LastStableOffset, f.HighWatermark}
	})
	return Damage{Keys: healthy.Keys, Response: func(c *Call) {
		healthy.Response(c)
		resp := c.Response.(*kmsg.FetchResponse)
		for i := range resp.Topics {
			for k := range resp.Topics[i].Partitions {
				p := &resp.Topics[i].Partitions[k]
				if p.ErrorCode == kerr.OffsetOutOfRange.Code {
					b := last[partitionKey(&resp.Topics[i], p.Partition)]
					p.ErrorCode, p.LogStartOffset, p.LastStableOffset, p.HighWatermark = 0, b.start, b.stable, b.high
				}
			}
		}
	}}
}

// partitionKey identifies a partition by topic name, or by topic ID in v13 and
// later.
func partitionKey(topic *kmsg.FetchResponseTopic, partition int32) model.Partition {
	if topic.Topic == "" {
		return model.Partition{Topic: string(topic.TopicID[:]), Index: partition}
	}
	return model.Partition{Topic: topic.Topic, Index: partition}
}
