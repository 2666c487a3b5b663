package fencing

import (
	"fmt"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

var familyFSequences = []*harness.Case{
	{
		ID: "F-06", Name: "plain-batch-in-open-txn", Class: harness.Should, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "a batch outside the transaction is refused while its producer has one open in the partition",
		Consequence:  "records of a producer are visible or not by chance: clients drop them with the transaction, or do not",
		Precondition: "the producer's transaction was open",
		Log:          "0 open | the plain batch | commit",
		Run:          plainInTransaction,
	},
	{
		ID: "F-07", Name: "duplicate-batch", Class: harness.Must, Profile: harness.Smoke, Typical: time.Second,
		Requirement:  "a batch that is sent again is in the log once, and its answer names that place",
		Consequence:  "readers get records twice after any lost answer",
		Precondition: "six batches with ascending sequences are in the log",
		Log:          "0..5 one batch each | sent again: 5, 4, 2, 1, 0",
		KnownBugs:    "Redpanda 3039, an error to the repetition of a batch that was there; the mock cluster of librdkafka appends it again",
		Run: func(t *harness.T) {
			duplicates(t, t.NewProducer())
			w := t.NewUninitializedProducer("", 0)
			if r := w.TryInit(); r.OK() {
				duplicates(t, w)
			} else {
				t.Notef("a producer without transactions gets no producer ID: %s", r)
			}
		},
	},
	{
		ID: "F-08", Name: "sequence-gap", Class: harness.Must, Profile: harness.Standard, Typical: time.Second,
		Requirement:  "a batch whose sequence does not follow the last one is refused and not appended",
		Consequence:  "a batch that was lost on its way is missing in the middle, and nobody notices",
		Precondition: "the batch before the gap is in the log",
		Log:          "0 sequence 0 | refused: sequence 2 | 1 sequence 1 | 2 commit",
		KnownBugs:    "the mock cluster of librdkafka",
		Run:          sequenceGap,
	},
}

// plainTwin is the producer without its transaction, at the same sequences.
func plainTwin(w *harness.Producer) *harness.Producer {
	return &harness.Producer{T: w.T, TxnVersion: w.TxnVersion, ID: w.ID, Epoch: w.Epoch, Sequence: maps.Clone(w.Sequence)}
}

func plainInTransaction(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducer()
	w.Write(p, 1)
	high := t.HighWatermark(p)
	twin := plainTwin(w)
	r := twin.TryWrite(p, 1)
	t.Precondition(t.LSO(p) == 0, "the last stable offset of %s is not at the transaction", p)
	if t.WantRejected(p, "a plain batch of a producer with an open transaction", r, harness.FencedProduceErrors) {
		t.WantLogEnd(p, high, "a plain batch that was refused")
		w.Commit()
		t.TryWaitStable(p)
		t.WantDelivered(p, 0, 0)
	}
}

// repeated is how a cluster may refuse what it has already; none of these made
// it append the batch again.
var (
	repeated    = []*kerr.Error{kerr.DuplicateSequenceNumber}
	repeatedOld = []*kerr.Error{kerr.DuplicateSequenceNumber, kerr.OutOfOrderSequenceNumber, kerr.TransactionAbortable}
	gapRefused  = []*kerr.Error{kerr.OutOfOrderSequenceNumber, kerr.TransactionAbortable}
)

// cached is how many of a producer's last batches a broker knows by their
// sequences.
const cached = 5

func duplicates(t *harness.T, w *harness.Producer) {
	p := t.NewPartition()
	if w.Transactional() && w.TxnVersion < harness.TV2 {
		w.AddPartitions(p)
	}
	batches, bases := make([]model.ProduceBatch, cached+1), make([]int64, cached+1)
	for i := range batches {
		batches[i] = w.NextBatch(p, w.NewValues(1))
		r := w.TrySend(p, batches[i])
		if !r.OK() {
			r.Stop(t, "Produce to "+p.String())
		}
		bases[i] = r.BaseOffset
	}
	high := t.HighWatermark(p)
	t.Precondition(high == cached+1, "the log of %s ends at %d", p, high)
	written := w.Identity()
	for _, i := range []int{5, 4, 2, 1, 0} {
		wantRepeated(t, p, i, w.TrySend(p, batches[i]), bases[i])
	}
	t.WantLogEnd(p, high, "batches that were there already")
	if w.Transactional() {
		w.EndTxn(true)
		t.WaitMarker(p, written.ID, 1)
	}
	t.TryWaitStable(p)
	l := t.ReadLog(p)
	t.Expect(len(harness.DataBatches(l, written)) == len(batches), p, -1, fmt.Sprintf("%d batches of %s", len(batches), written), l.String())
	t.WantDelivered(p, 0, bases...)
}

// wantRepeated asserts the answer to batch i of a producer when it came again.
func wantRepeated(t *harness.T, p model.Partition, i int, r harness.Response, base int64) {
	what := fmt.Sprintf("Produce of a batch that is at %d", base)
	switch refusals := repeated; {
	case r.OK() && r.BaseOffset < 0: // clients take it for an unknown offset
		t.ExpectAs(harness.Should, false, p, base, fmt.Sprintf("%s: base offset %d", what, base), "no base offset")
	case r.OK():
		t.Expect(r.BaseOffset == base, p, r.BaseOffset, fmt.Sprintf("%s: base offset %d", what, base), fmt.Sprintf("base offset %d", r.BaseOffset))
	default:
		if i == 0 { // five others came after it
			refusals = repeatedOld
		}
		t.WantRejected(p, what, r, refusals)
	}
}

func sequenceGap(t *harness.T) {
	p, w := t.NewPartition(), t.NewProducer()
	first := w.Write(p, 1)
	high := t.HighWatermark(p)
	t.Precondition(high == 1, "the log of %s ends at %d", p, high)
	early := w.NextBatch(p, w.NewValues(1))
	early.BaseSequence++
	if !t.WantRejected(p, "Produce of a batch that leaves a sequence out", w.TrySend(p, early), gapRefused) {
		return
	}
	if !t.WantLogEnd(p, high, "a batch that was refused") {
		return
	}
	next := w.Write(p, 1)
	w.Commit()
	t.TryWaitStable(p)
	t.WantDelivered(p, 0, first, next)
}
