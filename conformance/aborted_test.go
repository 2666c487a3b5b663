package conformance

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// slowStorage wraps a fault to simulate slow storage. A read_committed Fetch
// whose MaxWait is less than wait returns the log's offsets but no records.
func slowStorage(wait time.Duration, other mutant.Fault) mutant.Fault {
	short := func(c *mutant.Call) bool {
		req, ok := c.Request.(*kmsg.FetchRequest)
		return ok && req.IsolationLevel == model.ReadCommitted && time.Duration(req.MaxWaitMillis)*time.Millisecond < wait
	}
	return mutant.Fault{
		Keys: append([]kmsg.Key{kmsg.Fetch}, other.Keys...),
		Request: func(c *mutant.Call) {
			if other.Request != nil && !short(c) {
				other.Request(c)
			}
		},
		Response: func(c *mutant.Call) {
			switch {
			case short(c):
				eachPartition(c.Response.(*kmsg.FetchResponse), func(p *kmsg.FetchResponseTopicPartition) {
					p.RecordBatches = nil
					p.AbortedTransactions = nil
				})
			case other.Response != nil:
				other.Response(c)
			}
		},
	}
}

// abortedTxnScenarios holds the scenarios that need non-empty responses to check
// abortedTransactions.
var abortedTxnScenarios = []string{"A-01", "A-02", "A-03", "A-04", "A-05", "A-06", "F-01", "L-01", "L-10"}

// Scenarios must check abortedTransactions even if fetches with a short MaxWait
// return no records.
func TestAbortedTxnFaultsDetectedWithSlowStorage(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for _, test := range []struct {
		name   string
		number int // mutant number
		ids    []string
	}{
		{"stale entries", 3, []string{"A-02", "A-03", "A-06"}},
		{"entries in reverse order", 5, []string{"A-05"}},
		{"duplicate entries", 4, []string{"A-01", "A-02", "A-05", "F-01", "L-10"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			fault := slowStorage(harness.LongMaxWait, mutantFault(t, test.number))
			for _, r := range runProxied(t, fault, test.ids...).Results {
				require.True(t, killed(r), "%s: %s %s\n%s", r.ID, r.Outcome, r.Reason, formatFindings(r))
			}
		})
	}
}

func TestSlowStoragePasses(t *testing.T) {
	kafkatest.SkipIfShort(t, "runs many scenarios")
	t.Parallel()
	for _, r := range runProxied(t, slowStorage(harness.LongMaxWait, mutant.Fault{}), abortedTxnScenarios...).Results {
		require.Equal(t, Pass, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
	}
}

func TestOnlyEmptyResponsesIsInconclusive(t *testing.T) {
	t.Parallel()
	report := runProxied(t, slowStorage(time.Hour, mutant.Fault{}), "A-05")
	require.Equal(t, Inconclusive, report.Results[0].Outcome, formatFindings(report.Results[0]))
}

// A marker that contradicts the acknowledged EndTxn is a failure, not an unmet
// precondition.
func TestInvertedTxnOutcomeFails(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for _, id := range []string{"A-01", "A-03", "A-04", "A-10", "A-02"} {
		t.Run(id, func(t *testing.T) {
			t.Parallel()
			r, _ := runWithFault(t, invertEndTxn(), func(c *Config) { c.assertionsOnly = true }, id)
			require.Equal(t, Fail, r.Outcome, "%s\n%s", r.Reason, formatFindings(r))
		})
	}
}

// invertEndTxn swaps commit and abort in every EndTxn request.
func invertEndTxn() mutant.Fault {
	return mutant.Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Request: func(c *mutant.Call) {
		req := c.Request.(*kmsg.EndTxnRequest)
		req.Commit = !req.Commit
	}}
}
