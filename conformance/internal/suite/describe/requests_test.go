package describe

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
)

// A retried scenario does not see the transactional IDs of its first attempt.
func TestListTransactionsExcludesEarlierAttempts(t *testing.T) {
	t.Parallel()
	first := true
	s := harnesstest.NewCase(func(tr *harness.T) {
		tr.PreconditionMet()
		w := tr.NewProducer()
		names := listTransactions(tr, transactionFilter{})
		tr.ExpectAs(harness.Must, len(names) == 1 && names[w.TransactionalID] != "", noPartition, -1, w.TransactionalID+" only", "others")
		tr.ExpectAs(harness.Live, !first, noPartition, -1, "in time", "late")
		first = false
	})
	r, _ := harnesstest.RunWithFault(t, mutant.Fault{}, nil, s)
	require.Equal(t, harness.Warn, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
	require.True(t, r.Flaky)
}

var noPartition = model.Partition{}
