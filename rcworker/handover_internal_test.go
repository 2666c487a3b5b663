package rcworker

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/rcworker/internal/tracker"
)

// The test calls the callbacks itself, because a group cannot be made to time them between a drain and the leave.
func TestLossAndAssignmentAfterTheLastDrainHideNoFailure(t *testing.T) {
	key := tracker.Key{Topic: "orders"}
	partitions := map[string][]int32{key.Topic: {key.Partition}}
	w := &Worker{stopping: true, describer: newDescriber(), tracker: tracker.New(tracker.Config{Concurrency: 1, BatchSize: 1})}
	w.describer.latest[key] = sentMetadata{cut: true}
	w.stopCause.record = &failedRecord{key: key, skip: skipAwaitsCommit}

	w.onLost(t.Context(), partitions)
	w.onAssigned(t.Context(), partitions)
	require.ErrorIs(t, w.handoverErr, ErrDrainTimeout)
	require.Nil(t, w.stopCause.awaitingCommit(partitions), "a commit of the new assignment must not prove a skip safe")
}
