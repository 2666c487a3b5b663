package replicas

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

const (
	// truncationAttempts allows for a paused broker that leaves the ISR before its election.
	truncationAttempts = 6
	// truncatedRecords exceeds the offsets of runsLog, which therefore reuses truncated ones.
	truncatedRecords = 1000
	// replicaFetchWait exceeds the default of replica.fetch.wait.max.ms.
	replicaFetchWait = 700 * time.Millisecond
	// coordinatorAttempts limits the search for a transactional ID with a suitable coordinator.
	coordinatorAttempts = 60
)

// truncation runs N-05, or N-06 with catchUp.
func truncation(t *harness.T, catchUp bool) {
	t.TolerateBrokerFaults()
	for range truncationAttempts {
		if l := newLog(t); l.truncate(catchUp) {
			l.writeRuns()
			l.sweep()
			return
		}
	}
	t.InconclusiveCausef(harness.CausePrecondition, "no leader change truncated the log in %d attempts", truncationAttempts)
}

// truncate pauses a follower, writes batches without it, and elects it while it is still in the ISR.
// With catchUp, the third replica copies the whole log just before. It reports whether the batches are gone.
func (l *replicatedLog) truncate(catchUp bool) bool {
	t, p := l.T, l.Partition
	t.WaitClusterHealthy()
	replicas := t.Replicas(p)
	if len(replicas) < 3 {
		t.Skip(harness.ReasonFewBrokers, p.String()+" has 2 replicas; the scenario needs 3")
	}
	if replicas[1] == quorumLeader(t) { // the election needs it
		slices.Reverse(replicas[1:])
	}
	leader, successor, third := replicas[0], replicas[1], replicas[2]
	if catchUp {
		t.Reassign(p, leader, successor)
	}
	l.newProducer().WriteTxn(false, 1)
	end := t.HighWatermark(p)
	open := beginTxnAvoiding(t, p, successor)
	if open == nil { // after restarts, one broker may be the only coordinator
		return false
	}

	t.RunHook(harness.ActionPause, successor)
	t.Sleep(replicaFetchWait, "the end of the paused follower's last fetch")
	written := writeToLeader(t.NewUninitializedProducer("", harness.DefaultTxnTimeout), p, truncatedRecords) && writeToLeader(open, p, 1)
	t.StartReassignment(p, successor, leader, third)
	elected := false
	t.WaitUntil(t.Scale(harness.LSOTimeout), "a new leader of "+p.String(), func() bool {
		if t.InSync(p, third) {
			t.ElectPreferredLeader(p)
			elected = t.RefreshLeader(p) == successor
		}
		return elected || !t.InSync(p, successor)
	})
	t.RestoreBroker(successor)

	// The high watermark could lag; the offset of a new record cannot.
	l.WriteNonTransactional(1)
	if !written || !elected || len(l.Visible(end, end+truncatedRecords)) == 0 {
		return false
	}
	// A fence was replicated before the pause, so it survives and rightly holds back the LSO.
	if t.IsOpenFence(p, t.LSO(p)) {
		t.Notef("the truncated transaction began with a batch that is never served, so it is aborted")
		open.EndTxn(false)
		t.WaitMarker(p, open.ID, 1)
	}
	t.Notef("brokers %d, the old leader, and %d truncated their logs to offset %d", leader, third, end)
	return true
}

// quorumLeader returns the active KRaft controller, or -1 if it is unknown.
func quorumLeader(t *harness.T) int32 {
	if !t.Features().Supports(kmsg.DescribeQuorum, 0) {
		return -1
	}
	req := kmsg.NewPtrDescribeQuorumRequest()
	req.Version = t.APIVersion(kmsg.DescribeQuorum, harness.AnyVersion)
	req.Topics = []kmsg.DescribeQuorumRequestTopic{{Topic: "__cluster_metadata", Partitions: []kmsg.DescribeQuorumRequestTopicPartition{{}}}}
	e := t.Do(wire.Bootstrap, "admin", req)
	if e.Err != nil {
		return -1
	}
	for _, topic := range e.Response.(*kmsg.DescribeQuorumResponse).Topics {
		for _, partition := range topic.Partitions {
			if partition.ErrorCode == 0 {
				return partition.LeaderID
			}
		}
	}
	return -1
}

// beginTxnAvoiding returns a producer that can write to p while the broker is paused, or nil. Its
// transaction normally stays open until the cleanup, so no marker helps a replica to forget it.
func beginTxnAvoiding(t *harness.T, p model.Partition, broker int32) *harness.Producer {
	for range coordinatorAttempts {
		w := t.NewUninitializedProducer(t.NewTransactionalID(), harness.DefaultTxnTimeout)
		if w.Coordinator() != broker {
			w.TxnVersion = harness.TV1 // which adds the partition before the write
			w.Init()
			w.AddPartitions(p)
			return w
		}
	}
	return nil
}

// writeToLeader sends a batch of n records at acks=1, and reports whether the leader accepted it.
func writeToLeader(w *harness.Producer, p model.Partition, n int) bool {
	t := w.T
	raw, err := w.NextBatch(p, w.NewValues(n)).Encode()
	if err != nil {
		t.Inconclusivef("encoding a batch: %v", err)
	}
	req := w.ProduceRequest(p, raw)
	req.Acks = 1
	t.MarkWriteIndeterminate(p)
	return harness.ResponseOf(t.Do(t.Leader(p), "produce", req)).OK()
}
