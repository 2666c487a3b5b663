package replicas

import (
	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/suite/share"
)

// catchUpAfterReassignment runs N-01.
func catchUpAfterReassignment(t *harness.T) {
	l := newLog(t)
	replicas := l.dropFollowers()
	l.writeRuns()
	t.Reassign(l.Partition, replicas...)
	t.Notef("brokers %v copied the log", replicas[1:])
	l.sweep()
}

// catchUpAfterRestart runs N-02.
func catchUpAfterRestart(t *harness.T) {
	t.TolerateBrokerFaults()
	l := newLog(t)
	follower := l.stopFollower()
	l.writeRuns()
	t.RestoreBroker(follower)
	t.Notef("broker %d restarted", follower)
	l.sweep()
}

// moveBetweenLogDirs runs N-03.
func moveBetweenLogDirs(t *harness.T) {
	l := newLog(t)
	leader := t.Leader(l.Partition)
	dir := t.OtherLogDir(l.Partition, leader)
	l.writeRuns()
	t.MoveToLogDir(l.Partition, leader, dir)
	t.Notef("broker %d moved its replica", leader)
	l.sweep()
}

// recoveryAfterKill runs N-07. Nothing is written during the outage, so that a fault in catching
// up cannot hide one in recovery.
func recoveryAfterKill(t *harness.T) {
	t.TolerateBrokerFaults()
	p, segmentBytes := t.SmallSegments(topicConfigs()...)
	l := logOf(t, p)
	t.WaitClusterHealthy()
	aborts, commits := l.newProducer(), l.newProducer()
	roll(aborts, segmentBytes)
	aborts.Abort()
	l.writeRuns()
	aborts.Write(1)
	commits.Write(1)
	leader := t.Leader(p)
	t.DisableBroker(harness.ActionKill, leader)
	t.RestoreBroker(leader)
	t.Notef("broker %d was killed", leader)
	aborts.WriteTxn(false, 1)
	commits.WriteTxn(true, 1)
	l.sweep()
}

// startFromTieredStorage runs N-08. The new replicas copy the markers of two transactions whose
// start they know only from the remote producer snapshot.
func startFromTieredStorage(t *harness.T) {
	t.AllowUnorderedAbortedTxns() // Apache Kafka collects those of a remote read in a hash set
	p, segmentBytes := t.NewTieredPartition(topicConfigs()...)
	l := logOf(t, p)
	replicas := l.dropFollowers()
	l.writeRuns()
	aborts, commits := l.newProducer(), l.newProducer()
	aborts.Write(1)
	filler := roll(commits, segmentBytes)
	aborts.Abort()
	commits.Commit()
	seam := t.WaitTiered(l.VerifyLog(), segmentBytes)
	t.Precondition(seam > filler[0], "the local log of %s starts at %d", p, seam)
	t.Reassign(p, replicas...)
	t.Notef("brokers %v started from tiered storage", replicas[1:])
	l.sweep()
}

// shareGroupAfterReassignment runs N-09.
func shareGroupAfterReassignment(t *harness.T) {
	var target int32
	served := share.ReadBatchByBatch(t, topicConfigs(), func(expected *harness.ExpectedLog) {
		l := &replicatedLog{ExpectedLog: expected}
		target = l.dropFollowers()[1]
		l.writeRuns()
		t.Reassign(l.Partition, target)
		t.WaitStable(l.Partition)
	})
	t.Precondition(served == target, "broker %d served the group instead of broker %d", served, target)
}
