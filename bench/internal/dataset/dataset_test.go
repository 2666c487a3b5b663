package dataset

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAbortedPercentageIsExactAndLastBatchCommits(t *testing.T) {
	for _, aborted := range []int{0, 50, 90} {
		s := Shape{Partitions: 2, Records: 1000, BatchRecords: 5, ValueBytes: 100, Aborted: aborted}
		delivered, _ := s.Sums()
		require.EqualValues(t, 1000-10*aborted, delivered.Records)
		require.True(t, s.Committed(s.Batches()-1))
		require.NotEqual(t, s.Topic(), s.Scaled(2).Topic())
	}
}
