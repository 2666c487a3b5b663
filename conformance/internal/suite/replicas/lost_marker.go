package replicas

import (
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

const (
	// cleanerRounds is twice as many as Apache Kafka needs to remove a transaction and then its marker.
	cleanerRounds = 6
	cleanerPoll   = 200 * time.Millisecond
)

// lostMarker runs N-04. Without its marker, the first transaction takes the outcome of its
// producer's next one, and the second stays open.
func lostMarker(t *harness.T) {
	t.TolerateBrokerFaults()
	p, segmentBytes := t.NewCompactedPartition(append(topicConfigs(), "delete.retention.ms=1")...)
	l := logOf(t, p)
	l.superseded = map[int64]bool{}
	continues, retires, filler := l.keyedProducer("aborted"), l.keyedProducer("last"), l.keyedProducer("filler")
	continues.Write(1)
	retires.Write(1)
	follower := l.stopFollower()
	continues.Abort()
	retires.Abort()
	continues.Keys = [][]byte{[]byte("committed")}
	continues.WriteTxn(true, 1)

	// A correct broker may keep the markers for as long as a replica lacks them.
	kept := true
	for round := 0; kept && round < cleanerRounds; round++ {
		kept = slices.ContainsFunc(l.compact(filler, segmentBytes).Batches, func(b model.Batch) bool { return b.Kind == model.AbortMarker })
	}
	if kept {
		t.Notef("the leader kept an abort marker for %d rounds of compaction while broker %d was down", cleanerRounds, follower)
	} else {
		t.Notef("the leader removed the abort markers while broker %d was down", follower)
	}
	t.RestoreBroker(follower)
	l.sweep()
}

// keyedProducer returns a producer for batches of one record.
func (l *replicatedLog) keyedProducer(key string) *harness.RecordingProducer {
	w := l.newProducer()
	w.Keys = [][]byte{[]byte(key)}
	return w
}

// compact makes the leader's cleaner pass over the log so far, and returns the result.
func (l *replicatedLog) compact(filler *harness.RecordingProducer, segmentBytes int) (cleaned *model.Log) {
	t := l.T
	first := filler.Write(1)
	for _, offset := range append(roll(filler, segmentBytes), first) {
		l.superseded[offset] = true
	}
	filler.Commit()
	if !t.WaitUntil(t.Scale(harness.CleanerTimeout), "the log cleaner", func() bool {
		t.Sleep(cleanerPoll, "the log cleaner")
		cleaned = t.ReadLog(l.Partition)
		i, found := cleaned.Find(first)
		return !found || cleaned.Batches[i].Count == 0
	}) {
		t.InconclusiveCausef(harness.CausePrecondition, "%s was not compacted while a follower was down", l.Partition)
	}
	return cleaned
}
