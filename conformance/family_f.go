package conformance

import (
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// Family F: fencing and idempotence.
var familyF = slices.Concat(familyFFencing, familyFInit, familyFSequences)

var familyFFencing = []*Scenario{
	{
		ID: "F-01", Name: "reinit-aborts-open", Class: Must, Profile: Smoke, Typical: time.Second,
		Requirement: "who takes over a transactional ID finds the transaction of its predecessor aborted",
		Consequence: "records of a producer that crashed are committed by its successor, or hold readers back until a timeout",
		Witness:     "the log holds a record of each generation",
		Log:         "0 old generation | 1 abort | 2 new generation | 3 commit",
		Known:       "the mock cluster of librdkafka, whose old transaction goes on; kfake until 2026, whose old records were committed with the new ones",
		run: func(t *T) {
			p, old := t.NewPartition(), t.NewProducer()
			first := old.Write(p, 1)
			heir := old.Fence()
			written := heir.Write(p, 1)
			heirs := heir.Identity()
			heir.EndTxn(true)
			l := t.awaitSuccession(p, old.Identity(), heirs)
			t.Precondition(len(DataBatches(l, old.Identity())) == 1 && len(DataBatches(l, heirs)) == 1, "the log of %s is %s", p, l)
			if !t.wantAbortedBefore(l, old.Identity(), heirs) {
				return
			}
			t.TryWaitStable(p)
			t.WantAbortedTxns(t.FetchVisible(p, 0, written), model.Entry{ProducerID: old.ID, FirstOffset: first})
			t.WantDelivered(p, 0, written)
		},
	},
	{
		ID: "F-02", Name: "zombie-rejected", Class: Must, Profile: Smoke, Typical: time.Second,
		Requirement: "a producer whose transactional ID was taken over can neither write nor add partitions nor end a transaction",
		Consequence: "two instances of one application write side by side, and either ends what the other has not finished",
		Witness:     "the new generation's transaction was open while the old one tried",
		Log:         "0 old generation | 1 abort | 2 new generation | 3 abort | 4 new generation | 5 commit",
		Known:       "the mock cluster of librdkafka; Tansu 0.6.0 cuts the connection of a fenced EndTxn",
		run:         zombieRejected,
	},
	{
		ID: "F-03", Name: "abort-marker-before-new-data", Class: Must, Profile: Standard, Typical: time.Second,
		Requirement: "in every partition the abort marker of the old generation precedes the first record of the new one",
		Consequence: "the late marker aborts records of the new generation, or its commit takes in the old ones",
		Witness:     "each partition's log holds a record of each generation",
		Log:         "six partitions: 0 old generation | 1 abort | 2 new generation | 3 commit",
		Known:       "kfake until 2026",
		run: func(t *T) {
			ps, old := t.NewPartitions(6), t.NewProducer()
			for _, p := range ps {
				old.Write(p, 1)
			}
			heir := old.Fence()
			written := make([]int64, len(ps))
			for i, p := range ps {
				written[i] = heir.Write(p, 1)
			}
			heirs := heir.Identity()
			heir.EndTxn(true)
			for i, p := range ps {
				l := t.awaitSuccession(p, old.Identity(), heirs)
				t.Precondition(len(DataBatches(l, old.Identity())) == 1 && len(DataBatches(l, heirs)) == 1, "the log of %s is %s", p, l)
				if t.wantAbortedBefore(l, old.Identity(), heirs) {
					t.TryWaitStable(p)
					t.WantDelivered(p, 0, written[i])
				}
			}
		},
	},
	{
		ID: "F-09", Name: "independent-ids", Class: Must, Profile: Standard, Typical: time.Second,
		Requirement: "taking over one transactional ID does nothing to the transaction of another",
		Consequence: "the restart of one application aborts what another is doing",
		Witness:     "the log holds both transactions, which overlap, and the takeover came between them",
		Log:         "0 a | 1 b | 2 abort of a, by a takeover | 3 b | 4 commit of b",
		run:         independentIDs,
	},
}

func zombieRejected(t *T) {
	p, zombie := t.NewPartition(), t.NewProducer()
	zombie.Write(p, 1)
	heir := zombie.Fence()
	t.WaitMarker(p, zombie.ID, 1)
	first := heir.Write(p, 1)
	high := t.HighWatermark(p)
	l := t.ReadLog(p)
	t.Precondition(slices.ContainsFunc(DataBatches(l, heir.Identity()), func(i int) bool { return l.Fate(i) == model.Open }),
		"the log of %s is %s", p, l)
	added := t.WantRejected(p, "AddPartitionsToTxn of a fenced producer", zombie.TryAddPartitions(p), FencedEndTxnErrors)
	written := t.WantRejected(p, "Produce of a fenced producer", zombie.TryWrite(p, 1), FencedProduceErrors)
	ended := t.WantRejected(p, "EndTxn of a fenced producer", zombie.TryEndTxn(true), FencedEndTxnErrors)
	still := t.WantLogEnd(p, high, "what a fenced producer tried")
	if held := t.WantLSO(t.FetchCommitted(p, 0), first); !added || !written || !ended || !still || !held {
		return // what comes now depends on what the zombie did
	}
	heir.Abort()
	last := heir.Write(p, 1)
	heir.Commit()
	t.TryWaitStable(p)
	t.WantDelivered(p, 0, last)
}

func independentIDs(t *T) {
	p, a, b := t.NewPartition(), t.NewProducer(), t.NewProducer()
	a.Write(p, 1)
	first := b.Write(p, 1)
	a.Fence()
	t.WaitMarker(p, a.ID, 1)
	r := b.TryWrite(p, 1)
	if !t.WantAccepted(p, "Produce of another transactional ID", r, FencedProduceErrors) {
		t.Precondition(true, "")
		return
	}
	written := b.Identity()
	end := b.TryEndTxn(true)
	if !t.WantAccepted(p, "EndTxn of another transactional ID", end, FencedEndTxnErrors) {
		t.Precondition(true, "")
		return
	}
	t.WaitMarker(p, written.ID, 1)
	t.TryWaitStable(p)
	l := t.ReadLog(p)
	t.Precondition(len(DataBatches(l, a.Identity())) == 1 && len(DataBatches(l, written)) == 2 && l.Run(DataBatches(l, a.Identity())[0]).Marker < r.BaseOffset,
		"the log of %s is %s", p, l)
	t.WantTxnOutcome(l, written, model.Committed)
	t.WantDelivered(p, 0, first, r.BaseOffset)
}
