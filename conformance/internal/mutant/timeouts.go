package mutant

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// timeoutMutants mishandle transaction timeouts.
var timeoutMutants = []Mutant{
	{Number: 33, Name: "timeout never fires", Kills: []string{"T-01"}, TimeoutScale: 0.1, NewFault: func() Fault {
		return rewriteTimeout(func(int32) int32 { return 600_000 })
	}},
	{Number: 34, Name: "timeout fires early", Kills: []string{"T-04"}, NewFault: func() Fault {
		return rewriteTimeout(func(millis int32) int32 { return min(millis, 1000) })
	}},
	{Number: 36, Name: "late EndTxn accepted", Kills: []string{"T-02"}, NewFault: acceptLateCommits},
	{Number: 188, Name: "timeout commits in some partitions", Kills: []string{"T-05"}, NewFault: tearCoordinatorAborts},
	{Number: 189, Name: "invalid timeouts clamped instead of rejected", Kills: []string{"T-03"}, NewFault: func() Fault {
		return rewriteTimeout(func(millis int32) int32 { return min(max(millis, 1000), 60_000) })
	}},
	{Number: 192, Name: "every second timeout commits", Kills: []string{"T-01"}, NewFault: commitSomeTimeouts},
	{Number: 193, Name: "trailing abort holds back the LSO except in partition 0", Kills: []string{"T-05"}, TimeoutScale: 0.2, NewFault: func() Fault {
		return overrideLSO(func(l *model.Log) int64 {
			if l.Partition.Index == 0 {
				return l.LSO()
			}
			return abortedTail(l)
		})
	}},
	{Number: 194, Name: "trailing abort holds back the LSO", Kills: []string{"T-02"}, TimeoutScale: 0.2, NewFault: func() Fault {
		return overrideLSO(abortedTail)
	}},
	{Number: 195, Name: "trailing abort holds back the LSO with TV2", Kills: []string{"V-03", "V-08"}, TimeoutScale: markerTimeoutScale, RequiresTV2: true, NewFault: func() Fault {
		return overrideLSO(abortedTail)
	}},
}

// abortedTail returns the first offset of the last transaction if the log ends
// with its abort marker, and the correct LSO otherwise.
func abortedTail(l *model.Log) int64 {
	if n := len(l.Transactions); n > 0 && l.Transactions[n-1].Outcome == model.Aborted && l.Transactions[n-1].Marker == l.End-1 {
		return l.Transactions[n-1].First
	}
	return l.LSO()
}

// commitSomeTimeouts turns aborts into commits for every second producer with a
// short transaction timeout. Those producers never send EndTxn.
func commitSomeTimeouts() Fault {
	n := 0
	flip := map[int64]bool{}
	match := func(producerID int64) bool { return flip[producerID] }
	return Fault{Keys: []kmsg.Key{kmsg.InitProducerID, kmsg.Fetch}, Response: func(c *Call) {
		switch req := c.Request.(type) {
		case *kmsg.InitProducerIDRequest:
			resp := c.Response.(*kmsg.InitProducerIDResponse)
			if resp.ErrorCode == 0 && req.TransactionTimeoutMillis <= 10_000 {
				flip[resp.ProducerID] = n%2 == 0
				n++
			}
		case *kmsg.FetchRequest:
			eachFetched(req, c.Response.(*kmsg.FetchResponse), func(f fetchPartition) {
				f.flipAborts(func(b model.Batch) bool { return match(b.ProducerID) })
				f.removeAborted(match)
			})
		}
	}}
}

// rewriteTimeout changes the transaction timeout in InitProducerId requests.
func rewriteTimeout(change func(millis int32) int32) Fault {
	return Fault{Keys: []kmsg.Key{kmsg.InitProducerID}, Request: func(c *Call) {
		req := c.Request.(*kmsg.InitProducerIDRequest)
		req.TransactionTimeoutMillis = change(req.TransactionTimeoutMillis)
	}}
}

// acceptLateCommits acknowledges a commit that the broker rejected and shows the
// transaction as committed in later fetches.
func acceptLateCommits() Fault {
	committed := map[int64]bool{}
	match := func(producerID int64) bool { return committed[producerID] }
	return Fault{
		Keys: []kmsg.Key{kmsg.EndTxn, kmsg.Fetch},
		Response: func(c *Call) {
			switch req := c.Request.(type) {
			case *kmsg.EndTxnRequest:
				resp := c.Response.(*kmsg.EndTxnResponse)
				if !req.Commit || resp.ErrorCode == 0 || kerr.IsRetriable(kerr.ErrorForCode(resp.ErrorCode)) {
					return
				}
				committed[req.ProducerID] = true
				resp.ErrorCode = 0
				resp.ProducerID = req.ProducerID
				resp.ProducerEpoch = req.ProducerEpoch + 1
			case *kmsg.FetchRequest:
				eachFetched(req, c.Response.(*kmsg.FetchResponse), func(f fetchPartition) {
					f.flipAborts(func(b model.Batch) bool { return match(b.ProducerID) })
					f.removeAborted(match)
				})
			}
		},
	}
}
