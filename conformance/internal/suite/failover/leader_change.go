package failover

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// leaderMoveWhileOpen runs R-01 with a commit or an abort. It moves the leader of one
// of a transaction's two partitions between two writes, and again before EndTxn.
func leaderMoveWhileOpen(t *harness.T, commit bool) {
	ps := t.NewPartitions(2)
	w := t.NewProducer()
	replicas := t.Replicas(ps[0])
	t.WriteNonTransactional(ps[0], 1)
	txn := newTrackedTxn(w)
	first := txn.write(ps[0])
	txn.write(ps[1])
	moveLeaderAndCheckLSO(t, ps[0], replicas[1], first)
	if r := txn.tryWrite(ps[0]); !r.OK() {
		txn.abandon("Produce to "+ps[0].String()+" after its leader moved", r)
	} else {
		moveLeaderAndCheckLSO(t, ps[0], replicas[len(replicas)-1], first)
		moveLeaderAndCheckLSO(t, ps[0], replicas[0], first)
		txn.end(commit)
	}
	for _, p := range ps {
		t.WaitMarker(p, txn.identity.ID, 1)
	}
	wantTxnComplete(t, txn)
}

// moveLeaderAndCheckLSO moves the leader of p and asserts that the LSO stays at first, the
// first offset of an open transaction.
func moveLeaderAndCheckLSO(t *harness.T, p model.Partition, to int32, first int64) {
	end := t.HighWatermark(p)
	t.MoveLeader(p, to)
	t.WaitHighWatermark(p, end)
	t.WantEventualLSO(p, first)
	a := t.FetchCommitted(p, 0)
	t.WantOpenTxnsHidden(a)
	t.ExpectAs(harness.Must, a.End() <= first, p, first, fmt.Sprintf("%s on broker %d: no batches at or after offset %d, where an open transaction starts", a.DescribeRequest(), to, first),
		fmt.Sprintf("batches up to %d", a.End()))
	t.Precondition(a.Broker == to, "%s was served by broker %d instead of broker %d", a.DescribeRequest(), a.Broker, to)
}

// Parameters of R-02.
const (
	abortingProducers = 4
	abortsPerProducer = 50
)

// leaderMoveAfterAborts runs R-02. It makes each replica the leader in turn and reads
// the log from it.
func leaderMoveAfterAborts(t *harness.T) {
	b := t.NewExpectedLog()
	replicas := t.Replicas(b.Partition)
	p1, p2 := b.NewProducer(), b.NewProducer()
	p1.Write(2)
	p2.Write(1)
	b.WriteNonTransactional(1)
	p2.Abort()
	p1.Commit()
	var all []func()
	for _, w := range b.NewProducers(abortingProducers) {
		all = append(all, func() {
			for range abortsPerProducer {
				w.Write(1)
				w.FinishNoWait(false)
			}
			w.WaitMarkers()
		})
	}
	t.Concurrently(all...)
	p1.WriteTxn(true, 1)
	t.WaitStable(b.Partition)
	l := b.VerifyLog()
	for _, to := range append(replicas[1:], replicas[0]) {
		t.MoveLeader(b.Partition, to)
		t.WaitHighWatermark(b.Partition, l.End)
		wantSameLog(b, l, to)
	}
}

// wantSameLog asserts that the new leader serves l, the log as read before the
// leader change.
func wantSameLog(b *harness.ExpectedLog, l *model.Log, leader int32) {
	t := b.T
	if !t.WantEventualLSO(b.Partition, l.End) {
		return
	}
	uncommitted := harness.FetchSpec{Isolation: model.ReadUncommitted}
	raw := t.FetchRange(b.Partition, 0, l.End, uncommitted)
	t.WantBatches(l, l.End, model.ReadUncommitted, fmt.Sprintf("broker %d", leader), harness.BatchesOf(raw))
	wantSameRecords(t, l, raw)
	listed := b.WantAllFetches(l, 0, harness.FetchSpec{})
	b.WantAllFetches(l, l.End/2, harness.FetchSpec{PartitionMaxBytes: smallFetchBytes})
	b.WantDelivered(0, harness.FetchSpec{})
	for _, a := range append(raw, listed...) {
		t.Precondition(a.Broker == leader, "%s was served by broker %d instead of broker %d", a.DescribeRequest(), a.Broker, leader)
	}
	t.Notef("broker %d lists %d aborted transactions", leader, len(harness.AbortedTxnsOf(listed)))
}

// smallFetchBytes is a partition fetch limit, in bytes, small enough that reading
// the log of R-02 takes many fetches.
const smallFetchBytes = 2 << 10

// wantSameRecords asserts that the records in the responses match l.
func wantSameRecords(t *harness.T, l *model.Log, responses []harness.FetchResult) {
	for _, a := range responses {
		for _, b := range model.CheckImmutableRecords(a.FetchObservation, l) {
			if b.Severity == model.Failure {
				t.Expect(false, l.Partition, b.Offset, fmt.Sprintf("%s on broker %d: %s", a.DescribeRequest(), a.Broker, b.Expected), b.Observed)
				return
			}
		}
	}
}

// trackedTxn is the producer's view of a multi-partition transaction.
type trackedTxn struct {
	*harness.Producer
	identity   harness.ProducerIdentity
	partitions []model.Partition
	bases      map[model.Partition][]int64 // base offsets of acknowledged batches
	outcome    model.TxnOutcome            // acknowledged outcome, or Open if unknown
}

// newTrackedTxn starts tracking the next transaction of w.
func newTrackedTxn(w *harness.Producer) *trackedTxn {
	return &trackedTxn{Producer: w, identity: w.Identity(), bases: map[model.Partition][]int64{}, outcome: model.Open}
}

// write produces one record to p, and tracks and returns its offset.
func (txn *trackedTxn) write(p model.Partition) int64 {
	base := txn.Write(p, 1)
	txn.trackBatch(p, base)
	return base
}

// tryWrite is like write but returns the response instead of stopping the
// scenario on an error.
func (txn *trackedTxn) tryWrite(p model.Partition) harness.Response {
	r := txn.TryWrite(p, 1)
	if r.OK() {
		txn.trackBatch(p, r.BaseOffset)
	}
	return r
}

func (txn *trackedTxn) trackBatch(p model.Partition, base int64) {
	if txn.bases[p] == nil {
		txn.partitions = append(txn.partitions, p)
	}
	txn.bases[p] = append(txn.bases[p], base)
}

// end commits or aborts the transaction. If EndTxn is rejected, the outcome
// stays unknown and end fences the producer to complete the transaction.
func (txn *trackedTxn) end(commit bool) {
	r := txn.TryEndTxn(commit)
	switch {
	case !r.OK():
		txn.abandon("EndTxn", r)
	case commit:
		txn.outcome = model.Committed
	default:
		txn.outcome = model.Aborted
	}
}

// abandon completes the transaction after a rejected request by fencing its
// producer. A transaction may fail cleanly during a leader change, with a
// fencing error or UNKNOWN_PRODUCER_ID. Any other error stops the scenario.
func (txn *trackedTxn) abandon(op string, r harness.Response) {
	if !r.HasError(harness.FencedProduceErrors) && !r.HasError(harness.FencedEndTxnErrors) && r.Code != kerr.UnknownProducerID.Code {
		r.Stop(txn.T, op)
	}
	txn.T.Notef("%s: %s", op, r)
	txn.Fence()
}

// wantTxnComplete asserts that the transaction is atomic and that read_committed
// fetches from its first offsets match the logs.
func wantTxnComplete(t *harness.T, txn *trackedTxn) {
	logs := map[model.Partition]*model.Log{}
	for _, p := range txn.partitions {
		logs[p] = t.WantCommitted(p, txn.bases[p][0])
	}
	wantAtomic(t, txn, logs)
}

// wantAtomic asserts that logs contain every acknowledged batch of the
// transaction, all with the same outcome. If EndTxn was acknowledged, the
// outcome must match it.
func wantAtomic(t *harness.T, txn *trackedTxn, logs map[model.Partition]*model.Log) {
	want := txn.outcome
	for _, p := range txn.partitions {
		l := logs[p]
		for _, base := range txn.bases[p] {
			at, ok := l.Find(base)
			if !t.ExpectSafe(harness.Must, ok && l.Batches[at].ProducerID == txn.identity.ID && !l.Batches[at].Control(), p, base,
				fmt.Sprintf("the acknowledged batch of %s", txn.identity), l.String()) {
				return
			}
			outcome := l.Outcome(at)
			if want == model.Open {
				want = outcome // either outcome is valid if all batches share it
			}
			open := outcome == model.Open || want == model.Open
			if !t.ExpectTxnEnd(harness.Must, open, outcome == want && outcome != model.Open, p, base, fmt.Sprintf("the whole transaction of %s is %s", txn.identity, want),
				fmt.Sprintf("%s at offset %d of %s", outcome, base, p)) {
				return
			}
		}
	}
}
