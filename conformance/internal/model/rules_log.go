package model

import (
	"fmt"
	"slices"
)

// U9 checks that no marker has a lower producer epoch than the transaction it
// ends.
func U9(l *Log) []Breach {
	var out []Breach
	for _, txn := range l.Runs {
		if txn.Marker < 0 || txn.MarkerEpoch >= txn.Epoch {
			continue
		}
		out = append(out, Breach{
			Invariant: "U9", Severity: Failure, Offset: txn.Marker,
			Requirement: "a marker's producer epoch is at least that of the transaction it ends",
			Consequence: "a delayed marker ends a newer transaction, so committed data is lost or aborted data is exposed",
			Expected:    fmt.Sprintf("epoch >= %d for pid %d", txn.Epoch, txn.ProducerID),
			Observed:    fmt.Sprintf("a marker at %d with epoch %d", txn.Marker, txn.MarkerEpoch),
		})
	}
	return out
}

// U13 filters the response as the Java consumer would and compares the result
// with the committed records in the log.
func U13(v *View, l *Log) []Breach {
	if v.Isolation != ReadCommitted || len(v.Batches) == 0 || v.Problem != nil || v.FetchOffset < l.Start {
		return nil
	}
	end := min(v.End(), l.End)
	got, err := Deliver(v.List, v.Batches, v.FetchOffset)
	want, wantErr := l.Visible(v.FetchOffset, end)
	if err != nil || wantErr != nil {
		return nil // U7 and U11 report corrupt records
	}
	got = slices.DeleteFunc(got, func(o int64) bool { return o >= end })
	if slices.Equal(got, want) {
		return nil
	}
	extra, lost := Difference(got, want)
	b := Breach{
		Invariant: "U13", Severity: Failure, Offset: firstOf(extra, lost),
		Requirement: "a client that filters by abortedTransactions delivers exactly the committed records",
		Consequence: "clients deliver aborted records or lose committed records",
		Expected:    fmt.Sprintf("fetch at %d: offsets %s", v.FetchOffset, Spans(want)),
		Observed:    fmt.Sprintf("offsets %s after filtering by %s", Spans(got), listOrNull(v)),
	}
	if len(extra) > 0 {
		b.Observed += "; not committed: " + Spans(extra)
	}
	if len(lost) > 0 {
		b.Observed += "; lost: " + Spans(lost)
	}
	return []Breach{b}
}

// Difference returns the elements unique to each of two ascending slices.
func Difference(a, b []int64) (onlyA, onlyB []int64) {
	i, k := 0, 0
	for i < len(a) || k < len(b) {
		switch {
		case k == len(b) || i < len(a) && a[i] < b[k]:
			onlyA = append(onlyA, a[i])
			i++
		case i == len(a) || b[k] < a[i]:
			onlyB = append(onlyB, b[k])
			k++
		default:
			i, k = i+1, k+1
		}
	}
	return onlyA, onlyB
}

// maxRangesShown limits the offset ranges in a violation message.
const maxRangesShown = 12

// Spans formats ascending offsets as ranges, for example "0..2 5 7..9".
func Spans(offsets []int64) string {
	if len(offsets) == 0 {
		return "none"
	}
	var out []byte
	shown := 0
	for i := 0; i < len(offsets); {
		k := i
		for k+1 < len(offsets) && offsets[k+1] == offsets[k]+1 {
			k++
		}
		if shown == maxRangesShown {
			return string(fmt.Appendf(out, " and %d more", len(offsets)-i))
		}
		if shown > 0 {
			out = append(out, ' ')
		}
		out = fmt.Append(out, offsets[i])
		if k > i {
			out = fmt.Appendf(out, "..%d", offsets[k])
		}
		shown++
		i = k + 1
	}
	return string(out)
}

func firstOf(a, b []int64) int64 {
	switch {
	case len(a) == 0 && len(b) == 0:
		return -1
	case len(a) == 0:
		return b[0]
	case len(b) == 0:
		return a[0]
	}
	return min(a[0], b[0])
}
