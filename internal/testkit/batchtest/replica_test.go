package batchtest_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/batchtest"
)

// On Kafka 4.4.0, a consumer that starts at offset 2 of this log returns offset 7 after a reassignment.
func TestReplicaOmitsWhatKafkaOmits(t *testing.T) {
	var r batchtest.Replica
	r.WriteTxn(7, true, 1, 1, 600_000)
	r.WriteTxn(7, true, 2, 1, 300_000)
	r.WriteTxn(7, false, 1, 1, 100)
	r.WriteTxn(7, false, 2, 1, 300_000)
	r.WriteTxn(8, true, 1, 1, 100)

	r.Replicate(func() int { return 0 })
	p, hides := r.Fetch(2, 1<<20, true)
	require.Equal(t, batchtest.Aborted(7, 5, 7, 7), p.AbortedTransactions)
	require.False(t, hides)

	r.Replicate(func() int { return 1 << 20 })
	p, hides = r.Fetch(2, 1<<20, true)
	require.Equal(t, batchtest.Aborted(7, 5), p.AbortedTransactions)
	require.True(t, hides)
	require.Equal(t, []int64{2, 3, 10}, r.Committed(1))
}
