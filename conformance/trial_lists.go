package conformance

import (
	"fmt"
	"math"
	"time"

	"example.com/readcommitted/conformance/internal/model"
)

// WaitStable waits until nothing of a partition is held back. What a reader gets
// says nothing before: without it the script ends.
func (t *T) WaitStable(p model.Partition) {
	if !t.TryWaitStable(p) {
		t.Inconclusivef("the last stable offset of %s stays below the high watermark", p)
	}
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
		b.T.ExpectSafe(Must, false, b.Partition, run.First, "a transaction ends as its producer was told", fmt.Sprintf("pid %d %d..%d %s", run.ProducerID, run.First, run.Last, run.Fate))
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
	got, err := model.Deliver(a.List, a.Batches, a.FetchOffset)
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

// WantValidAbortedTxns asserts the list of an answer at read_committed: an entry for each
// aborted transaction of which it shows a batch, none for any other transaction
// than an aborted one whose marker is not below the fetch offset, and none
// twice. Entries of aborted transactions without data in view are a broker's
// own business.
func (t *T) WantValidAbortedTxns(a FetchResult, l *model.Log) {
	t.WantValidAbortedTxnsAs(t.Case.Class, a, l)
}

// WantValidAbortedTxnsAs is WantValidAbortedTxns with a weight of its own.
func (t *T) WantValidAbortedTxnsAs(class Class, a FetchResult, l *model.Log) {
	t.RequireReadable(a)
	f := faultsOf(a.List, l.Allowed(a.FetchOffset), l.NeededFor(a.View))
	none := func(offending []model.Entry, expected string) {
		if len(offending) == 0 {
			return
		}
		observed := "aborted " + model.ListString(a.List)
		if more := len(offending) - 1; more > 0 {
			observed = fmt.Sprintf("%s; the same of %d more", observed, more)
		}
		first := offending[0]
		t.ExpectAs(class, false, a.Partition, first.FirstOffset, a.DescribeRequest()+": "+fmt.Sprintf(expected, first), observed)
	}
	none(f.wrong, "no entry %s: no abort marker at or after the fetch offset ends a transaction that begins there")
	none(f.twice, "entry %s once")
	none(f.missing, "an entry %s: its aborted data is in view")
}

// listFaults are the entries of a list that are not as they should be.
type listFaults struct{ wrong, twice, missing []model.Entry }

func faultsOf(list, allowed, needed []model.Entry) (f listFaults) {
	known, seen := map[model.Entry]bool{}, map[model.Entry]bool{}
	for _, e := range allowed {
		known[e] = true
	}
	for _, e := range list {
		switch {
		case seen[e]:
			f.twice = append(f.twice, e)
		case !known[e]:
			f.wrong = append(f.wrong, e)
		}
		seen[e] = true
	}
	for _, e := range needed {
		if !seen[e] {
			f.missing = append(f.missing, e)
		}
	}
	return f
}

// RequireReadable ends the script at an answer that says nothing of the log.
func (t *T) RequireReadable(a FetchResult) {
	if a.ErrorCode != 0 {
		t.Inconclusivef("reading %s at %d: %s", a.Partition, a.FetchOffset, ErrorName(a.ErrorCode))
	}
	if a.Problem != nil {
		t.StopCorrupt(a.Partition, a)
	}
}
