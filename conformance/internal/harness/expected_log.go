package harness

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// ExpectedLog is what the producers of a scenario know of one partition: what they
// wrote and how they ended it. It holds whatever the cluster says at either
// isolation level. Several authors may write side by side.
type ExpectedLog struct {
	T         *T
	Partition model.Partition

	mu    sync.Mutex
	Txns  []*ExpectedTxn
	plain []int64 // offsets without a transaction
}

// ExpectedTxn is one transaction as its producer told the cluster.
type ExpectedTxn struct {
	producerID int64
	Offsets    []int64
	Outcome    model.TxnOutcome // Open until its producer ends it
	EndSent    time.Time        // just before the end was first sent
}

// RecordingProducer is a producer that keeps a book.
type RecordingProducer struct {
	*Producer
	Log     *ExpectedLog
	OpenTxn *ExpectedTxn  // nil: no transaction
	ends    map[int64]int // transactions ended, by producer ID
}

// NewExpectedLog begins a book about a new partition.
func (t *T) NewExpectedLog() *ExpectedLog { return &ExpectedLog{T: t, Partition: t.NewPartition()} }

// NewProducer is a new transactional producer.
func (b *ExpectedLog) NewProducer() *RecordingProducer {
	return &RecordingProducer{Producer: b.T.NewProducer(), Log: b, ends: map[int64]int{}}
}

func (b *ExpectedLog) NewProducers(n int) []*RecordingProducer {
	out := make([]*RecordingProducer, n)
	for i := range out {
		out[i] = b.NewProducer()
	}
	return out
}

// WriteNonTransactional writes n records outside any transaction.
func (b *ExpectedLog) WriteNonTransactional(n int) {
	w := b.T.NewUninitializedProducer("", DefaultTxnTimeout)
	base := w.Write(b.Partition, n)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.plain = append(b.plain, OffsetRange(base, base+int64(n))...)
}

// Write adds a batch of n records to the transaction and returns its base
// offset.
func (a *RecordingProducer) Write(n int) int64 {
	base := a.Producer.Write(a.Log.Partition, n)
	a.Log.mu.Lock()
	defer a.Log.mu.Unlock()
	if a.OpenTxn == nil {
		a.OpenTxn = &ExpectedTxn{producerID: a.ID, Outcome: model.Open}
		a.Log.Txns = append(a.Log.Txns, a.OpenTxn)
	}
	a.OpenTxn.Offsets = append(a.OpenTxn.Offsets, OffsetRange(base, base+int64(n))...)
	return base
}

// Commit ends the transaction and waits for the marker.
func (a *RecordingProducer) Commit() { a.Finish(true) }

// Abort is commit's opposite.
func (a *RecordingProducer) Abort() { a.Finish(false) }

func (a *RecordingProducer) Finish(commit bool) {
	a.close(commit)
	a.Producer.Finish(commit)
}

// FinishNoWait ends the transaction without waiting for the marker; see [RecordingProducer.WaitMarkers].
func (a *RecordingProducer) FinishNoWait(commit bool) {
	a.close(commit)
	a.EndTxn(commit)
}

// WriteTxn is a whole transaction of batches with so many records each.
func (a *RecordingProducer) WriteTxn(commit bool, batches ...int) {
	for _, n := range batches {
		a.Write(n)
	}
	a.Finish(commit)
}

func (a *RecordingProducer) close(commit bool) {
	a.ends[a.ID]++
	a.Log.mu.Lock()
	defer a.Log.mu.Unlock()
	a.OpenTxn.Outcome, a.OpenTxn.EndSent = model.Aborted, time.Now()
	if commit {
		a.OpenTxn.Outcome = model.Committed
	}
	a.OpenTxn = nil
}

// WaitMarkers waits for the markers of all transactions that authors ended, and until
// nothing is held back.
func (b *ExpectedLog) WaitMarkers(authors ...*RecordingProducer) {
	for _, w := range authors {
		w.WaitMarkers()
	}
	b.T.WaitStable(b.Partition)
}

// WaitMarkers waits for the markers of all transactions that the author ended.
func (a *RecordingProducer) WaitMarkers() {
	for id, n := range a.ends {
		a.Log.T.WaitMarker(a.Log.Partition, id, n)
	}
}

// Visible are the offsets in [from, to) that are plain or committed.
func (b *ExpectedLog) Visible(from, to int64) []int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	inside := func(all []int64) (out []int64) {
		for _, o := range all {
			if from <= o && o < to {
				out = append(out, o)
			}
		}
		return out
	}
	out := inside(b.plain)
	for _, r := range b.Txns {
		if r.Outcome == model.Committed {
			out = append(out, inside(r.Offsets)...)
		}
	}
	slices.Sort(out)
	return out
}

// Count is how many transactions came to a fate.
func (b *ExpectedLog) Count(fate model.TxnOutcome) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := 0
	for _, r := range b.Txns {
		if r.Outcome == fate {
			n++
		}
	}
	return n
}

// Diff says where a log does not hold what the book says was written and
// ended, "" if it does. That something ended the other way is none of it, see
// [ExpectedLog.otherwise].
func (b *ExpectedLog) Diff(l *model.Log) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(l.Transactions) != len(b.Txns) {
		return fmt.Sprintf("%d transactions, not %d", len(l.Transactions), len(b.Txns))
	}
	logged := runsByEntry(l)
	for _, r := range b.Txns {
		first, last := r.Offsets[0], r.Offsets[len(r.Offsets)-1]
		in := logged[model.AbortedTxn{ProducerID: r.producerID, FirstOffset: first}]
		switch {
		case in == nil:
			return fmt.Sprintf("no transaction of pid %d that begins at %d", r.producerID, first)
		case in.Last != last || (in.Outcome == model.Open) != (r.Outcome == model.Open):
			return fmt.Sprintf("pid %d %d..%d %s, not %d..%d %s", r.producerID, in.First, in.Last, in.Outcome, first, last, r.Outcome)
		}
	}
	return ""
}

func runsByEntry(l *model.Log) map[model.AbortedTxn]*model.Transaction {
	out := map[model.AbortedTxn]*model.Transaction{}
	for i := range l.Transactions {
		out[model.AbortedTxn{ProducerID: l.Transactions[i].ProducerID, FirstOffset: l.Transactions[i].First}] = &l.Transactions[i]
	}
	return out
}

// otherwise are the transactions that ended the other way than the cluster
// acknowledged.
func (b *ExpectedLog) otherwise(l *model.Log) (out []*model.Transaction) {
	b.mu.Lock()
	defer b.mu.Unlock()
	logged := runsByEntry(l)
	for _, r := range b.Txns {
		in := logged[model.AbortedTxn{ProducerID: r.producerID, FirstOffset: r.Offsets[0]}]
		if in != nil && in.Outcome != model.Open && r.Outcome != model.Open && in.Outcome != r.Outcome {
			out = append(out, in)
		}
	}
	return out
}

// VerifyLog is the partition's log, which has to be what the book says: that is
// the witness of every scenario with a book. How a transaction ended is no
// witness, but what the cluster has acknowledged.
func (b *ExpectedLog) VerifyLog() *model.Log {
	l := b.T.ReadLog(b.Partition)
	what := b.Diff(l)
	b.T.Precondition(what == "", "the log of %s has %s", b.Partition, what)
	if what != "" {
		b.T.Inconclusivef("the log of %s is not as it was written: %s", b.Partition, what)
	}
	for _, run := range b.otherwise(l) {
		b.T.ExpectSafe(Must, false, b.Partition, run.First, "a transaction ends as its producer was told", fmt.Sprintf("pid %d %d..%d %s", run.ProducerID, run.First, run.Last, run.Outcome))
	}
	return l
}

// WantDelivered asserts that a client which follows the lists gets what the
// book says is committed, from an offset on. Only of a partition at rest.
func (b *ExpectedLog) WantDelivered(from int64, spec FetchSpec) {
	spec.Isolation = model.ReadCommitted
	got := b.T.deliveredBy(b.Partition, from, spec)
	what := fmt.Sprintf("delivered at read_committed from %d on, as written and committed", from)
	b.T.WantOffsets(b.Partition, what, got, b.Visible(from, math.MaxInt64))
}

// WantFetch asserts the list of an answer, and what a client that follows it
// makes of the batches beside it.
func (b *ExpectedLog) WantFetch(a FetchResult, l *model.Log) {
	b.T.WantValidAbortedTxns(a, l)
	got, err := model.DeliveredOffsets(a.AbortedTxns, a.Batches, a.FetchOffset)
	if err != nil {
		b.T.Inconclusivef("reading %s at %d: %v", b.Partition, a.FetchOffset, err)
	}
	what := fmt.Sprintf("%s up to %d: delivered", a.DescribeRequest(), a.End())
	b.T.WantOffsets(b.Partition, what, got, b.Visible(a.FetchOffset, a.End()))
}

// WantAllFetches asserts every answer on the way from an offset to the log's end, and
// returns the answers.
func (b *ExpectedLog) WantAllFetches(l *model.Log, from int64, spec FetchSpec) []FetchResult {
	spec.Isolation = model.ReadCommitted
	var out []FetchResult
	deadline := time.Now().Add(b.T.Scale(SettleTimeout))
	for from < l.End {
		a := b.T.Fetch(b.Partition, from, spec)
		b.WantFetch(a, l)
		out = append(out, a)
		if next := a.End(); next > from {
			from = next
			deadline = time.Now().Add(b.T.Scale(SettleTimeout))
		} else if spec.MaxWait = LongMaxWait; time.Now().After(deadline) {
			b.T.Inconclusivef("reading %s: nothing at offset %d, below %d", b.Partition, from, l.End)
		}
	}
	return out
}
