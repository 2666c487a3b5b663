package harness

import (
	"fmt"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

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
	f := faultsOf(a.AbortedTxns, l.AllowedAborts(a.FetchOffset), l.RequiredAbortsFor(a.FetchObservation))
	none := func(offending []model.AbortedTxn, expected string) {
		if len(offending) == 0 {
			return
		}
		observed := "aborted " + model.FormatAbortedTxns(a.AbortedTxns)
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
type listFaults struct{ wrong, twice, missing []model.AbortedTxn }

func faultsOf(list, allowed, needed []model.AbortedTxn) (f listFaults) {
	known, seen := map[model.AbortedTxn]bool{}, map[model.AbortedTxn]bool{}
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
		t.Inconclusivef("reading %s at %d: %s", a.Partition, a.FetchOffset, wire.ErrorName(a.ErrorCode))
	}
	if a.ParseErr != nil {
		t.StopCorrupt(a.Partition, a)
	}
}
