package mutant

import "github.com/twmb/franz-go/pkg/kmsg"

// describeMutants corrupt DescribeProducers, DescribeTransactions and
// ListTransactions.
var describeMutants = []Mutant{
	{
		Number: 169, Name: "DescribeProducers omits open transactions", Kills: []string{"D-01"},
		NewFault: func() Fault { return Fault{Keys: []kmsg.Key{kmsg.DescribeProducers}, Response: hideTxnStartOffsets} },
	},
	{
		Number: 170, Name: "DescribeTransactions always reports Empty", Kills: []string{"D-02"},
		NewFault: func() Fault {
			return Fault{Keys: []kmsg.Key{kmsg.DescribeTransactions}, Response: func(c *Call) {
				states := c.Response.(*kmsg.DescribeTransactionsResponse).TransactionStates
				for i := range states {
					states[i].State = "Empty"
					states[i].Topics = nil
					states[i].StartTimestamp = -1
				}
			}}
		},
	},
	{
		Number: 171, Name: "ListTransactions ignores filters", Kills: []string{"D-03"},
		NewFault: func() Fault {
			return Fault{Keys: []kmsg.Key{kmsg.ListTransactions}, Request: func(c *Call) {
				req := c.Request.(*kmsg.ListTransactionsRequest)
				req.StateFilters = nil
				req.ProducerIDFilters = nil
				req.DurationFilterMillis = -1
				req.TransactionalIDPattern = nil
			}}
		},
	},
	{
		Number: 172, Name: "DescribeProducers hides the transaction at the LSO", Kills: []string{"D-04"}, TimeoutScale: 0.1,
		NewFault: func() Fault { return Fault{Keys: []kmsg.Key{kmsg.DescribeProducers}, Response: hideTxnStartOffsets} },
	},
}

func hideTxnStartOffsets(c *Call) {
	for _, t := range c.Response.(*kmsg.DescribeProducersResponse).Topics {
		for _, p := range t.Partitions {
			for i := range p.ActiveProducers {
				p.ActiveProducers[i].CurrentTxnStartOffset = -1
			}
		}
	}
}
