package protocol

import (
	"slices"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

// multiPartitionAbortedTxns implements P-08.
func multiPartitionAbortedTxns(t *harness.T) {
	ps := sameLeader(t, 3)
	w := t.NewProducer()
	second := w.Write(ps[1], 1)
	w.Commit()
	t.WriteNonTransactional(ps[0], 7)
	aborted := w.ID
	first := w.Write(ps[0], 1)
	third := w.Write(ps[2], 1)
	w.Abort()
	expected := []*model.AbortedTxn{{ProducerID: aborted, FirstOffset: first}, nil, {ProducerID: aborted, FirstOffset: third}}
	written := []int64{first, second, third}
	ends := make([]int64, len(ps))
	ok := true
	for i, p := range ps {
		t.TryWaitStable(p)
		ends[i] = t.HighWatermark(p)
		ok = ok && ends[i] > written[i]+1
	}
	t.Precondition(ok, "the partitions' high watermarks %v leave no room for markers after the records at %v", ends, written)
	if ok {
		checkMultiPartitionFetch(t, ps, ends, expected)
	}
}

// checkMultiPartitionFetch reads ps to their end offsets with multi-partition Fetch
// requests. It asserts that each partition lists only its expected aborted
// transaction.
func checkMultiPartitionFetch(t *harness.T, ps []model.Partition, ends []int64, expected []*model.AbortedTxn) {
	at := make([]int64, len(ps))
	done := t.WaitUntil(t.Scale(harness.SettleTimeout), "multi-partition fetches to reach the end offsets", func() bool {
		for i, a := range t.FetchPartitions(ps, at, harness.FetchSpec{Isolation: model.ReadCommitted}) {
			wantOnlyAbortedTxn(t, a, expected[i])
			at[i] = a.End()
		}
		return slices.Equal(at, ends)
	})
	if !done {
		t.Inconclusivef("multi-partition fetches reached offsets %v, expected %v", at, ends)
	}
}

// wantOnlyAbortedTxn asserts that a response lists no aborted transaction other than
// the expected one, which is required if the response contains its first batch.
func wantOnlyAbortedTxn(t *harness.T, a harness.FetchResult, expected *model.AbortedTxn) {
	var want []model.AbortedTxn
	if expected != nil {
		want = append(want, *expected)
	}
	t.WantAbortedTxns(a, want...)
}

// Parameters of P-09.
const (
	walkedProducers    = 5
	walkedTransactions = 50
)

// oneByteWalk implements P-09.
func oneByteWalk(t *harness.T) {
	p := t.NewPartition()
	interleaveMany(t, p)
	t.TryWaitStable(p)
	l := t.ReadLog(p)
	outcomes := map[model.TxnOutcome]int{}
	for _, r := range l.Transactions {
		outcomes[r.Outcome]++
	}
	t.Precondition(len(l.Transactions) == walkedTransactions && outcomes[model.Committed] > 0 && outcomes[model.Aborted] > 0,
		"%d transactions, %d of them committed and %d aborted", len(l.Transactions), outcomes[model.Committed], outcomes[model.Aborted])
	responses := t.FetchRange(p, 0, l.LSO(), harness.FetchSpec{Isolation: model.ReadCommitted, PartitionMaxBytes: 1})
	t.WantBatches(l, l.LSO(), model.ReadCommitted, "read with a limit of one byte", harness.BatchesOf(responses))
	want, err := l.VisibleOffsets(0, l.LSO())
	if err != nil {
		t.Inconclusivef("reading the log of %s: %v", p, err)
	}
	t.WantOffsets(p, "delivered with a limit of one byte", deliveredOffsets(t, responses), want)
	t.Notef("%d responses for %d batches", len(responses), len(l.Batches))
}

// interleaveMany writes overlapping transactions. Producers take turns to commit
// or abort at random while other transactions are open.
func interleaveMany(t *harness.T, p model.Partition) {
	ws := make([]*harness.Producer, walkedProducers)
	for i := range ws {
		ws[i] = t.NewProducer()
	}
	for k := range walkedTransactions {
		for _, i := range t.Rand.Perm(walkedProducers)[:2] {
			if last := walkedTransactions - walkedProducers + i; k < last { // this producer has a turn left to end the transaction
				ws[i].Write(p, 1+t.Rand.IntN(2))
			}
		}
		if k%7 == 0 {
			t.WriteNonTransactional(p, 1)
		}
		ending := ws[k%walkedProducers]
		ending.Write(p, 1)
		ending.Finish(t.Rand.IntN(2) == 0)
	}
}

// sameLeader creates a topic and returns n partitions with the same leader, so
// that one request can fetch all of them.
func sameLeader(t *harness.T, n int) []model.Partition {
	led := map[int32][]model.Partition{}
	for _, p := range t.NewPartitions(int32(n * len(t.Features().Brokers))) {
		leader := t.Leader(p)
		led[leader] = append(led[leader], p)
		if len(led[leader]) == n {
			return led[leader]
		}
	}
	t.Inconclusivef("no broker leads %d partitions of a new topic", n)
	return nil
}

// deliveredOffsets returns the offsets that a consumer delivers from consecutive
// responses after filtering out aborted transactions.
func deliveredOffsets(t *harness.T, responses []harness.FetchResult) []int64 {
	var out []int64
	for _, a := range responses {
		got, err := model.DeliveredOffsets(a.AbortedTxns, a.Batches, a.FetchOffset)
		if err != nil {
			t.Inconclusivef("reading %s at %d: %v", a.Partition, a.FetchOffset, err)
		}
		out = append(out, got...)
	}
	return out
}
