package rcconsumer

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/rcconsumer/internal/fetchsched"
)

// Otherwise the next plan would miss an UpdateFetchMaxBytes that follows the snapshot.
func TestParkingRecordsTheLimitsOfTheSnapshot(t *testing.T) {
	f := newFetcher(new(Consumer), 0)
	f.c.limits.set(fetchLimits{response: 20, partition: 10})
	f.plan(&fetchsched.Snapshot{Options: fetchsched.Options{MaxBytes: 2, PartitionBytes: 1}}, fetchsched.AllPartitions)
	require.Equal(t, fetchLimits{response: 2, partition: 1}, f.parked.limits)
}
