package model

import (
	"fmt"
	"slices"
	"sort"
)

// U5 checks that abortedTransactions has no duplicates and that each producer's
// entries are in ascending order.
func U5(v *View) []Breach {
	var out []Breach
	seen := map[Entry]bool{}
	last := map[int64]int64{}
	for _, e := range v.List {
		before, ok := last[e.ProducerID]
		switch {
		case seen[e]:
			out = append(out, Breach{
				Invariant: "U5", Severity: Failure, Offset: e.FirstOffset,
				Requirement: "abortedTransactions has no duplicate entries",
				Consequence: "clients that queue the entries, such as kgo, drop the producer's next committed transaction",
				Expected:    "one entry " + e.String(),
				Observed:    ListString(v.List),
			})
		case ok && e.FirstOffset < before:
			out = append(out, Breach{
				Invariant: "U5", Severity: Warning, Offset: e.FirstOffset,
				Requirement: "each producer's abortedTransactions entries are in ascending order",
				Consequence: "clients that do not sort the entries may deliver aborted records",
				Expected:    "ascending first offsets for pid " + fmt.Sprint(e.ProducerID),
				Observed:    ListString(v.List),
			})
		}
		seen[e] = true
		last[e.ProducerID] = max(before, e.FirstOffset)
	}
	return out
}

// U6 checks that a read_uncommitted response lists no aborted transactions. An
// empty list in place of null is only informational.
func U6(v *View) []Breach {
	if v.Isolation != ReadUncommitted || v.ListNull {
		return nil
	}
	b := Breach{
		Invariant: "U6", Severity: Fact, Offset: -1,
		Requirement: "abortedTransactions is null at read_uncommitted",
		Consequence: "clients that apply abortedTransactions at any isolation level, as kgo once did, drop records",
		Expected:    "null",
		Observed:    ListString(v.List),
	}
	if len(v.List) > 0 {
		b.Severity = Failure
	}
	return []Breach{b}
}

// U3 checks that abortedTransactions covers every aborted batch in the response.
func U3(v *View, l *Log) []Breach {
	if v.Isolation != ReadCommitted {
		return nil
	}
	firsts := map[int64][]int64{}
	for _, e := range v.List {
		firsts[e.ProducerID] = append(firsts[e.ProducerID], e.FirstOffset)
	}
	for _, all := range firsts {
		slices.Sort(all)
	}
	var out []Breach
	for i := range v.Batches {
		b := &v.Batches[i]
		at, ok := l.holding(b.Base)
		if !ok || l.Fate(at) != Aborted || b.Last < v.FetchOffset || covered(firsts[b.ProducerID], b, l) {
			continue
		}
		run := l.Run(at)
		out = append(out, Breach{
			Invariant: "U3", Severity: Failure, Offset: b.Base,
			Requirement: "every aborted batch in a response is covered by an abortedTransactions entry",
			Consequence: "clients deliver records of an aborted transaction",
			Expected:    fmt.Sprintf("fetch at %d: an entry %s", v.FetchOffset, Entry{run.ProducerID, run.First}),
			Observed:    fmt.Sprintf("%s, but the response contains aborted batch %d..%d", listOrNull(v), b.Base, b.Last),
		})
	}
	return out
}

// covered reports whether a listed transaction starts after the producer's
// previous abort marker and no later than b's last offset. firstOffsets holds
// the first offsets listed for the producer, in ascending order.
func covered(firsts []int64, b *Batch, l *Log) bool {
	before := int64(-1)
	markers := l.Markers(b.ProducerID)
	for k := l.markersUpTo(b.ProducerID, b.Base) - 1; k >= 0; k-- {
		if m := &l.Batches[markers[k]]; m.Kind == AbortMarker {
			before = m.Base
			break
		}
	}
	k := sort.Search(len(firsts), func(k int) bool { return firsts[k] > before })
	return k < len(firsts) && firsts[k] <= b.Last
}

// U4 checks that every abortedTransactions entry matches a transaction whose
// abort marker is at or after the fetch offset.
func U4(v *View, l *Log) []Breach {
	if v.Isolation != ReadCommitted {
		return nil
	}
	var out []Breach
	for _, e := range v.List {
		if e.FirstOffset >= l.End {
			continue // beyond the log snapshot, so it cannot be checked
		}
		want, ok := rightEntry(v, l, e)
		if ok {
			continue
		}
		out = append(out, Breach{
			Invariant: "U4", Severity: Failure, Offset: e.FirstOffset,
			Requirement: "an abortedTransactions entry belongs to a transaction whose abort marker is at or after the fetch offset",
			Consequence: "clients drop committed records of that producer until its next abort marker",
			Expected:    fmt.Sprintf("fetch at %d: %s", v.FetchOffset, want),
			Observed:    e.String() + " in " + ListString(v.List),
		})
	}
	return out
}

// validateAbortedTxn reports whether e matches the transaction that the
// producer's next marker aborts. If not, want describes the expected entry.
func rightEntry(v *View, l *Log, e Entry) (want string, ok bool) {
	none := fmt.Sprintf("no entry for pid %d", e.ProducerID)
	below := e.FirstOffset < l.Start
	if at, isBatch := l.Find(e.FirstOffset); below && l.Whole || isBatch && l.Batches[at].Control() {
		return none, false
	}
	if below && v.FetchOffset < l.Start {
		return "", true // cannot be checked: the marker may have been deleted after the response
	}
	m, ok := l.nextMarker(e.ProducerID, max(e.FirstOffset, l.Start-1))
	if !ok {
		// The broker may have appended the marker above the high watermark of the
		// log snapshot.
		run := l.openRun(e.ProducerID)
		return none, !v.Quiet && run != nil && (below || run.First == e.FirstOffset)
	}
	if l.Batches[m].Kind != AbortMarker || l.Batches[m].Base < v.FetchOffset {
		return none, false
	}
	run := l.Run(m)
	switch {
	case below, run != nil && run.First == e.FirstOffset:
		return "", true
	case run == nil:
		return none, false // the marker's transaction has no data in this partition
	}
	return Entry{e.ProducerID, run.First}.String(), false
}

func listOrNull(v *View) string {
	if v.ListNull {
		return "null abortedTransactions"
	}
	return ListString(v.List)
}
