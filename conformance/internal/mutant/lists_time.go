package mutant

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// abortRaceMutants can be detected only by fetching while transactions are open
// or ending.
var abortRaceMutants = []Mutant{
	{
		Number: 44, Name: "no aborted transactions for 100 ms after an abort", Kills: []string{"A-10"},
		Make: delayAbortedList,
	},
	{
		Number: 150, Name: "every fifth Fetch ignores read_committed", Kills: []string{"A-10"},
		Make: func() Damage {
			n := 0
			return Damage{
				Keys: []kmsg.Key{kmsg.Fetch},
				Request: func(c *Call) {
					if req := c.Request.(*kmsg.FetchRequest); req.IsolationLevel == model.ReadCommitted {
						if n++; n%5 == 0 {
							req.IsolationLevel = model.ReadUncommitted
						}
					}
				},
			}
		},
	},
	{
		Number: 152, Name: "open transactions returned, aborted transactions listed", Kills: []string{"A-01", "A-10"},
		Make: exposeOpenTxns,
	},
}

// exposeOpenTxns serves read_committed fetches at read_uncommitted, with the
// aborted transactions of the read_committed response.
func exposeOpenTxns() Damage {
	lists := map[*Call]*kmsg.FetchResponse{}
	return Damage{
		Keys: []kmsg.Key{kmsg.Fetch},
		Request: func(c *Call) {
			req := c.Request.(*kmsg.FetchRequest)
			if req.IsolationLevel != model.ReadCommitted {
				return
			}
			same := *req
			same.MaxWaitMillis = 1 // Forward blocks all other fault callbacks
			lists[c], _ = c.Forward(&same).(*kmsg.FetchResponse)
			req.IsolationLevel = model.ReadUncommitted
		},
		Response: func(c *Call) {
			from := lists[c]
			delete(lists, c)
			resp := c.Response.(*kmsg.FetchResponse)
			if from == nil || len(from.Topics) != 1 || len(resp.Topics) != 1 {
				return
			}
			for i := range resp.Topics[0].Partitions {
				resp.Topics[0].Partitions[i].AbortedTransactions = from.Topics[0].Partitions[i].AbortedTransactions
			}
		},
	}
}

// delayAbortedList omits abortedTransactions for 100 ms after an abort request,
// and for 100 ms after its response.
func delayAbortedList() Damage {
	var ready time.Time
	observeEndTxn := func(c *Call) bool {
		req, ok := c.Request.(*kmsg.EndTxnRequest)
		if ok && !req.Commit {
			ready = time.Now().Add(100 * time.Millisecond)
		}
		return ok
	}
	fault := onCommitted(func(f fetchPartition) {
		if time.Now().Before(ready) {
			f.AbortedTransactions = nil
		}
	})
	fetch := fault.Response
	fault.Keys = append(fault.Keys, kmsg.EndTxn)
	fault.Request = func(c *Call) { observeEndTxn(c) }
	fault.Response = func(c *Call) {
		if !observeEndTxn(c) {
			fetch(c)
		}
	}
	return fault
}
