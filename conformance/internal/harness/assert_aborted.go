package harness

import (
	"fmt"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// WantValidAbortedTxns checks the aborted transactions of a read_committed
// response against the log. Every aborted transaction with a batch in the
// response must be listed. Others may be listed if their abort marker is at or
// after the fetch offset. None may be listed twice.
func (t *T) WantValidAbortedTxns(a FetchResult, l *model.Log) {
	t.WantValidAbortedTxnsAs(t.Case.Class, a, l)
}

// WantValidAbortedTxnsAs is like WantValidAbortedTxns with an explicit class.
func (t *T) WantValidAbortedTxnsAs(class Class, a FetchResult, l *model.Log) {
	t.RequireReadable(a)
	if l.Produced {
		return // only markers show which entries are allowed
	}
	f := diffAbortedTxns(l.NormalizeAborts(a.FetchObservation), l.AllowedAborts(a.FetchOffset), l.RequiredAbortsFor(a.FetchObservation))
	none := func(offending []model.AbortedTxn, expected string) {
		if len(offending) == 0 {
			return
		}
		observed := "aborted " + model.FormatAbortedTxns(a.AbortedTxns)
		if more := len(offending) - 1; more > 0 {
			observed = fmt.Sprintf("%s; %d more affected", observed, more)
		}
		first := offending[0]
		t.ExpectAs(class, false, a.Partition, first.FirstOffset, a.DescribeRequest()+": "+fmt.Sprintf(expected, first), observed)
	}
	none(f.wrong, "no aborted transaction %s: no transaction starting there has an abort marker at or after the fetch offset")
	none(f.twice, "aborted transaction %s listed once")
	none(f.missing, "aborted transaction %s listed, because the response contains its data")
}

// abortedTxnDiff holds the errors found in a list of aborted transactions.
type abortedTxnDiff struct{ wrong, twice, missing []model.AbortedTxn }

func diffAbortedTxns(list, allowed, needed []model.AbortedTxn) (f abortedTxnDiff) {
	known := map[model.AbortedTxn]bool{}
	seen := map[model.AbortedTxn]bool{}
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

// RequireReadable stops the scenario if the response has an error code or
// corrupt batches.
func (t *T) RequireReadable(a FetchResult) {
	if a.ErrorCode != 0 {
		t.Inconclusivef("reading %s at %d: %s", a.Partition, a.FetchOffset, wire.ErrorName(a.ErrorCode))
	}
	if a.ParseErr != nil {
		t.StopCorrupt(a.Partition, a)
	}
}
