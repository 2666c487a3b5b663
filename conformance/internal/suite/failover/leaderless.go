package failover

import (
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// LeaderlessCases lists the scenarios of family E. Apache Kafka fails them, so they are not in family R.
var LeaderlessCases = []*harness.Case{
	{
		ID: "E-01", Name: "end-without-leader", Class: harness.Must, Profile: harness.Leaderless, Typical: 30 * time.Second, Limit: 8 * time.Minute,
		Requirement:  "a transaction that ends while its partition has no leader has the acknowledged outcome once a leader returns",
		Consequence:  "the producer's next transaction decides the outcome, so every consumer receives aborted records or loses committed ones",
		Precondition: "no broker reported a leader for the partition, and the coordinators then acknowledged EndTxn",
		Log:          "p1 open | p2 open | the only replica stops | abort p1 | commit p2 | it starts | p1 commits another | p2 aborts another",
		KnownBugs:    "Apache Kafka 4.3.0 to 4.4.0 writes no marker, KAFKA-20734 (docs/kafka-faults.md#a-marker-that-is-never-written)",
		// With fewer brokers, transactions usually cannot end while one is down.
		Requires:        []harness.Prerequisite{harness.RequiresHook, harness.RequiresBrokers(3)},
		DedicatedTopics: true,
		Exclusive:       true, Run: endWithoutLeader,
	},
}

// endWithoutLeader runs E-01. Each producer's second transaction has the opposite outcome. That
// turns a missing marker into wrong records, which no delay can explain.
func endWithoutLeader(t *harness.T) {
	t.TolerateBrokerFaults()
	p := t.NewUnreplicatedPartition()
	t.WaitClusterHealthy()
	begin := func(w *harness.Producer) *trackedTxn {
		txn := newTrackedTxn(w)
		txn.write(p)
		return txn
	}
	aborted := begin(t.NewProducerWithID(t.NewTransactionalID(), longTxnTimeout))
	committed := begin(t.NewProducerWithID(t.NewTransactionalID(), longTxnTimeout))

	leader := t.Leader(p)
	t.DisableBroker(harness.ActionStop, leader)
	waitLeaderless(t, p, leader)
	aborted.EndTxn(false)
	aborted.outcome = model.Aborted
	committed.EndTxn(true)
	committed.outcome = model.Committed
	t.RestoreBroker(leader)

	// A coordinator accepts a producer's next write only after it is done with the markers.
	nextCommitted := begin(aborted.Producer)
	nextCommitted.Commit()
	begin(committed.Producer).Abort()
	t.WaitStable(p)
	logs := map[model.Partition]*model.Log{p: t.ReadLog(p)}
	t.WantDelivered(p, 0, committed.bases[p][0], nextCommitted.bases[p][0])
	wantAtomic(t, aborted, logs)
	wantAtomic(t, committed, logs)
}

// waitLeaderless waits until no running broker reports a leader for p. Any of them can be a
// coordinator, which acts on its own metadata.
func waitLeaderless(t *harness.T, p model.Partition, stopped int32) {
	reportsLeader := func(broker int32) bool {
		if broker == stopped {
			return false
		}
		partitions := t.TopicMetadataFrom(broker, p.Topic).Partitions
		return len(partitions) > 0 && partitions[0].Leader >= 0
	}
	if !t.WaitUntil(t.Scale(harness.SettleTimeout), "the loss of the leader of "+p.String(), func() bool {
		return !slices.ContainsFunc(t.Features().Brokers, reportsLeader)
	}) {
		t.InconclusiveCausef(harness.CausePrecondition, "%s still has a leader, although broker %d with its only replica is down", p, stopped)
	}
}
