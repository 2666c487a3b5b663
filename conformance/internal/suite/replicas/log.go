package replicas

import (
	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// topicConfigs lets a single replica accept writes, and fixes the density of the offset index.
func topicConfigs() []string { return []string{"min.insync.replicas=1", "index.interval.bytes=4096"} }

const (
	// indexedPadding gives each data batch an entry in the offset index. Apache Kafka searches for
	// aborted transactions up to the first entry after the response.
	indexedPadding = 4200
	// fillerPadding is over half of the smallest segment, and below the default max.message.bytes.
	fillerPadding = 600 << 10
)

// replicatedLog is the expected log of a partition, which every replica must serve.
type replicatedLog struct {
	*harness.ExpectedLog
	// superseded holds the committed offsets that compaction may remove. It is nil without compaction.
	superseded map[int64]bool
}

func newLog(t *harness.T) *replicatedLog { return logOf(t, t.NewPartition(topicConfigs()...)) }

func logOf(t *harness.T, p model.Partition) *replicatedLog {
	return &replicatedLog{ExpectedLog: &harness.ExpectedLog{T: t, Partition: p}}
}

func (l *replicatedLog) newProducer() *harness.RecordingProducer {
	w := l.NewProducer()
	w.Padding = indexedPadding
	return w
}

// writeRuns writes runsLog. Each step waits for the replicas that are in sync, so only the others
// append several batches at once.
func (l *replicatedLog) writeRuns() {
	p1, p2 := l.newProducer(), l.newProducer()
	p1.WriteTxn(true, 1)
	p1.WriteTxn(false, 1)
	p1.WriteTxn(false, 2, 1)
	p1.WriteTxn(true, 1)
	p1.WriteTxn(false, 1, 1)
	l.WriteNonTransactional(1)
	p2.Write(1)
	p1.Write(1)
	p2.Abort()
	p1.Commit()
	p2.WriteTxn(true, 1)
}

// roll adds more than a segment to the transaction of w, and returns the new offsets.
func roll(w *harness.RecordingProducer, segmentBytes int) (offsets []int64) {
	w.Padding = fillerPadding
	for range segmentBytes/fillerPadding + 1 {
		offsets = append(offsets, w.Write(1))
	}
	w.Padding = indexedPadding
	return offsets
}

// dropFollowers leaves the partition only its leader. It returns the former replicas, leader first.
func (l *replicatedLog) dropFollowers() []int32 {
	replicas := l.T.Replicas(l.Partition)
	l.T.Reassign(l.Partition, replicas[0])
	return replicas
}

// stopFollower stops a follower that has the whole log so far, and returns it.
func (l *replicatedLog) stopFollower() int32 {
	l.T.WaitClusterHealthy()
	follower := l.T.Replicas(l.Partition)[1]
	l.T.DisableBroker(harness.ActionStop, follower)
	return follower
}
