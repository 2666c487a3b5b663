package harness

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// ExpectedLog records the writes and transaction outcomes of a scenario's
// producers in one partition, independently of any Fetch response. Producers may
// use it concurrently.
type ExpectedLog struct {
	T         *T
	Partition model.Partition

	mu               sync.Mutex
	Txns             []*ExpectedTxn
	nonTransactional []int64 // offsets of non-transactional records
}

// ExpectedTxn is a transaction as recorded by its producer.
type ExpectedTxn struct {
	producerID int64
	Offsets    []int64
	Outcome    model.TxnOutcome // Open until its producer ends it
	EndSent    time.Time        // taken just before the first EndTxn request
}

// RecordingProducer is a producer that records its transactions in an
// ExpectedLog.
type RecordingProducer struct {
	*Producer
	Log       *ExpectedLog
	OpenTxn   *ExpectedTxn  // nil between transactions
	endedTxns map[int64]int // number of ended transactions by producer ID
}

// NewExpectedLog returns an empty ExpectedLog for a new partition.
func (t *T) NewExpectedLog() *ExpectedLog { return &ExpectedLog{T: t, Partition: t.NewPartition()} }

// NewProducer returns a new transactional producer that records to the log.
func (e *ExpectedLog) NewProducer() *RecordingProducer {
	return &RecordingProducer{Producer: e.T.NewProducer(), Log: e, endedTxns: map[int64]int{}}
}

// NewProducers calls NewProducer n times.
func (e *ExpectedLog) NewProducers(n int) []*RecordingProducer {
	out := make([]*RecordingProducer, n)
	for i := range out {
		out[i] = e.NewProducer()
	}
	return out
}

// WriteNonTransactional writes n records outside any transaction.
func (e *ExpectedLog) WriteNonTransactional(n int) {
	w := e.T.NewUninitializedProducer("", DefaultTxnTimeout)
	base := w.Write(e.Partition, n)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.nonTransactional = append(e.nonTransactional, OffsetRange(base, base+int64(n))...)
}

// Write adds a batch of n records to the transaction and returns its base
// offset.
func (p *RecordingProducer) Write(n int) int64 {
	base := p.Producer.Write(p.Log.Partition, n)
	p.Log.mu.Lock()
	defer p.Log.mu.Unlock()
	if p.OpenTxn == nil {
		p.OpenTxn = &ExpectedTxn{producerID: p.ID, Outcome: model.Open}
		p.Log.Txns = append(p.Log.Txns, p.OpenTxn)
	}
	p.OpenTxn.Offsets = append(p.OpenTxn.Offsets, OffsetRange(base, base+int64(n))...)
	return base
}

// Commit commits the transaction and waits for its markers.
func (p *RecordingProducer) Commit() { p.Finish(true) }

// Abort aborts the transaction and waits for its markers.
func (p *RecordingProducer) Abort() { p.Finish(false) }

// Finish commits or aborts the transaction and waits for its markers.
func (p *RecordingProducer) Finish(commit bool) {
	p.recordOutcome(commit)
	p.Producer.Finish(commit)
}

// FinishNoWait ends the transaction without waiting for the marker; see [RecordingProducer.WaitMarkers].
func (p *RecordingProducer) FinishNoWait(commit bool) {
	p.recordOutcome(commit)
	p.EndTxn(commit)
}

// WriteTxn writes batches with the given record counts, then commits or aborts.
func (p *RecordingProducer) WriteTxn(commit bool, batches ...int) {
	for _, n := range batches {
		p.Write(n)
	}
	p.Finish(commit)
}

func (p *RecordingProducer) recordOutcome(commit bool) {
	p.endedTxns[p.ID]++
	p.Log.mu.Lock()
	defer p.Log.mu.Unlock()
	p.OpenTxn.Outcome = model.Aborted
	p.OpenTxn.EndSent = time.Now()
	if commit {
		p.OpenTxn.Outcome = model.Committed
	}
	p.OpenTxn = nil
}

// WaitMarkers waits for the markers of all transactions that the producers
// ended, then for the LSO to reach the high watermark.
func (e *ExpectedLog) WaitMarkers(producers ...*RecordingProducer) {
	for _, w := range producers {
		w.WaitMarkers()
	}
	e.T.WaitStable(e.Partition)
}

// WaitMarkers waits for the markers of all transactions that the producer ended.
func (p *RecordingProducer) WaitMarkers() {
	for id, n := range p.endedTxns {
		p.Log.T.WaitMarker(p.Log.Partition, id, n)
	}
}

// Visible returns the non-transactional and committed offsets in [from, to).
func (e *ExpectedLog) Visible(from, to int64) []int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	inside := func(all []int64) (out []int64) {
		for _, o := range all {
			if from <= o && o < to {
				out = append(out, o)
			}
		}
		return out
	}
	out := inside(e.nonTransactional)
	for _, r := range e.Txns {
		if r.Outcome == model.Committed {
			out = append(out, inside(r.Offsets)...)
		}
	}
	slices.Sort(out)
	return out
}

// Count returns the number of transactions with the given outcome.
func (e *ExpectedLog) Count(outcome model.TxnOutcome) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	n := 0
	for _, r := range e.Txns {
		if r.Outcome == outcome {
			n++
		}
	}
	return n
}

// Diff describes the first difference between l and the expected transactions,
// or returns "". It does not distinguish commits from aborts; see
// [ExpectedLog.wrongOutcomes].
func (e *ExpectedLog) Diff(l *model.Log) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(l.Transactions) != len(e.Txns) {
		return fmt.Sprintf("%d transactions, not %d", len(l.Transactions), len(e.Txns))
	}
	logged := indexTransactions(l)
	for _, r := range e.Txns {
		first := r.Offsets[0]
		last := r.Offsets[len(r.Offsets)-1]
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

func indexTransactions(l *model.Log) map[model.AbortedTxn]*model.Transaction {
	out := map[model.AbortedTxn]*model.Transaction{}
	for i := range l.Transactions {
		out[model.AbortedTxn{ProducerID: l.Transactions[i].ProducerID, FirstOffset: l.Transactions[i].First}] = &l.Transactions[i]
	}
	return out
}

// wrongOutcomes returns the transactions whose outcome in l is the opposite of the
// acknowledged one.
func (e *ExpectedLog) wrongOutcomes(l *model.Log) (out []*model.Transaction) {
	e.mu.Lock()
	defer e.mu.Unlock()
	logged := indexTransactions(l)
	for _, r := range e.Txns {
		in := logged[model.AbortedTxn{ProducerID: r.producerID, FirstOffset: r.Offsets[0]}]
		if in != nil && in.Outcome != model.Open && r.Outcome != model.Open && in.Outcome != r.Outcome {
			out = append(out, in)
		}
	}
	return out
}

// VerifyLog reads the partition's log, compares it with the expected log and
// returns it. A difference in layout fails the scenario's precondition. An
// outcome other than the acknowledged one is a safety violation.
func (e *ExpectedLog) VerifyLog() *model.Log {
	l := e.T.ReadLog(e.Partition)
	what := e.Diff(l)
	e.T.Precondition(what == "", "the log of %s has %s", e.Partition, what)
	if what != "" {
		e.T.Inconclusivef("the log of %s does not match the produced data: %s", e.Partition, what)
	}
	for _, txn := range e.wrongOutcomes(l) {
		e.T.ExpectSafe(Must, false, e.Partition, txn.First, "the transaction outcome that EndTxn acknowledged", fmt.Sprintf("pid %d %d..%d %s", txn.ProducerID, txn.First, txn.Last, txn.Outcome))
	}
	return l
}

// WantDelivered asserts that a read_committed consumer starting at from would
// deliver exactly the visible offsets. The partition must be idle.
func (e *ExpectedLog) WantDelivered(from int64, spec FetchSpec) {
	spec.Isolation = model.ReadCommitted
	got := e.T.deliveredOffsetsWith(e.Partition, from, spec)
	what := fmt.Sprintf("delivered at read_committed from offset %d, as written and committed", from)
	e.T.WantOffsets(e.Partition, what, got, e.Visible(from, math.MaxInt64))
}

// WantFetch asserts a response's aborted transactions and the offsets that a
// consumer would deliver from it.
func (e *ExpectedLog) WantFetch(a FetchResult, l *model.Log) {
	e.T.WantValidAbortedTxns(a, l)
	got, err := model.DeliveredOffsets(a.AbortedTxns, a.Batches, a.FetchOffset)
	if err != nil {
		e.T.Inconclusivef("reading %s at %d: %v", e.Partition, a.FetchOffset, err)
	}
	what := fmt.Sprintf("%s up to %d: delivered", a.DescribeRequest(), a.End())
	e.T.WantOffsets(e.Partition, what, got, e.Visible(a.FetchOffset, a.End()))
}

// WantAllFetches fetches from an offset to the end of the log, checks each
// response with WantFetch and returns the responses.
func (e *ExpectedLog) WantAllFetches(l *model.Log, from int64, spec FetchSpec) []FetchResult {
	return e.WantFetches(l, from, l.End, spec)
}

// WantFetches is like WantAllFetches but stops once it has reached offset to.
func (e *ExpectedLog) WantFetches(l *model.Log, from, to int64, spec FetchSpec) []FetchResult {
	spec.Isolation = model.ReadCommitted
	var out []FetchResult
	deadline := time.Now().Add(e.T.Scale(SettleTimeout))
	for from < to {
		a := e.T.Fetch(e.Partition, from, spec)
		e.WantFetch(a, l)
		out = append(out, a)
		if next := a.End(); next > from {
			from = next
			deadline = time.Now().Add(e.T.Scale(SettleTimeout))
		} else {
			if e.T.NothingToFetch(e.Partition, from, to) {
				break
			}
			spec.MaxWait = LongMaxWait
			if e.T.Overdue(a.Sent, deadline) {
				e.T.Inconclusivef("reading %s: no data at offset %d, below end offset %d", e.Partition, from, l.End)
			}
		}
	}
	return out
}
