package describe

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/mutant"
)

// As on klite, the second InitProducerId forgets the open transaction, and writes no marker.
func TestHangingTransactionCostsOneWaitPerAttempt(t *testing.T) {
	t.Parallel()
	inits := map[string]int{}
	forgets := mutant.Fault{Keys: []kmsg.Key{kmsg.InitProducerID, kmsg.DescribeTransactions}, Request: func(c *mutant.Call) {
		switch req := c.Request.(type) {
		case *kmsg.InitProducerIDRequest:
			id := *req.TransactionalID
			inits[id]++
			if inits[id] > 1 {
				req.TransactionalID = kmsg.StringPtr(id + "-other")
			}
		case *kmsg.DescribeTransactionsRequest:
			if inits[req.TransactionalIDs[0]] > 1 {
				req.TransactionalIDs[0] += "-other"
			}
		}
	}}
	s := harnesstest.Find(t, Cases, "D-04")
	r, _ := harnesstest.RunWithFault(t, forgets, nil, s)
	require.Equal(t, harness.Fail, r.Outcome, r.Reason)
	require.Less(t, r.Duration, s.TimeLimit())
	require.InDelta(t, 3*unexplainedLSOTimeout.Seconds(), r.Duration.Seconds(), 15, "one wait, and a doubled one")
}
