package model

// Rule is an invariant of a single Fetch response.
type Rule struct {
	Name string
	// Applies reports whether the invariant is relevant to a response.
	Applies func(*View) bool
	// Judge returns the violations. The log may be nil unless NeedsLog is set.
	Judge    func(*View, *Log) []Breach
	NeedsLog bool
}

// Rules lists the invariants of a single response, in order. For the others, see
// [MonotonicityChecker] (U10, and U1 under load), [U9] and [U12].
var Rules = []Rule{
	{"U1", isQuiescent, withoutLog(U1), false},
	{"U2", isQuiescent, withoutLog(U2), false},
	{"U2b", func(v *View) bool { return isReadCommitted(v) && len(v.Open) > 0 }, withoutLog(U2b), false},
	{"U3", func(v *View) bool { return isReadCommitted(v) && len(v.Batches) > 0 }, U3, true},
	{"U4", func(v *View) bool { return isReadCommitted(v) && len(v.List) > 0 }, U4, true},
	{"U5", func(v *View) bool { return len(v.List) > 0 }, withoutLog(U5), false},
	{"U6", func(v *View) bool { return v.Isolation == ReadUncommitted }, withoutLog(U6), false},
	{"U7", func(v *View) bool { return len(v.Batches) > 0 || v.Problem != nil }, withoutLog(U7), false},
	{"U8", hasMarkers, withoutLog(U8), false},
	{"U11", func(v *View) bool { return len(v.Batches) > 0 }, U11, true},
	{"U13", func(v *View) bool { return isReadCommitted(v) && len(v.Batches) > 0 }, U13, true},
}

func withoutLog(check func(*View) []Breach) func(*View, *Log) []Breach {
	return func(v *View, _ *Log) []Breach { return check(v) }
}

func isQuiescent(v *View) bool { return v.Quiet }

func isReadCommitted(v *View) bool { return v.Isolation == ReadCommitted }

func hasMarkers(v *View) bool {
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
	Fact Severity = iota
	Warning
	Failure
)

// Breach describes a violated invariant.
type Breach struct {
	Invariant   string // U1 to U13
	Severity    Severity
	Offset      int64 // offending offset, or -1
	Requirement string
	Consequence string
	Expected    string
	Observed    string
}
