package model

import "fmt"

// Ends holds the end offsets that ListOffsets and Fetch reported for a quiescent
// partition.
type Ends struct {
	Listed, ListedCommitted int64 // from ListOffsets
	High, Stable            int64 // from Fetch
}

// U12 checks that ListOffsets and Fetch report the same end offsets.
func U12(e Ends) []Breach {
	if e.Listed == e.High && e.ListedCommitted == e.Stable {
		return nil
	}
	return []Breach{{
		Invariant: "U12", Severity: Failure, Offset: e.ListedCommitted,
		Requirement: "the latest offset from ListOffsets is the last stable offset at read_committed and the high watermark at read_uncommitted",
		Consequence: "end offsets and lag are wrong, and a consumer that reads to the end waits forever or stops early",
		Expected:    fmt.Sprintf("latest %d at read_committed, %d at read_uncommitted", e.Stable, e.High),
		Observed:    fmt.Sprintf("%d and %d", e.ListedCommitted, e.Listed),
	}}
}
