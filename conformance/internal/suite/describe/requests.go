package describe

import (
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/wire"
)

// Transaction states reported by the coordinator (KIP-664).
const (
	stateOngoing        = "Ongoing"
	stateEmpty          = "Empty"
	stateCompleteCommit = "CompleteCommit"
	statePreparePrefix  = "Prepare" // prefix of PrepareCommit, PrepareAbort and PrepareEpochFence
)

// transactionState is a transaction as its coordinator describes it.
type transactionState struct {
	kmsg.DescribeTransactionsResponseTransactionState
}

// unfinished reports whether the transaction can still block the LSO.
func (s transactionState) unfinished() bool {
	return s.State == stateOngoing || strings.HasPrefix(s.State, statePreparePrefix)
}

// describeTransaction fetches the state of a transactional ID from its
// coordinator.
func describeTransaction(t *harness.T, name string) transactionState {
	req := kmsg.NewPtrDescribeTransactionsRequest()
	req.Version = t.APIVersion(kmsg.DescribeTransactions, 0)
	req.TransactionalIDs = []string{name}
	var out transactionState
	r := t.Retry("DescribeTransactions", func() harness.Response {
		e := t.Do(t.Coordinator(name, wire.TxnCoordinator), "admin", req)
		if e.Err != nil {
			return harness.Response{Exchange: e, Err: e.Err}
		}
		resp := e.Response.(*kmsg.DescribeTransactionsResponse)
		if len(resp.TransactionStates) != 1 {
			t.Inconclusivef("describe transaction %s: response contains %d transaction states, expected 1", name, len(resp.TransactionStates))
		}
		out = transactionState{resp.TransactionStates[0]}
		return harness.Response{Exchange: e, Code: out.ErrorCode}
	})
	if !r.OK() {
		r.SkipOrStop(t, "DescribeTransactions for "+name)
	}
	return out
}

// transactionFilter holds the filters of a ListTransactions request. Zero values
// match everything.
type transactionFilter struct {
	states      []string
	ids         []int64
	minDuration time.Duration // v1
	pattern     string        // v2
}

func (f transactionFilter) request(version int16) *kmsg.ListTransactionsRequest {
	req := kmsg.NewPtrListTransactionsRequest()
	req.Version = version
	req.StateFilters = f.states
	req.ProducerIDFilters = f.ids
	req.DurationFilterMillis = -1
	if f.minDuration > 0 {
		req.DurationFilterMillis = f.minDuration.Milliseconds()
	}
	if f.pattern != "" {
		req.TransactionalIDPattern = &f.pattern
	}
	return req
}

// listTransactions sends ListTransactions to every broker and returns the states
// of the transactional IDs that belong to t.
func listTransactions(t *harness.T, f transactionFilter) map[string]string {
	req := f.request(t.APIVersion(kmsg.ListTransactions, harness.AnyVersion))
	states := map[string]string{}
	for _, broker := range t.Features().Brokers {
		for _, s := range listTransactionsAt(t, broker, req) {
			if strings.HasPrefix(s.TransactionalID, t.TransactionalIDPrefix()) {
				states[s.TransactionalID] = s.TransactionState
			}
		}
	}
	return states
}

func listTransactionsAt(t *harness.T, broker int32, req *kmsg.ListTransactionsRequest) []kmsg.ListTransactionsResponseTransactionState {
	var found []kmsg.ListTransactionsResponseTransactionState
	r := t.Retry("ListTransactions", func() harness.Response {
		e := t.Do(broker, "admin", req)
		if e.Err != nil {
			return harness.Response{Exchange: e, Err: e.Err}
		}
		resp := e.Response.(*kmsg.ListTransactionsResponse)
		found = resp.TransactionStates
		return harness.Response{Exchange: e, Code: resp.ErrorCode}
	})
	if !r.OK() {
		r.SkipOrStop(t, "ListTransactions")
	}
	return found
}
