package rcconsumer

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// Otherwise the next plan would miss an UpdateFetchMaxBytes that follows the snapshot.
func TestParkingRecordsTheLimitsOfTheSnapshot(t *testing.T) {
	f := newFetcher(&Consumer{budget: fetchbuf.NewBudget(1, -1, nil)}, 0)
	f.c.limits.Set(partition.Limits{Response: 20, Partition: 10})
	f.plan(&fetchsched.Snapshot{Options: fetchsched.Options{MaxBytes: 2, PartitionBytes: 1}}, fetchsched.AllPartitions)
	require.Equal(t, partition.Limits{Response: 2, Partition: 1}, f.parked.limits)
}
