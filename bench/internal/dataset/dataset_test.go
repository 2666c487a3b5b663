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

func TestVariedSizesComeInRunsOfEqualBytes(t *testing.T) {
	s := Shape{Partitions: 1, Records: 2 * (600 + 60_000), BatchRecords: 50, ValueBytes: 10_000, Varied: true}
	pool := s.Pool()
	for batch, want := range map[int]int{0: 10_000, 11: 10_000, 12: 100, 1211: 100, 1212: 10_000} {
		require.Len(t, pool[s.PoolIndex(0, batch)][0].Value, want, "batch %d", batch)
	}
	require.InDelta(t, 4*runBytes, s.MeanValueBytes()*float64(s.Records), 1)
}

func TestExhaustedEpochGivesANewProducerID(t *testing.T) {
	log := Shape{Partitions: 1, Records: 32_770, BatchRecords: 1, Aborted: 1, Producers: 1, TxnBatches: 1}.Log(0)
	require.Equal(t, []Entry{
		{Offset: 65_533, Batch: 32_766, Marker: true, Epoch: 32_767},
		{Offset: 65_534, Batch: 32_767, ProducerID: 1},
	}, log[65_533:65_535])
}
