package share

import (
	"bytes"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/harness"
)

// writeInterleaved appends a committed and an aborted transaction that overlap, and
// then one with the opposite outcome from each of the two producers.
func (q *queue) writeInterleaved() {
	a, b := q.NewProducer(), q.NewProducer()
	a.Write(3)
	b.Write(3)
	q.WriteNonTransactional(1)
	b.Write(2)
	a.Write(2)
	b.Abort()
	a.Commit()
	b.WriteTxn(true, 2)
	a.WriteTxn(false, 3)
}

// interleaved runs G-01. The second group shows that the config decides the result.
func interleaved(t *harness.T) {
	for _, uncommitted := range []bool{false, true} {
		q := newQueue(t, queueOptions{uncommitted: uncommitted})
		q.writeInterleaved()
		q.join().drain()
	}
}

// openTransaction runs G-02.
func openTransaction(t *harness.T) {
	q := newQueue(t, queueOptions{})
	m := q.join()
	open, later := q.NewProducer(), q.NewProducer()
	for _, commit := range []bool{true, false} {
		q.WriteNonTransactional(1)
		open.Write(2)
		later.WriteTxn(true, 2)
		q.WriteNonTransactional(1)
		q.sync()
		m.drain()
		open.Finish(commit)
		q.sync()
		m.drain()
	}
}

// startInside runs G-03. G-10 has a start inside an aborted batch.
func startInside(t *harness.T) {
	insideCommittedBatch := func(q *queue) int64 { return q.Txns[0].Offsets[1] }
	secondAbortedBatch := func(q *queue) int64 { return q.Txns[1].Offsets[3] }
	for _, start := range []func(*queue) int64{insideCommittedBatch, secondAbortedBatch} {
		for _, move := range startMovers {
			q := newQueue(t, queueOptions{})
			q.writeInterleaved()
			move(q, start(q))
			q.join().drain()
			t.Precondition(!q.received[q.Txns[0].Offsets[0]], "%s did not start at offset %d", q.group.Name, q.start)
		}
	}
}

// startMovers are the ways to move the start offset of a group that has no members.
var startMovers = []func(*queue, int64){(*queue).resetTo, (*queue).deleteBelow}

func (q *queue) resetTo(offset int64) {
	q.group.SetStartOffset(q.Partition, offset)
	q.start = offset
}

func (q *queue) deleteBelow(offset int64) {
	q.t.WaitStable(q.Partition)
	q.t.DeleteBelow(q.Partition, offset)
	q.start = offset
}

// recordLimits runs G-04.
func recordLimits(t *harness.T) {
	for _, limit := range []harness.ShareLimit{{Records: 1}, {Records: 1, Exact: true}, {Records: 2, Exact: true}} {
		q := newQueue(t, queueOptions{})
		q.writeInterleaved()
		q.WriteNonTransactional(1)
		m := q.join()
		m.limit = limit
		m.acquire(func() {})
		t.Precondition(!limit.Exact || len(q.received) <= int(limit.Records), "a limit of %d records acquired %d", limit.Records, len(q.received))
		m.drain()
	}
}

// releaseAndRedeliver runs G-05.
func releaseAndRedeliver(t *harness.T) {
	for _, closeSession := range []bool{false, true} {
		q := newQueue(t, queueOptions{})
		q.writeInterleaved()
		first, second := q.join(), q.join()
		first.hold()
		second.hold()
		if closeSession {
			first.CloseSession()
			first.abandon()
		} else {
			first.acknowledge(release)
		}
		second.drain()
	}
}

// lockExpiry runs G-06.
func lockExpiry(t *harness.T) {
	q := newQueue(t, queueOptions{awaitsLocks: true})
	q.writeInterleaved()
	first, second := q.join(), q.join()
	first.hold()
	first.abandon()
	second.drain()
}

// leaderChange runs G-07.
func leaderChange(t *harness.T) {
	q := newQueue(t, queueOptions{awaitsLocks: true})
	next := t.Replicas(q.Partition)[1]
	q.writeInterleaved()
	m := q.join()
	m.drain()
	q.writeInterleaved()
	open := q.NewProducer()
	open.Write(2)
	q.WriteNonTransactional(1)
	q.sync()
	m.hold()
	m.abandon()

	t.MoveLeader(q.Partition, next)
	t.WaitHighWatermark(q.Partition, q.want.Log.End)
	m.drain()
	open.Abort()
	q.sync()
	m.drain()
	t.Precondition(m.broker == next, "broker %d served %s instead of broker %d", m.broker, q.Partition, next)
}

// compaction runs G-08.
func compaction(t *harness.T) {
	q := newQueue(t, queueOptions{compacted: true})
	write := func(w *harness.RecordingProducer, keys string) {
		w.Keys = bytes.Fields([]byte(keys))
		w.Write(len(w.Keys))
	}
	a, b, spanning := q.NewProducer(), q.NewProducer(), q.NewProducer()
	write(a, "k1 k2 k3")
	write(b, "k1 k3")
	write(a, "k2")
	a.Commit()
	b.Abort()
	write(spanning, "k3 k4")
	a.Keys = bytes.Fields([]byte("f1 f2 f3 f4 f5 f6 f7 f8"))
	a.Fill(q.segmentBytes, func() {})
	a.Commit()
	write(spanning, "k1")
	spanning.Abort()
	write(a, "k5")
	a.Commit()

	first := q.Txns[0].Offsets[0]
	if !t.WaitUntil(t.Scale(harness.CleanerTimeout), "the log cleaner", func() bool {
		head := t.Fetch(q.Partition, first, harness.FetchSpec{PartitionMaxBytes: 1})
		if head.ErrorCode == kerr.OffsetOutOfRange.Code { // a cleaner may advance the log start offset
			return true
		}
		return len(head.Batches) > 0 && (head.Batches[0].Base > first || head.Batches[0].Count < 3)
	}) {
		t.InconclusiveCausef(harness.CausePrecondition, "%s was not compacted", q.Partition)
	}
	q.join().drain()
	t.Precondition(len(q.received) > 0, "compaction left no committed record in %s", q.Partition)
}

// randomHistory runs G-09. Two members read between the steps of three producers. A record is
// released at most once, which stays below any limit on deliveries.
func randomHistory(t *harness.T) {
	q := newQueue(t, queueOptions{})
	q.writeInterleaved()
	producers := q.NewProducers(3)
	members := []*member{q.join(), q.join()}
	for range 12 {
		for range 8 {
			q.writeAtRandom(producers[t.Rand.IntN(len(producers))])
		}
		q.sync()
		i := t.Rand.IntN(len(members))
		m, other := members[i], members[1-i]
		m.limit.Records = 1 + t.Rand.Int32N(12)
		m.acquire(func() {})
		if t.Rand.IntN(2) == 0 {
			m.acknowledge(release)
		}
		other.drain()
		m.accept()
	}
	for _, w := range producers {
		if w.OpenTxn != nil {
			w.Finish(t.Rand.IntN(2) == 0)
		}
	}
	q.sync()
	members[0].drain()
}

func (q *queue) writeAtRandom(w *harness.RecordingProducer) {
	random := q.t.Rand
	switch step := random.IntN(8); {
	case step == 0:
		q.WriteNonTransactional(1 + random.IntN(3))
	case step < 4 || w.OpenTxn == nil:
		w.Write(1 + random.IntN(5))
	default:
		w.Finish(step < 6)
	}
}
