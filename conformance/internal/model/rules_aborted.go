package model

import (
	"fmt"
	"slices"
	"sort"
)

// CheckUniqueEntries checks that abortedTransactions has no duplicates and that each producer's
// entries are in ascending order.
func CheckUniqueEntries(v *FetchObservation) []Violation {
	var out []Violation
	seen := map[AbortedTxn]bool{}
	last := map[int64]int64{}
	for _, e := range v.AbortedTxns {
		before, ok := last[e.ProducerID]
		switch {
		case seen[e]:
			out = append(out, Violation{
				Invariant: RuleUniqueEntries, Severity: Failure, Offset: e.FirstOffset,
				Requirement: "abortedTransactions has no duplicate entries",
				Consequence: "clients that queue the entries, such as kgo, may drop the producer's next committed transaction",
				Expected:    "one entry " + e.String(),
				Observed:    FormatAbortedTxns(v.AbortedTxns),
			})
		case ok && e.FirstOffset < before:
			out = append(out, Violation{
				Invariant: RuleUniqueEntries, Severity: Warning, Offset: e.FirstOffset,
				Requirement: "each producer's abortedTransactions entries are in ascending order",
				Consequence: "clients that do not sort the entries may deliver aborted records",
				Expected:    "ascending first offsets for pid " + fmt.Sprint(e.ProducerID),
				Observed:    FormatAbortedTxns(v.AbortedTxns),
			})
		}
		seen[e] = true
		last[e.ProducerID] = max(before, e.FirstOffset)
	}
	return out
}

// CheckNoListAtReadUncommitted checks that a read_uncommitted response lists no aborted transactions. An
// empty list in place of null is only informational.
func CheckNoListAtReadUncommitted(v *FetchObservation) []Violation {
	if v.Isolation != ReadUncommitted || v.AbortedTxnsNull {
		return nil
	}
	b := Violation{
		Invariant: RuleNoListAtReadUncommitted, Severity: Info, Offset: -1,
		Requirement: "abortedTransactions is null at read_uncommitted",
		Consequence: "clients that apply abortedTransactions at any isolation level, as kgo once did, may drop records",
		Expected:    "null",
		Observed:    FormatAbortedTxns(v.AbortedTxns),
	}
	if len(v.AbortedTxns) > 0 {
		b.Severity = Failure
	}
	return []Violation{b}
}

// CheckCompleteList checks that abortedTransactions covers every aborted batch in the response.
func CheckCompleteList(v *FetchObservation, l *Log) []Violation {
	if v.Isolation != ReadCommitted {
		return nil
	}
	firstOffsets := map[int64][]int64{}
	for _, e := range v.AbortedTxns {
		firstOffsets[e.ProducerID] = append(firstOffsets[e.ProducerID], e.FirstOffset)
	}
	for _, all := range firstOffsets {
		slices.Sort(all)
	}
	var out []Violation
	for i := range v.Batches {
		b := &v.Batches[i]
		at, ok := l.containing(b.Base)
		if !ok || l.Outcome(at) != Aborted || b.Last < v.FetchOffset || covered(firstOffsets[b.ProducerID], b, l) {
			continue
		}
		txn := l.Transaction(at)
		out = append(out, Violation{
			Invariant: RuleCompleteList, Severity: Failure, Offset: b.Base,
			Requirement: "every aborted batch in a response is covered by an abortedTransactions entry",
			Consequence: "clients deliver records of an aborted transaction",
			Expected:    fmt.Sprintf("fetch at %d: an entry %s", v.FetchOffset, AbortedTxn{txn.ProducerID, txn.First}),
			Observed:    fmt.Sprintf("%s, but the response contains aborted batch %d..%d", listOrNull(v), b.Base, b.Last),
		})
	}
	return out
}

// covered reports whether a listed transaction starts after the producer's
// previous abort marker and no later than b's last offset. firstOffsets holds
// the first offsets listed for the producer, in ascending order.
func covered(firstOffsets []int64, b *Batch, l *Log) bool {
	prevAbort := int64(-1)
	markers := l.Markers(b.ProducerID)
	for k := l.markersUpTo(b.ProducerID, b.Base) - 1; k >= 0; k-- {
		if m := &l.Batches[markers[k]]; m.Kind == AbortMarker {
			prevAbort = m.Base
			break
		}
	}
	k := sort.Search(len(firstOffsets), func(k int) bool { return firstOffsets[k] > prevAbort })
	return k < len(firstOffsets) && firstOffsets[k] <= b.Last
}

// CheckCorrectList checks that every abortedTransactions entry matches a transaction whose
// abort marker is at or after the fetch offset.
func CheckCorrectList(v *FetchObservation, l *Log) []Violation {
	if v.Isolation != ReadCommitted {
		return nil
	}
	var out []Violation
	listedAs := map[AbortedTxn]AbortedTxn{} // by normalized entry
	for _, e := range v.AbortedTxns {
		if e.FirstOffset >= l.End {
			continue // beyond the log snapshot, so it cannot be checked
		}
		normal, empty := l.normalizeAbort(v, e)
		want, ok := validateAbortedTxn(v, l, normal)
		other, listed := listedAs[normal]
		listedAs[normal] = e
		if listed && other != e { // U5 reports equal entries
			want = "no second entry for the transaction of " + other.String()
		} else if ok || empty {
			continue
		}
		out = append(out, Violation{
			Invariant: RuleCorrectList, Severity: Failure, Offset: e.FirstOffset,
			Requirement: "an abortedTransactions entry belongs to a transaction whose abort marker is at or after the fetch offset",
			Consequence: "clients may drop committed records of that producer until its next abort marker",
			Expected:    fmt.Sprintf("fetch at %d: %s", v.FetchOffset, want),
			Observed:    e.String() + " in " + FormatAbortedTxns(v.AbortedTxns),
		})
	}
	return out
}

// validateAbortedTxn reports whether e matches the transaction that the
// producer's next marker aborts. If not, want describes the expected entry.
func validateAbortedTxn(v *FetchObservation, l *Log, e AbortedTxn) (want string, ok bool) {
	none := fmt.Sprintf("no entry for pid %d", e.ProducerID)
	startDeleted := e.FirstOffset < l.Start
	at, isBatch := l.Find(e.FirstOffset)
	startsAtMarker := isBatch && l.Batches[at].Control()
	if startsAtMarker || startDeleted && l.Complete {
		return none, false
	}
	if startDeleted && v.FetchOffset < l.Start {
		return "", true // cannot be checked: the marker may have been deleted after the response
	}
	m, ok := l.nextMarker(e.ProducerID, max(e.FirstOffset, l.Start-1))
	if !ok {
		// The broker may have appended the marker above the high watermark of the
		// log snapshot.
		txn := l.openTxn(e.ProducerID)
		matchesOpen := txn != nil && (startDeleted || txn.First == e.FirstOffset)
		return none, !v.Quiescent && matchesOpen
	}
	if l.Batches[m].Kind != AbortMarker || l.Batches[m].Base < v.FetchOffset {
		return none, false
	}
	txn := l.Transaction(m)
	switch {
	case startDeleted, txn != nil && txn.First == e.FirstOffset:
		return "", true
	case txn == nil:
		return none, false // the marker's transaction has no data in this partition
	}
	return AbortedTxn{e.ProducerID, txn.First}.String(), false
}

func listOrNull(v *FetchObservation) string {
	if v.AbortedTxnsNull {
		return "null abortedTransactions"
	}
	return FormatAbortedTxns(v.AbortedTxns)
}
