// Package fencing contains scenario family F, which checks
// producer fencing and idempotence.
package fencing

import (
	"fmt"
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// Cases lists the scenarios of family F.
var Cases = slices.Concat(fencingCases, initProducerIDCases, sequenceCases)

var fencingCases = []*harness.Case{
	{
		ID: "F-01", Name: "reinit-aborts-open", Class: harness.Must, Profile: harness.Smoke, Typical: time.Second,
		Requirement:  "initializing a new producer with the same transactional ID aborts the previous producer's open transaction",
		Consequence:  "a crashed producer's records are committed by its successor, or block consumers until the transaction times out",
		Precondition: "the log contains a record from each producer generation",
		Log:          "0 old generation | 1 abort | 2 new generation | 3 commit",
		KnownBugs:    "librdkafka's mock cluster keeps the old transaction open; kfake until 2026 committed the old records with the new ones",
		Run: func(t *harness.T) {
			p := t.NewPartition()
			old := t.NewProducer()
			first := old.Write(p, 1)
			successor := old.Fence()
			written := successor.Write(p, 1)
			successorID := successor.Identity()
			successor.EndTxn(true)
			l := readLogAfterFencing(t, p, old.Identity(), successorID)
			t.Precondition(len(harness.DataBatches(l, old.Identity())) == 1 && len(harness.DataBatches(l, successorID)) == 1, "the log of %s is %s", p, l)
			if !wantAbortedBefore(t, l, old.Identity(), successorID) {
				return
			}
			t.TryWaitStable(p)
			t.WantAbortedTxns(t.FetchVisible(p, 0, written), model.AbortedTxn{ProducerID: old.ID, FirstOffset: first})
			t.WantDelivered(p, 0, written)
		},
	},
	{
		ID: "F-02", Name: "zombie-rejected", Class: harness.Must, Profile: harness.Smoke, Typical: time.Second, MarkersOptional: true,
		Requirement:  "a fenced producer cannot write, add partitions or end a transaction",
		Consequence:  "two instances of an application write concurrently, and each can end the other's unfinished transaction",
		Precondition: "the new producer's transaction was open while the fenced producer sent its requests",
		Log:          "0 old generation | 1 abort | 2 new generation | 3 abort | 4 new generation | 5 commit",
		KnownBugs:    "librdkafka's mock cluster; Tansu 0.6.0 closes the connection on EndTxn from a fenced producer",
		Run:          zombieRejected,
	},
	{
		ID: "F-03", Name: "abort-marker-before-new-data", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "in every partition, the fenced producer's abort marker precedes the new producer's first record",
		Consequence:  "a late marker aborts the new producer's records, or the new producer's commit includes the old records",
		Precondition: "each partition contains a record from each producer generation",
		Log:          "six partitions: 0 old generation | 1 abort | 2 new generation | 3 commit",
		KnownBugs:    "kfake until 2026",
		Run: func(t *harness.T) {
			ps := t.NewPartitions(6)
			old := t.NewProducer()
			for _, p := range ps {
				old.Write(p, 1)
			}
			successor := old.Fence()
			written := make([]int64, len(ps))
			for i, p := range ps {
				written[i] = successor.Write(p, 1)
			}
			successorID := successor.Identity()
			successor.EndTxn(true)
			for i, p := range ps {
				l := readLogAfterFencing(t, p, old.Identity(), successorID)
				t.Precondition(len(harness.DataBatches(l, old.Identity())) == 1 && len(harness.DataBatches(l, successorID)) == 1, "the log of %s is %s", p, l)
				if wantAbortedBefore(t, l, old.Identity(), successorID) {
					t.TryWaitStable(p)
					t.WantDelivered(p, 0, written[i])
				}
			}
		},
	},
	{
		ID: "F-09", Name: "independent-ids", Class: harness.Must, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "fencing one transactional ID does not affect the transaction of another",
		Consequence:  "restarting one application aborts another application's transaction",
		Precondition: "the log contains two overlapping transactions, and one producer was fenced between the other's writes",
		Log:          "0 a | 1 b | 2 abort of a, by fencing | 3 b | 4 commit of b",
		Run:          independentIDs,
	},
}

func zombieRejected(t *harness.T) {
	p := t.NewPartition()
	zombie := t.NewProducer()
	zombie.Write(p, 1)
	successor := zombie.Fence()
	t.WaitMarker(p, zombie.ID, 1)
	first := successor.Write(p, 1)
	high := t.HighWatermark(p)
	l := t.ReadLog(p)
	t.Precondition(slices.ContainsFunc(harness.DataBatches(l, successor.Identity()), func(i int) bool { return l.Outcome(i) == model.Open }),
		"the log of %s is %s", p, l)
	added := t.WantRejected(p, "AddPartitionsToTxn from a fenced producer", zombie.TryAddPartitions(p), harness.FencedEndTxnErrors)
	written := t.WantRejected(p, "Produce from a fenced producer", zombie.TryWrite(p, 1), harness.FencedProduceErrors)
	ended := t.WantRejected(p, "EndTxn from a fenced producer", zombie.TryEndTxn(true), harness.FencedEndTxnErrors)
	unchanged := t.WantLogEnd(p, high, "a fenced producer's requests")
	if held := t.WantLSO(t.FetchCommitted(p, 0), first); !added || !written || !ended || !unchanged || !held {
		return // the remaining checks assume that the zombie had no effect
	}
	successor.Abort()
	last := successor.Write(p, 1)
	successor.Commit()
	t.TryWaitStable(p)
	t.WantDelivered(p, 0, last)
}

func independentIDs(t *harness.T) {
	p := t.NewPartition()
	a := t.NewProducer()
	b := t.NewProducer()
	a.Write(p, 1)
	first := b.Write(p, 1)
	a.Fence()
	t.WaitMarker(p, a.ID, 1)
	r := b.TryWrite(p, 1)
	if !t.WantAccepted(p, "Produce for another transactional ID", r, harness.FencedProduceErrors) {
		t.PreconditionMet()
		return
	}
	written := b.Identity()
	end := b.TryEndTxn(true)
	if !t.WantAccepted(p, "EndTxn for another transactional ID", end, harness.FencedEndTxnErrors) {
		t.PreconditionMet()
		return
	}
	t.WaitMarker(p, written.ID, 1)
	t.TryWaitStable(p)
	l := t.ReadLog(p)
	t.Precondition(len(harness.DataBatches(l, a.Identity())) == 1 && len(harness.DataBatches(l, written)) == 2 && l.Transaction(harness.DataBatches(l, a.Identity())[0]).Marker < r.BaseOffset,
		"the log of %s is %s", p, l)
	t.WantTxnOutcome(l, written, model.Committed)
	t.WantDelivered(p, 0, first, r.BaseOffset)
}

// readLogAfterFencing waits for the markers expected once the successor has ended
// its transaction, then reads the log.
func readLogAfterFencing(t *harness.T, p model.Partition, old, successor harness.ProducerIdentity) *model.Log {
	if old.ID == successor.ID {
		t.WaitMarker(p, successor.ID, 2)
	} else {
		t.WaitMarker(p, successor.ID, 1) // the fenced producer's marker may be missing; the caller checks that
	}
	return t.ReadLog(p)
}

// wantAbortedBefore asserts that the fenced producer's open transaction was
// aborted before its successor's first record.
func wantAbortedBefore(t *harness.T, l *model.Log, old, successor harness.ProducerIdentity) bool {
	left, written := harness.DataBatches(l, old), harness.DataBatches(l, successor)
	if len(left) == 0 || len(written) == 0 {
		t.Inconclusivef("the log of %s is missing records written by %s or %s: %s", l.Partition, old, successor, l)
	}
	txn := l.Transaction(left[0])
	first := l.Batches[written[0]].Base
	ok := txn != nil && txn.Outcome == model.Aborted && txn.Marker < first
	return t.Expect(ok, l.Partition, l.Batches[left[0]].Base,
		fmt.Sprintf("an abort marker for %s before %d, the first record of %s", old, first, successor), l.String())
}
