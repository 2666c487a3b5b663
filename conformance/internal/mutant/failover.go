package mutant

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// failoverMutants misbehave only after a leader change or on a follower.
var failoverMutants = []Mutant{
	{
		Number: 43, Name: "no aborted transactions after a leader change", Kills: []string{"R-01", "R-02"}, Brokers: 3,
		NewFault: func() Fault {
			return onOtherBroker(func(f fetchPartition, _ *model.Log) {
				if f.readCommitted {
					f.AbortedTransactions = nil
				}
			})
		},
	},
	{
		Number: 250, Name: "new leader ignores open transactions", Kills: []string{"R-01"}, Brokers: 3,
		NewFault: func() Fault {
			return onOtherBroker(func(f fetchPartition, l *model.Log) {
				if f.readCommitted && f.LastStableOffset < f.HighWatermark {
					f.setLSO(l, f.HighWatermark)
				}
			})
		},
	},
	{
		Number: 251, Name: "outcomes flipped after a leader change", Kills: []string{"R-01"}, Brokers: 3,
		NewFault: flipAfterLeaderChange,
	},
	{
		Number: 252, Name: "new leader loses committed batches", Kills: []string{"R-02"}, Brokers: 3,
		NewFault: func() Fault {
			return onOtherBroker(func(f fetchPartition, l *model.Log) {
				f.removeBatches(func(b model.Batch) bool {
					at, ok := l.Find(b.Base)
					return ok && l.Outcome(at) == model.Committed && b.Last+1 < l.End/2
				})
			})
		},
	},
	{
		Number: 253, Name: "new leader has different records", Kills: []string{"R-02"}, Brokers: 3,
		NewFault: func() Fault {
			return onOtherBroker(func(f fetchPartition, _ *model.Log) { mutateBatches(f, corruptValue) })
		},
	},
	{
		Number: 254, Name: "follower lists no aborted transactions", Kills: []string{"R-06"}, Brokers: 3,
		NewFault: func() Fault {
			return onOtherBroker(func(f fetchPartition, _ *model.Log) { f.AbortedTransactions = nil })
		},
	},
	{
		Number: 255, Name: "follower returns records up to the high watermark", Kills: []string{"R-06"}, Brokers: 3,
		NewFault: func() Fault {
			return onOtherBroker(func(f fetchPartition, l *model.Log) { f.setLSO(l, f.HighWatermark) })
		},
	},
}

// onOtherBroker is like onFetchWithLog but skips responses from the first broker
// that served the partition.
func onOtherBroker(mutate func(fetchPartition, *model.Log)) Fault {
	seen := latestLogs{}
	first := map[model.Partition]int32{}
	return Fault{Keys: []kmsg.Key{kmsg.Fetch}, Response: func(c *Call) {
		eachFetched(c.Request.(*kmsg.FetchRequest), c.Response.(*kmsg.FetchResponse), func(f fetchPartition) {
			l := seen.observe(f)
			if _, known := first[f.partition]; !known {
				first[f.partition] = c.Broker
			}
			if c.Broker != first[f.partition] {
				mutate(f, l)
			}
		})
	}}
}

// flipAfterLeaderChange flips the markers written after a partition's leader
// changed and updates abortedTransactions accordingly.
func flipAfterLeaderChange() Fault {
	since := map[model.Partition]int64{} // first high watermark reported by the new leader
	fault := onOtherBroker(func(f fetchPartition, _ *model.Log) {
		if _, known := since[f.partition]; !known {
			since[f.partition] = f.HighWatermark
		}
	})
	seen := latestLogs{}
	moved := fault.Response
	fault.Response = func(c *Call) {
		moved(c)
		eachFetched(c.Request.(*kmsg.FetchRequest), c.Response.(*kmsg.FetchResponse), func(f fetchPartition) {
			from, hasMoved := since[f.partition]
			l := seen.observe(f)
			if !hasMoved {
				return
			}
			late := func(l *model.Log, marker int) bool { return l.Batches[marker].Base >= from }
			f.replaceBatches(isMarker, func(b model.Batch) []byte {
				if i, ok := l.Find(b.Base); ok && late(l, i) {
					return flipped(b)
				}
				return b.Raw
			})
			if f.readCommitted {
				f.relistFlipped(l, late)
			}
		})
	}
	return fault
}
