package model

// The IDs of the invariants. Stored reports and known-failing files have them, so they never change.
const (
	RuleOrderedBounds           = "U1"
	RuleEndOffset               = "U2"
	RuleOpenTransactions        = "U2b"
	RuleCompleteList            = "U3"
	RuleCorrectList             = "U4"
	RuleUniqueEntries           = "U5"
	RuleNoListAtReadUncommitted = "U6"
	RuleValidBatches            = "U7"
	RuleValidMarkers            = "U8"
	RuleMarkerEpoch             = "U9"
	RuleMonotonicBounds         = "U10"
	RuleImmutableRecords        = "U11"
	RuleConsistentEndOffsets    = "U12"
	RuleJavaClientResult        = "U13"
)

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
// [MonotonicityChecker] (U10, and U1 under load), [CheckMarkerEpoch] and [CheckConsistentEndOffsets].
var Rules = []Rule{
	{RuleOrderedBounds, isQuiescent, withoutLog(CheckOrderedBounds), false},
	{RuleEndOffset, isQuiescent, withoutLog(CheckEndOffset), false},
	{RuleOpenTransactions, func(v *FetchObservation) bool { return isReadCommitted(v) && len(v.OpenTxns) > 0 }, withoutLog(CheckOpenTransactions), false},
	{RuleCompleteList, func(v *FetchObservation) bool { return isReadCommitted(v) && len(v.Batches) > 0 }, CheckCompleteList, true},
	{RuleCorrectList, func(v *FetchObservation) bool { return isReadCommitted(v) && len(v.AbortedTxns) > 0 }, CheckCorrectList, true},
	{RuleUniqueEntries, func(v *FetchObservation) bool { return len(v.AbortedTxns) > 0 }, withoutLog(CheckUniqueEntries), false},
	{RuleNoListAtReadUncommitted, func(v *FetchObservation) bool { return v.Isolation == ReadUncommitted }, withoutLog(CheckNoListAtReadUncommitted), false},
	{RuleValidBatches, func(v *FetchObservation) bool { return len(v.Batches) > 0 || v.ParseErr != nil }, withoutLog(CheckValidBatches), false},
	{RuleValidMarkers, hasMarkers, withoutLog(CheckValidMarkers), false},
	{RuleImmutableRecords, func(v *FetchObservation) bool { return len(v.Batches) > 0 }, CheckImmutableRecords, true},
	{RuleJavaClientResult, func(v *FetchObservation) bool { return isReadCommitted(v) && len(v.Batches) > 0 }, CheckJavaClientResult, true},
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
