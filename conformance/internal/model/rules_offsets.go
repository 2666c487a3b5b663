package model

import (
	"fmt"
)

// CheckOrderedBounds checks that log start offset <= LSO <= high watermark on a quiescent
// partition. It only warns of the two omissions that cost no client a record: the log
// start offset, and the end offsets at the log's end.
func CheckOrderedBounds(v *FetchObservation) []Violation {
	if !v.Quiescent {
		return nil
	}
	start, lso, high := v.LogStartOffset, v.LastStableOffset, v.HighWatermark
	stable := lso
	if v.Isolation == ReadUncommitted {
		stable = high // brokers differ in the LSO they report at read_uncommitted
	}
	observed := fmt.Sprintf("start %d, LSO %d, HW %d", start, lso, high)
	omitted := func(where string) []Violation {
		return []Violation{{
			Invariant: RuleOrderedBounds, Severity: Warning, Offset: -1,
			Requirement: "a Fetch response has the log start offset, and has the end offsets at the log's end too, instead of -1",
			Consequence: "no client loses a record, but clients need ListOffsets for lag and end offsets",
			Expected:    "no offset of -1",
			Observed:    observed + " " + where,
		}}
	}
	atLogEnd := v.OmitsEndOffsets() && !v.IsKnownBelowLogEnd()
	ordered := -1 <= start && max(start, 0) <= stable && stable <= high
	switch {
	case atLogEnd && -1 <= start && start <= v.FetchOffset:
		return omitted("in an empty response at the log's end")
	case ordered && start == -1 && v.Version >= 5: // v5 added the log start offset
		return omitted("in a response without the log start offset")
	case ordered:
		return nil
	}
	return []Violation{{
		Invariant: RuleOrderedBounds, Severity: Failure, Offset: lso,
		Requirement: "log start offset <= last stable offset <= high watermark, and both end offsets are reported below the log's end",
		Consequence: "clients may compute wrong lag and end offsets, and consumers may wait forever",
		Expected:    "start <= LSO <= HW",
		Observed:    observed,
	}}
}

// CheckEndOffset checks that a quiescent partition returns no batch at or above the LSO, or
// the high watermark at read_uncommitted.
func CheckEndOffset(v *FetchObservation) []Violation {
	if !v.Quiescent {
		return nil
	}
	limit, name := v.LastStableOffset, "LSO"
	if v.Isolation == ReadUncommitted {
		limit = v.HighWatermark
		name = "HW"
	}
	for i := range v.Batches {
		if b := &v.Batches[i]; b.Last >= limit {
			return []Violation{{
				Invariant: RuleEndOffset, Severity: Failure, Offset: b.Base,
				Requirement: "a response contains no batch at or above the last stable offset (the high watermark at read_uncommitted)",
				Consequence: "read_committed consumers may receive records of transactions that can still abort",
				Expected:    fmt.Sprintf("last offset of every batch < %s %d", name, limit),
				Observed:    fmt.Sprintf("batch %d..%d", b.Base, b.Last),
			}}
		}
	}
	return nil
}

// CheckOpenTransactions checks that neither the LSO nor the returned batches pass the first offset
// of an open transaction. Unlike U2, it also applies under load.
func CheckOpenTransactions(v *FetchObservation) []Violation {
	if v.Isolation != ReadCommitted {
		return nil
	}
	var out []Violation
	for _, open := range v.OpenTxns {
		if v.LogStartOffset > open.First {
			continue
		}
		violation := Violation{
			Invariant: RuleOpenTransactions, Severity: Failure, Offset: open.First,
			Requirement: "while a transaction is open, nothing at or above its first offset is stable",
			Consequence: "read_committed consumers may receive records of a transaction that can still abort",
			Expected: fmt.Sprintf("LSO <= %d and no batch at or above that offset (pid %d opened a transaction there before the request)",
				open.First, open.ProducerID),
		}
		if v.LastStableOffset > open.First {
			violation.Observed = fmt.Sprintf("LSO %d", v.LastStableOffset)
			out = append(out, violation)
			continue
		}
		if n := len(v.Batches); n > 0 && v.Batches[n-1].Last >= open.First {
			violation.Observed = fmt.Sprintf("batch %d..%d", v.Batches[n-1].Base, v.Batches[n-1].Last)
			out = append(out, violation)
		}
	}
	return out
}

// EndOffsets holds the end offsets that ListOffsets and Fetch reported for a quiescent
// partition.
type EndOffsets struct {
	LatestUncommitted, LatestCommitted int64 // from ListOffsets
	HighWatermark, LastStableOffset    int64 // from Fetch
}

// CheckConsistentEndOffsets checks that ListOffsets and Fetch report the same end offsets.
func CheckConsistentEndOffsets(e EndOffsets) []Violation {
	if e.LatestUncommitted == e.HighWatermark && e.LatestCommitted == e.LastStableOffset {
		return nil
	}
	return []Violation{{
		Invariant: RuleConsistentEndOffsets, Severity: Failure, Offset: e.LatestCommitted,
		Requirement: "the latest offset from ListOffsets is the last stable offset at read_committed and the high watermark at read_uncommitted",
		Consequence: "end offsets and lag are wrong, and a consumer that reads to the end may wait forever or stop early",
		Expected:    fmt.Sprintf("latest %d at read_committed, %d at read_uncommitted", e.LastStableOffset, e.HighWatermark),
		Observed:    fmt.Sprintf("%d and %d", e.LatestCommitted, e.LatestUncommitted),
	}}
}
