package clients

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// leniency gives every reader the same answers by hand, right ones and wrong
// ones, and records what each makes of them.
func leniency(t *harness.T) {
	p := t.NewPartition()
	w, other := t.NewProducer(), t.NewProducer()
	for _, commits := range []bool{true, false, true} {
		w.Write(p, 2)
		other.Write(p, 1)
		w.Finish(commits)
	}
	other.Commit()
	whole := t.ExpectedRecords(p, model.ReadCommitted)
	a := t.FetchCommitted(p, 0)
	t.Precondition(a.End() == whole.End && aborted(whole.Log) == 1, "the log of %s is %s", p, whole.Log)
	for _, fault := range faults {
		answer := rawAnswer(a.FetchObservation)
		fault.damage(answer, whole.Log)
		for _, c := range t.Options().Consumers {
			if r, ok := c.(harness.Replayer); ok {
				t.Notef("%s: %s", fault.name, replayed(r, whole, answer))
			}
		}
	}
}

// replayed is what one reader makes of an answer, in words.
func replayed(r harness.Replayer, w harness.ExpectedRecords, answer *kmsg.FetchResponseTopicPartition) string {
	var got []harness.Record
	err := harness.CallConsumer(func() (err error) {
		got, err = r.Replay(w.Assignment(), answer)
		return err
	})
	switch d := w.Diff(got); {
	case err != nil:
		return fmt.Sprintf("client %s hands out %s and then says: %v", r.Name(), harness.FormatOffsets(got), err)
	case d != nil:
		return fmt.Sprintf("client %s hands out %s: %s", r.Name(), harness.FormatOffsets(got), d.Description)
	}
	return fmt.Sprintf("client %s hands out what the log has", r.Name())
}

// rawAnswer makes an answer anew out of a view of it.
func rawAnswer(v *model.FetchObservation) *kmsg.FetchResponseTopicPartition {
	out := kmsg.NewFetchResponseTopicPartition()
	out.Partition = v.Partition.Index
	out.HighWatermark, out.LastStableOffset, out.LogStartOffset = v.HighWatermark, v.LastStableOffset, v.LogStartOffset
	for _, e := range v.AbortedTxns {
		out.AbortedTransactions = append(out.AbortedTransactions, listEntry(e.ProducerID, e.FirstOffset))
	}
	for _, b := range v.Batches {
		out.RecordBatches = append(out.RecordBatches, b.Raw...)
	}
	return &out
}

func listEntry(producerID, first int64) kmsg.FetchResponseTopicPartitionAbortedTransaction {
	e := kmsg.NewFetchResponseTopicPartitionAbortedTransaction()
	e.ProducerID, e.FirstOffset = producerID, first
	return e
}

// fault is one way in which an answer can be wrong.
type fault struct {
	name   string
	damage func(a *kmsg.FetchResponseTopicPartition, l *model.Log)
}

var faults = []fault{
	{"a right answer", func(*kmsg.FetchResponseTopicPartition, *model.Log) {}},
	{"no list", func(a *kmsg.FetchResponseTopicPartition, _ *model.Log) { a.AbortedTransactions = nil }},
	{"every entry twice", func(a *kmsg.FetchResponseTopicPartition, _ *model.Log) {
		a.AbortedTransactions = slices.Concat(a.AbortedTransactions, a.AbortedTransactions)
	}},
	{"entries that begin one offset late", func(a *kmsg.FetchResponseTopicPartition, _ *model.Log) {
		for i := range a.AbortedTransactions {
			a.AbortedTransactions[i].FirstOffset++
		}
	}},
	{"an entry for a committed transaction", func(a *kmsg.FetchResponseTopicPartition, l *model.Log) {
		for _, r := range l.Transactions {
			if r.Outcome == model.Committed {
				a.AbortedTransactions = append(a.AbortedTransactions, listEntry(r.ProducerID, r.First))
			}
		}
	}},
	{"a batch that is cut off at the end", func(a *kmsg.FetchResponseTopicPartition, l *model.Log) {
		a.RecordBatches = append(a.RecordBatches, l.Batches[0].Raw[:len(l.Batches[0].Raw)-1]...)
	}},
}

// auditedEnds is how often one producer ends a transaction under audit.
const auditedEnds = 20

// selfAudit gives readers that compare deliveries with markers much to compare:
// runs of one producer that end now this way and now that, some of them while
// the reader waits in the middle, and data far in front of its marker.
func selfAudit(t *harness.T) {
	ps := t.NewPartitions(2)
	w, beside := t.NewProducer(), t.NewProducer()
	for i := range auditedEnds {
		beside.Write(ps[0], 1)
		w.Write(ps[0], 1+i%4)
		w.Finish(i%2 == 0)
	}
	beside.Abort()
	markersFarBehind(t, ps[1:])
	for _, p := range ps {
		t.WriteNonTransactional(p, 1)
		w := t.ExpectedRecords(p, model.ReadCommitted)
		t.Precondition(aborted(w.Log) > 0, "the log of %s is %s", p, w.Log)
		t.CompareConsumersWith(w)
		t.CompareConsumers(p, model.ReadUncommitted) // without a list there is nothing to contradict
	}
	followAudited(t)
}

// followAudited lets readers be at the end each time that a transaction ends,
// so that every answer of theirs begins somewhere else.
func followAudited(t *harness.T) {
	p, w, beside := t.NewPartition(), t.NewProducer(), t.NewProducer()
	t.WriteNonTransactional(p, 1)
	begin := t.ExpectedRecords(p, model.ReadCommitted)
	rs := t.OpenReaders(begin.Assignment())
	defer rs.Close()
	var now harness.ExpectedRecords
	for i := range auditedEnds / 4 {
		beside.Write(p, 1)
		w.Write(p, 2)
		w.Finish(i%2 == 1)
		beside.Finish(i%2 == 0)
		t.WriteNonTransactional(p, 1)
		now = t.ExpectedRecords(p, model.ReadCommitted)
		rs.Each(t, func(r *harness.Reader) { r.ReadAll(now) })
	}
	t.CheckReaders(now, rs)
}

// aborted counts the aborted runs of a log.
func aborted(l *model.Log) int {
	n := 0
	for _, r := range l.Transactions {
		if r.Outcome == model.Aborted {
			n++
		}
	}
	return n
}
