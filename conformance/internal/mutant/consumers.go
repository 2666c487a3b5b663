package mutant

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// consumerMutants simulate consumer bugs. The checker bypasses the proxy and
// sees a correct cluster, so it attributes the wrong records to the consumer.
var consumerMutants = []Mutant{
	{
		Number: 201, Name: "consumer ignores aborted transactions", Kills: []string{"C-01", "C-03", "C-05", "C-06", "C-08"}, ConsumerOnly: true,
		NewFault: func() Fault { return onCommitted(func(f fetchPartition) { f.AbortedTransactions = nil }) },
	},
	{
		Number: 202, Name: "consumer skips a data batch after the first batch", Kills: []string{"C-01", "C-02", "C-03"}, ConsumerOnly: true,
		NewFault: func() Fault {
			return onFetch(func(f fetchPartition) {
				f.removeFirstBatch(func(b, prev *model.Batch) bool { return prev != nil && !b.Control() })
			})
		},
	},
	{
		Number: 203, Name: "consumer skips the batch that contains the start offset", Kills: []string{"C-03"}, ConsumerOnly: true,
		NewFault: func() Fault {
			return onFetch(func(f fetchPartition) {
				f.removeFirstBatch(func(b, _ *model.Batch) bool { return b.Base < f.fetchOffset && b.Last > f.fetchOffset })
			})
		},
	},
	{
		Number: 204, Name: "consumer starting at a marker skips the next data batch", Kills: []string{"C-05"}, ConsumerOnly: true,
		NewFault: func() Fault {
			return onFetch(func(f fetchPartition) {
				atMarker := false
				f.removeFirstBatch(func(b, prev *model.Batch) bool {
					atMarker = atMarker || prev == nil && b.Control()
					return atMarker && !b.Control()
				})
			})
		},
	},
	{
		Number: 205, Name: "consumer uses the previous response's aborted transactions", Kills: []string{"C-08"}, ConsumerOnly: true,
		NewFault: func() Fault {
			prev := map[model.Partition][]kmsg.FetchResponseTopicPartitionAbortedTransaction{}
			return onCommitted(func(f fetchPartition) {
				if len(f.RecordBatches) > 0 {
					f.AbortedTransactions, prev[f.partition] = prev[f.partition], f.AbortedTransactions
				}
			})
		},
	},
	{
		Number: 206, Name: "consumer fetches at read_uncommitted", Kills: []string{"C-01", "C-06", "C-08"}, ConsumerOnly: true,
		NewFault: func() Fault {
			return Fault{
				Keys:    []kmsg.Key{kmsg.Fetch},
				Request: func(c *Call) { c.Request.(*kmsg.FetchRequest).IsolationLevel = model.ReadUncommitted },
			}
		},
	},
	{
		Number: 207, Name: "consumer uses the high watermark as the LSO", Kills: []string{"C-04"}, ConsumerOnly: true, TimeoutScale: 0.2,
		NewFault: func() Fault { return onCommitted(func(f fetchPartition) { f.LastStableOffset = f.HighWatermark }) },
	},
}
