package fetchbuf

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/markerwait"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/recycle"
)

func response(t *testing.T, b *Budget, size int64) *Lease {
	t.Helper()
	l := reserve(t, b, size)
	require.True(t, l.Fill(size))
	return l
}

func TestLentResponseCountsOnceUntilItsLastBatchIsPolled(t *testing.T) {
	b := NewBudget(1000, 1, nil)
	b.AddWaitingPolls(1)
	first := response(t, b, 200)
	loan := first.Loan()
	loan.Add(30) // two partitions' batches wait
	loan.Add(50)
	require.EqualValues(t, 1000, b.Limit(), "the lease has charged the response")
	first.Release()
	require.EqualValues(t, 1000-120, b.Limit(), "the batches themselves count as undecided")

	second := response(t, b, 10) // the loan has left it the only slot
	decided := CompletedFetch{Lease: second, Batches: make([]pass.Kept, 1)}
	loan.Add(-30)
	decided.Borrow([]markerwait.Borrowed{{Loan: loan, Bytes: 30}})
	loan.Add(-50) // copied
	require.EqualValues(t, 1000-170, b.Limit())

	decided.ReleaseResponse()
	require.EqualValues(t, 1000, b.Limit())
}

func TestResponsesThatAreNotLent(t *testing.T) {
	b := NewBudget(1000, -1, nil)
	first := response(t, b, 200)
	require.Nil(t, first.Loan(), "the application is busy")
	b.AddWaitingPolls(1)
	first.Loan().Add(20)
	first.DropRecords(200)
	require.Nil(t, response(t, b, 100).Loan(), "the surplus could exceed a quarter")
	require.NotNil(t, first.Loan(), "another partition adds no surplus")

	reusable := response(t, b, 10)
	reusable.Buffer = new(recycle.Buffers).Get(10)
	require.Nil(t, reusable.Loan())
	pooled := NewBudget(1000, -1, NewWaitPool(1000))
	pooled.AddWaitingPolls(1)
	require.Nil(t, response(t, pooled, 10).Loan())
}
