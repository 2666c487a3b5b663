package conformance

import (
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// describedProducers looks at a transaction with DescribeProducers before and
// after its end.
func describedProducers(t *T) {
	p := t.NewPartition()
	t.WriteNonTransactional(p, 7)
	w := t.NewProducer()
	first, id := w.Write(p, 2), w.ID
	lso := t.FetchCommitted(p, 0).LastStableOffset
	all := t.FetchUncommitted(p, 0)
	t.Precondition(all.End() == first+2, "read_uncommitted of %s ends at %d", p, all.End())
	a := t.ActiveProducer(p, id)
	if t.Expect(a != nil, p, first, fmt.Sprintf("pid %d in DescribeProducers", id), "no such") {
		t.Expect(a.CurrentTxnStartOffset == first && lso == first, p, first,
			fmt.Sprintf("the transaction from %d on, which is the last stable offset", first),
			fmt.Sprintf("one from %d on, LSO %d", a.CurrentTxnStartOffset, lso))
		t.Expect(a.ProducerEpoch == int32(w.Epoch), p, first, fmt.Sprintf("producer epoch %d", w.Epoch), fmt.Sprint(a.ProducerEpoch))
		t.Notef("%s: of an open transaction of two records DescribeProducers gives last sequence %d, coordinator epoch %d", t.TxnVersion, a.LastSequence, a.CoordinatorEpoch)
	}
	w.Commit()
	t.WantEventuallyStable(p)
	if a = t.ActiveProducer(p, id); a != nil {
		t.Expect(a.CurrentTxnStartOffset < 0, p, a.CurrentTxnStartOffset, "no transaction of the producer after its end",
			fmt.Sprintf("one from %d on", a.CurrentTxnStartOffset))
	}
}

// describedTransactions looks at two transactions with DescribeTransactions
// before and after their ends.
func describedTransactions(t *T) {
	ps, w := t.NewPartitions(4), t.NewProducer()
	for _, commit := range []bool{true, false} {
		for _, p := range ps[:3] {
			w.Write(p, 1)
		}
		t.Precondition(true, "")
		w.wantOngoing(ps[:3])
		w.Finish(commit)
		w.wantEnded(ps[0], commit)
	}
}

// wantOngoing asserts what the coordinator says of an open transaction.
func (w *Producer) wantOngoing(inside []model.Partition) {
	t, at := w.T, inside[0]
	s := t.describeTransaction(w.TransactionalID)
	t.Expect(s.State == stateOngoing, at, -1, "state Ongoing", s.State)
	t.Expect(s.ProducerID == w.ID && s.ProducerEpoch == w.Epoch, at, -1,
		fmt.Sprintf("pid %d/%d", w.ID, w.Epoch), fmt.Sprintf("pid %d/%d", s.ProducerID, s.ProducerEpoch))
	t.Expect(time.Duration(s.TimeoutMillis)*time.Millisecond == w.TxnTimeout, at, -1,
		fmt.Sprintf("a timeout of %s", w.TxnTimeout), fmt.Sprintf("%d ms", s.TimeoutMillis))
	t.Expect(s.StartTimestamp > 0, at, -1, "when it began", fmt.Sprint(s.StartTimestamp))
	var got []int32
	for _, topic := range s.Topics {
		if topic.Topic == at.Topic {
			got = append(got, topic.Partitions...)
		}
	}
	slices.Sort(got)
	var want []int32
	for _, p := range inside {
		want = append(want, p.Index)
	}
	t.Expect(slices.Equal(got, want) && len(s.Topics) == 1, at, -1, fmt.Sprintf("partitions %v", want),
		fmt.Sprintf("%v, in %d topics", got, len(s.Topics)))
}

// wantEnded asserts that the coordinator says how a transaction ended, or that
// there is none.
func (w *Producer) wantEnded(p model.Partition, commit bool) {
	complete := "CompleteAbort"
	if commit {
		complete = "CompleteCommit"
	}
	state := ""
	ok := w.T.WaitUntil(w.T.Scale(SettleTimeout), "the state of "+w.TransactionalID, func() bool {
		state = w.T.describeTransaction(w.TransactionalID).State
		return state == complete || state == stateEmpty
	})
	w.T.Expect(ok, p, -1, "state "+complete+" or Empty after the markers", state)
	w.T.NoteOnce(fmt.Sprintf("%s: a transaction that ended is %s", w.T.TxnVersion, state))
}

// explained bounds how long a last stable offset may stay below the high
// watermark without a reason: a marker may wait for replicas for 30 s.
const explained = 45 * time.Second

// explainedPins holds a last stable offset back and lets it go, by a commit and
// by a takeover.
func explainedPins(t *T) {
	p, name := t.NewPartition(), t.NewTransactionalID()
	t.WriteNonTransactional(p, 1)
	w := t.NewProducerWithID(name, DefaultTxnTimeout)
	for _, end := range []func(){w.Commit, func() { t.NewProducerWithID(name, DefaultTxnTimeout) }} {
		w.Write(p, 1)
		lso, high := t.LSO(p), t.HighWatermark(p)
		t.Precondition(lso < high, "the last stable offset of %s is at the high watermark %d", p, high)
		t.wantExplained(p, name)
		end()
		t.WaitUntil(t.Scale(explained), "the last stable offset of "+p.String(), func() bool { return t.LSO(p) == t.HighWatermark(p) })
		t.wantExplained(p, name)
	}
}

// wantExplained asserts that the last stable offset is at the high watermark,
// or where the cluster says that an open transaction of this ID begins, or
// where one begins whose marker is in the log.
func (t *T) wantExplained(p model.Partition, name string) {
	observed := ""
	ok := t.WaitUntil(t.Scale(explained), "a reason for the last stable offset of "+p.String(), func() bool {
		lso, high := t.LSO(p), t.HighWatermark(p)
		s := t.describeTransaction(name)
		observed = fmt.Sprintf("LSO %d, HW %d, %s is %s with pid %d", lso, high, name, s.State, s.ProducerID)
		return lso >= high || t.startsAt(p, lso, s.ProducerID) && s.unfinished() || t.markedFrom(p, lso)
	})
	if !t.Expect(ok, p, t.LSO(p), "a transaction that begins at the last stable offset", observed) {
		t.Stop(Fail, "the last stable offset stays and nobody says why")
	}
}

// startsAt reports whether the leader knows an open transaction of a producer
// that begins at an offset, or at the log's start if it began before.
func (t *T) startsAt(p model.Partition, offset, id int64) bool {
	a := t.ActiveProducer(p, id)
	return a != nil && a.CurrentTxnStartOffset >= 0 && max(a.CurrentTxnStartOffset, t.ListOffset(p, model.ReadUncommitted, EarliestTimestamp)) == offset
}

// markedFrom reports whether the transaction that begins at an offset has its
// marker in the log.
func (t *T) markedFrom(p model.Partition, offset int64) bool {
	for _, r := range t.ReadLog(p).Runs {
		if r.First == offset && r.Marker >= 0 {
			return true
		}
	}
	return false
}
