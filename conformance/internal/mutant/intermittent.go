package mutant

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// intermittentMutants misbehave so rarely that only the randomized scenarios are
// likely to detect them.
var intermittentMutants = []Mutant{
	{
		Number: 260, Name: "aborted transaction missing in 1 of 200 responses", Kills: []string{"X-01"},
		NewFault: func() Fault {
			return oneIn(200, func(f fetchPartition) bool {
				if len(f.AbortedTransactions) == 0 {
					return false
				}
				needed := f.firstRequiredAbort()
				if needed < 0 {
					return false
				}
				f.AbortedTransactions = append(f.AbortedTransactions[:needed:needed], f.AbortedTransactions[needed+1:]...)
				return true
			})
		},
	},
	{
		Number: 261, Name: "LSO one too high in 1 of 100 responses", Kills: []string{"X-01"},
		// About a fifth of the faults show: those at a transaction that stays open throughout the Fetch.
		ExtraRuns: 2,
		NewFault: func() Fault {
			return oneIn(100, func(f fetchPartition) bool {
				if f.LastStableOffset >= f.HighWatermark {
					return false
				}
				f.LastStableOffset++
				return true
			})
		},
	},
	{
		Number: 262, Name: "committed batch missing in 1 of 1,000 responses", Kills: []string{"X-01"},
		NewFault: func() Fault {
			return oneIn(1000, func(f fetchPartition) bool {
				batches := f.batches()
				for i := 0; i < len(batches)-1; i++ { // a consumer would refetch a missing last batch
					if b := &batches[i]; b.Kind == model.Data && !f.listsProducer(b) && b.Base >= f.fetchOffset {
						f.setBatches(append(batches[:i:i], batches[i+1:]...))
						return true
					}
				}
				return false
			})
		},
	},
	{Number: 263, Name: "1 of 3 re-inits commits", Kills: []string{"X-02"}, NewFault: commitSomeReinits},
}

// oneIn mutates every nth read_committed response. If mutate returns false, it
// is tried again on the next response.
func oneIn(n int, mutate func(fetchPartition) bool) Fault {
	since := 0
	return onCommitted(func(f fetchPartition) {
		since++
		if since >= n && mutate(f) {
			since = 0
		}
	})
}

// commitSomeReinits commits every third transaction that InitProducerId should
// abort.
func commitSomeReinits() Fault {
	openTxns := map[string]producerIDAndEpoch{}
	n := 0
	return Fault{
		Keys: transactionKeys,
		Request: func(c *Call) {
			switch req := c.Request.(type) {
			case *kmsg.EndTxnRequest:
				delete(openTxns, req.TransactionalID)
			case *kmsg.InitProducerIDRequest:
				if req.TransactionalID == nil {
					return
				}
				txnID := *req.TransactionalID
				producer, open := openTxns[txnID]
				delete(openTxns, txnID)
				if !open {
					return
				}
				n++
				if n%3 == 0 {
					end := kmsg.NewPtrEndTxnRequest()
					end.TransactionalID = txnID
					end.ProducerID = producer.id
					end.ProducerEpoch = producer.epoch
					end.Commit = true
					_ = c.Forward(end)
				}
			default:
				visitProducer(c.Request, func(txnID *string, producer *producerIDAndEpoch) { openTxns[*txnID] = *producer })
			}
		},
	}
}
