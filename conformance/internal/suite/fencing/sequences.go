package fencing

import (
	"fmt"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

var sequenceCases = []*harness.Case{
	{
		ID: "F-06", Name: "plain-batch-in-open-txn", Class: harness.Should, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "a non-transactional batch is rejected while its producer has an open transaction in the partition",
		Consequence:  "visibility of the records is unpredictable, because clients may or may not discard them with the transaction",
		Precondition: "the producer's transaction was open",
		Log:          "0 open | the plain batch | commit",
		Run:          nonTransactionalWriteInTxn,
	},
	{
		ID: "F-07", Name: "duplicate-batch", Class: harness.Must, Profile: harness.Smoke, Typical: time.Second, MarkersOptional: true,
		Requirement:  "a retried batch is appended only once, and the response returns its original offset",
		Consequence:  "consumers receive duplicates whenever a Produce response is lost",
		Precondition: "the log contains six batches with ascending sequence numbers",
		Log:          "0..5 one batch each | retried: 5, 4, 2, 1, 0",
		KnownBugs:    "Redpanda 3039, where retrying an appended batch returned an error; librdkafka's mock cluster appends the batch again",
		Run: func(t *harness.T) {
			duplicates(t, t.NewProducer())
			w := t.NewUninitializedProducer("", 0)
			if r := w.TryInit(); r.OK() {
				duplicates(t, w)
			} else {
				t.Notef("InitProducerId failed for a non-transactional producer: %s", r)
			}
		},
	},
	{
		ID: "F-08", Name: "sequence-gap", Class: harness.Must, Profile: harness.Standard, Typical: time.Second, MarkersOptional: true,
		Requirement:  "a batch with an out-of-order sequence number is rejected and not appended",
		Consequence:  "a batch lost in flight leaves an undetected gap in the data",
		Precondition: "the batch before the gap is in the log",
		Log:          "0 sequence 0 | rejected: sequence 2 | 1 sequence 1 | 2 commit",
		KnownBugs:    "librdkafka's mock cluster",
		Run:          sequenceGap,
	},
}

// nonTransactionalClone returns a non-transactional producer with w's producer ID, epoch and
// sequence numbers.
func nonTransactionalClone(w *harness.Producer) *harness.Producer {
	return &harness.Producer{T: w.T, TxnVersion: w.TxnVersion, ID: w.ID, Epoch: w.Epoch, Sequence: maps.Clone(w.Sequence)}
}

func nonTransactionalWriteInTxn(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	first := w.Write(p, 1)
	high := t.HighWatermark(p)
	twin := nonTransactionalClone(w)
	r := twin.TryWrite(p, 1)
	t.Precondition(t.SameOffset(p, t.LSO(p), first), "the LSO of %s is not at the start of the open transaction", p)
	if t.WantRejected(p, "a non-transactional batch from a producer with an open transaction", r, harness.FencedProduceErrors) {
		t.WantLogEnd(p, high, "a rejected non-transactional batch")
		w.Commit()
		t.TryWaitStable(p)
		t.WantDelivered(p, 0, first)
	}
}

// Errors that a broker may return for a duplicate or out-of-order batch. Each
// means that the batch was not appended.
var (
	duplicateErrors        = []*kerr.Error{kerr.DuplicateSequenceNumber}
	evictedDuplicateErrors = []*kerr.Error{kerr.DuplicateSequenceNumber, kerr.OutOfOrderSequenceNumber, kerr.TransactionAbortable}
	sequenceGapErrors      = []*kerr.Error{kerr.OutOfOrderSequenceNumber, kerr.TransactionAbortable}
)

// cachedBatches is the number of recent batches per producer that a broker tracks for
// deduplication.
const cachedBatches = 5

func duplicates(t *harness.T, w *harness.Producer) {
	p := t.NewPartition()
	if w.Transactional() && w.TxnVersion < harness.TV2 {
		w.AddPartitions(p)
	}
	batches := make([]model.ProduceBatch, cachedBatches+1)
	bases := make([]int64, cachedBatches+1)
	for i := range batches {
		batches[i] = w.NextBatch(p, w.NewValues(1))
		r := w.TrySend(p, batches[i])
		if !r.OK() {
			r.Stop(t, "Produce to "+p.String())
		}
		bases[i] = r.BaseOffset
	}
	high := t.HighWatermark(p)
	t.Precondition(high == bases[cachedBatches]+1, "the log of %s ends at %d", p, high)
	written := w.Identity()
	for _, i := range []int{5, 4, 2, 1, 0} {
		wantDeduplicated(t, p, i, w.TrySend(p, batches[i]), bases[i])
	}
	t.WantLogEnd(p, high, "duplicate batches")
	if w.Transactional() {
		w.EndTxn(true)
		t.WaitMarker(p, written.ID, 1)
	}
	t.TryWaitStable(p)
	l := t.ReadLog(p)
	t.Expect(len(harness.DataBatches(l, written)) == len(batches), p, -1, fmt.Sprintf("%d batches of %s", len(batches), written), l.String())
	t.WantDelivered(p, 0, bases...)
}

// wantDeduplicated checks the response to a retry of batch i.
func wantDeduplicated(t *harness.T, p model.Partition, i int, r harness.Response, base int64) {
	what := fmt.Sprintf("Produce retry of the batch at %d", base)
	switch allowed := duplicateErrors; {
	case r.OK() && r.BaseOffset < 0: // clients treat this as an unknown offset
		t.ExpectAs(harness.Should, false, p, base, fmt.Sprintf("%s: base offset %d", what, base), "no base offset")
	case r.OK():
		t.Expect(r.BaseOffset == base, p, r.BaseOffset, fmt.Sprintf("%s: base offset %d", what, base), fmt.Sprintf("base offset %d", r.BaseOffset))
	default:
		if i == 0 { // evicted from the broker's cache by five later batches
			allowed = evictedDuplicateErrors
		}
		t.WantRejected(p, what, r, allowed)
	}
}

func sequenceGap(t *harness.T) {
	p := t.NewPartition()
	w := t.NewProducer()
	first := w.Write(p, 1)
	high := t.HighWatermark(p)
	t.Precondition(high == first+1, "the log of %s ends at %d", p, high)
	early := w.NextBatch(p, w.NewValues(1))
	early.BaseSequence++
	if !t.WantRejected(p, "Produce with a sequence gap", w.TrySend(p, early), sequenceGapErrors) {
		return
	}
	if !t.WantLogEnd(p, high, "a rejected batch") {
		return
	}
	next := w.Write(p, 1)
	w.Commit()
	t.TryWaitStable(p)
	t.WantDelivered(p, 0, first, next)
}
