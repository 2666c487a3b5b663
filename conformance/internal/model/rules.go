package model

// Rule is an invariant of a single Fetch response.
type Rule struct {
	Name string
	// Applies reports whether the invariant is relevant to a response.
	Applies func(*FetchObservation) bool
	// Check returns the violations. The log may be nil unless NeedsLog is set.
	Check    func(*FetchObservation, *Log) []Violation
	NeedsLog bool
}

// Rules lists the invariants of a single response, in order. For the others, see
// [MonotonicityChecker] (U10, and U1 under load), [U9] and [U12].
var Rules = []Rule{
	{"U1", isQuiescent, withoutLog(U1), false},
	{"U2", isQuiescent, withoutLog(U2), false},
	{"U2b", func(v *FetchObservation) bool { return isReadCommitted(v) && len(v.OpenTxns) > 0 }, withoutLog(U2b), false},
	{"U3", func(v *FetchObservation) bool { return isReadCommitted(v) && len(v.Batches) > 0 }, U3, true},
	{"U4", func(v *FetchObservation) bool { return isReadCommitted(v) && len(v.AbortedTxns) > 0 }, U4, true},
	{"U5", func(v *FetchObservation) bool { return len(v.AbortedTxns) > 0 }, withoutLog(U5), false},
	{"U6", func(v *FetchObservation) bool { return v.Isolation == ReadUncommitted }, withoutLog(U6), false},
	{"U7", func(v *FetchObservation) bool { return len(v.Batches) > 0 || v.ParseErr != nil }, withoutLog(U7), false},
	{"U8", hasMarkers, withoutLog(U8), false},
	{"U11", func(v *FetchObservation) bool { return len(v.Batches) > 0 }, U11, true},
	{"U13", func(v *FetchObservation) bool { return isReadCommitted(v) && len(v.Batches) > 0 }, U13, true},
}

func withoutLog(check func(*FetchObservation) []Violation) func(*FetchObservation, *Log) []Violation {
	return func(v *FetchObservation, _ *Log) []Violation { return check(v) }
}

func isQuiescent(v *FetchObservation) bool { return v.Quiescent }

func isReadCommitted(v *FetchObservation) bool { return v.Isolation == ReadCommitted }

func hasMarkers(v *FetchObservation) bool {
	for i := range v.Batches {
		if v.Batches[i].Control() {
			return true
		}
	}
	return false
}

// Severity grades a violation, independently of the class of its invariant.
type Severity int8

// Severities. Info is recorded but does not affect the outcome.
const (
	Info Severity = iota
	Warning
	Failure
)

// Violation describes a violated invariant.
type Violation struct {
	Invariant   string // U1 to U13
	Severity    Severity
	Offset      int64 // offending offset, or -1
	Requirement string
	Consequence string
	Expected    string
	Observed    string
}
