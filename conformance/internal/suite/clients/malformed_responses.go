package clients

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// leniency runs C-07. It replays correct and incorrect Fetch responses to every
// consumer that supports replay, and notes each result.
func leniency(t *harness.T) {
	p := t.NewPartition()
	w, other := t.NewProducer(), t.NewProducer()
	for _, commits := range []bool{true, false, true} {
		w.Write(p, 2)
		other.Write(p, 1)
		w.Finish(commits)
	}
	other.Commit()
	expected := t.ExpectedRecords(p, model.ReadCommitted)
	a := t.FetchCommitted(p, 0)
	t.Precondition(a.End() == expected.End, "the response ends at offset %d, but this scenario needs all %d offsets in one", a.End(), expected.End)
	t.Precondition(countAborted(expected.Log) == 1, "the log of %s is %s", p, expected.Log)
	for _, fault := range faults {
		resp := rebuildResponse(a.FetchObservation)
		fault.inject(resp, expected.Log)
		for _, c := range t.Options().Consumers {
			if r, ok := c.(harness.Replayer); ok {
				t.Notef("%s: %s", fault.name, describeReplay(r, expected, resp))
			}
		}
	}
}

// describeReplay replays a response to r and describes the result.
func describeReplay(r harness.Replayer, w harness.ExpectedRecords, resp *kmsg.FetchResponseTopicPartition) string {
	var got []harness.Delivered
	err := harness.CallConsumer(func() (err error) {
		got, err = r.Replay(w.Assignment(), resp)
		return err
	})
	switch d := w.Diff(got); {
	case err != nil:
		return fmt.Sprintf("client %s returned %s and then failed: %v", r.Name(), harness.FormatOffsets(got), err)
	case d != nil:
		return fmt.Sprintf("client %s returned %s: %s", r.Name(), harness.FormatOffsets(got), d.Description)
	}
	return fmt.Sprintf("client %s returned the expected records", r.Name())
}

// rebuildResponse rebuilds a Fetch partition response from an observation.
func rebuildResponse(v *model.FetchObservation) *kmsg.FetchResponseTopicPartition {
	out := kmsg.NewFetchResponseTopicPartition()
	out.Partition = v.Partition.Index
	out.HighWatermark = v.HighWatermark
	out.LastStableOffset = v.LastStableOffset
	out.LogStartOffset = v.LogStartOffset
	for _, e := range v.AbortedTxns {
		out.AbortedTransactions = append(out.AbortedTransactions, abortedTxn(e.ProducerID, e.FirstOffset))
	}
	for _, b := range v.Batches {
		out.RecordBatches = append(out.RecordBatches, b.Raw...)
	}
	return &out
}

func abortedTxn(producerID, first int64) kmsg.FetchResponseTopicPartitionAbortedTransaction {
	e := kmsg.NewFetchResponseTopicPartitionAbortedTransaction()
	e.ProducerID = producerID
	e.FirstOffset = first
	return e
}

// fault is a named modification of a Fetch response.
type fault struct {
	name   string
	inject func(a *kmsg.FetchResponseTopicPartition, l *model.Log)
}

var faults = []fault{
	{"correct response", func(*kmsg.FetchResponseTopicPartition, *model.Log) {}},
	{"aborted transactions omitted", func(a *kmsg.FetchResponseTopicPartition, _ *model.Log) { a.AbortedTransactions = nil }},
	{"aborted transactions listed twice", func(a *kmsg.FetchResponseTopicPartition, _ *model.Log) {
		a.AbortedTransactions = slices.Concat(a.AbortedTransactions, a.AbortedTransactions)
	}},
	{"aborted transactions start one offset late", func(a *kmsg.FetchResponseTopicPartition, _ *model.Log) {
		for i := range a.AbortedTransactions {
			a.AbortedTransactions[i].FirstOffset++
		}
	}},
	{"committed transactions listed as aborted", func(a *kmsg.FetchResponseTopicPartition, l *model.Log) {
		for _, r := range l.Transactions {
			if r.Outcome == model.Committed {
				a.AbortedTransactions = append(a.AbortedTransactions, abortedTxn(r.ProducerID, r.First))
			}
		}
	}},
	{"truncated last batch", func(a *kmsg.FetchResponseTopicPartition, l *model.Log) {
		a.RecordBatches = append(a.RecordBatches, l.Batches[0].Raw[:len(l.Batches[0].Raw)-1]...)
	}},
}

// auditedTxns is the number of transactions that the alternating producer runs
// in C-08.
const auditedTxns = 20

// selfAudit runs C-08, which exercises consumers that verify delivered records
// against markers. One producer alternates commits and aborts, in part while the
// consumers are tailing the log, and some records precede their marker by a long
// distance.
func selfAudit(t *harness.T) {
	ps := t.NewPartitions(2)
	w, other := t.NewProducer(), t.NewProducer()
	for i := range auditedTxns {
		other.Write(ps[0], 1)
		w.Write(ps[0], 1+i%4)
		w.Finish(i%2 == 0)
	}
	other.Abort()
	distantMarkers(t, ps[1:])
	for _, p := range ps {
		t.WriteNonTransactional(p, 1)
		w := t.ExpectedRecords(p, model.ReadCommitted)
		t.Precondition(countAborted(w.Log) > 0, "the log of %s is %s", p, w.Log)
		t.CompareConsumersWith(w)
		if !t.Markerless() { // such a broker may drop aborted records at either level
			t.CompareConsumers(p, model.ReadUncommitted) // read_uncommitted lists no aborted transactions, so expect no anomalies
		}
	}
	auditWhileTailing(t)
}

// auditWhileTailing has the consumers catch up after each round of transactions, so
// that every fetch starts at a different offset.
func auditWhileTailing(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	other := t.NewProducer()
	t.WriteNonTransactional(p, 1)
	begin := t.ExpectedRecords(p, model.ReadCommitted)
	rs := t.OpenReaders(begin.Assignment())
	defer rs.Close()
	var now harness.ExpectedRecords
	for i := range auditedTxns / 4 {
		other.Write(p, 1)
		w.Write(p, 2)
		w.Finish(i%2 == 1)
		other.Finish(i%2 == 0)
		t.WriteNonTransactional(p, 1)
		now = t.ExpectedRecords(p, model.ReadCommitted)
		rs.Each(t, func(r *harness.Reader) { r.ReadAll(now) })
	}
	t.CheckReaders(now, rs)
}

// countAborted returns the number of aborted transactions in l.
func countAborted(l *model.Log) int {
	n := 0
	for _, r := range l.Transactions {
		if r.Outcome == model.Aborted {
			n++
		}
	}
	return n
}
