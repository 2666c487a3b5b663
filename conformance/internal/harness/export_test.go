package harness

import (
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// Tests that need a cluster are in package harness_test, because harnesstest
// imports this package. This file gives them access to private state.

const AbortIntervalConfig = abortIntervalConfig

func (t *T) ClusterProblem() string                               { return t.clusterProblem() }
func (t *T) RecordFetch(v *model.FetchObservation)                { t.recordFetch(v) }
func (t *T) ReportViolation(p model.Partition, b model.Violation) { t.reportViolation(p, b, nil) }
func (t *T) IdleState(p model.Partition) (int, bool)              { return t.idleState(p) }
func (t *T) MarkLate()                                            { t.markLate() }
func (t *T) SkipIfDeclined(step string, code int16)               { t.skipIfDeclined(step, nil, code) }

func (t *T) MarkConsumerUnchecked(reason string) { t.markConsumerUnchecked("%s", reason) }
func (t *T) NewTopicName() string                { return t.newTopicName() }
func (t *T) FirstPartition() model.Partition     { return t.order[0] }

// CorruptFetches makes the invariant checks panic.
func (t *T) CorruptFetches() { t.fetches = append(t.fetches, nil, nil) }

// TxnExpiry returns the time at which the i-th transaction in a partition may time out.
func (t *T) TxnExpiry(p model.Partition, i int) time.Time {
	return t.partitionStates[p].openTxns[i].expires
}

// RotateLeader records the next of three brokers as the leader of a partition.
func (t *T) RotateLeader(p model.Partition) {
	t.mu.Lock()
	defer t.mu.Unlock()
	state := t.stateLocked(p)
	state.setLeader((state.leader+1)%3, state.leaderEpoch, false)
}
