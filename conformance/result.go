package conformance

import "example.com/readcommitted/conformance/internal/harness"

// Result holds the Outcome and the Findings of the scenario with that ID, Name and Class.
// Reason explains a skip, an inconclusive result, or a warning without a finding, and
// Cause classifies an inconclusive result. Its methods are:
//
//	Decided() bool                            // neither skipped nor inconclusive
//	Unanswered() bool                         // inconclusive, as the cluster was unavailable or too slow
//	Of(subject Subject, outcome Outcome) bool // has such a finding
//	Why() string                              // Reason, followed by any Detail
//
// [harness.Result] describes every field.
type Result = harness.Result

// Skip reasons, as stored in a [Result]'s Reason.
const (
	ReasonAbsent        = harness.ReasonAbsent        // "api-absent"
	ReasonNotAuthorized = harness.ReasonNotAuthorized // "not-authorised"
	ReasonRefused       = harness.ReasonRefused       // "config-refused"
	ReasonFewBrokers    = harness.ReasonFewBrokers    // "too-few-brokers"
	ReasonNoFollower    = harness.ReasonNoFollower    // "no-preferred-replica"
	ReasonNoHook        = harness.ReasonNoHook        // "no-hook"
	ReasonNoAdmin       = harness.ReasonNoAdmin       // "no-allow-admin"
	ReasonNoLevel       = harness.ReasonNoLevel       // "tv-absent"
	ReasonProfile       = harness.ReasonProfile       // "profile"
	ReasonNoClient      = harness.ReasonNoClient      // "no-client"
	ReasonMaxTime       = harness.ReasonMaxTime       // "max-time"
	ReasonFailFast      = harness.ReasonFailFast      // "fail-fast"
	ReasonNoTiering     = harness.ReasonNoTiering     // "no-tiered-storage"
	ReasonNoShareGroups = harness.ReasonNoShareGroups // "no-share-groups"
	ReasonOneLogDir     = harness.ReasonOneLogDir     // "one-log-dir"
	ReasonNoMarkers     = harness.ReasonNoMarkers     // "no-markers"
	ReasonNotBuilt      = "not-built"                 // no run sets it, but a saved report may have it
)

// Causes of an inconclusive result, as stored in a [Result]'s Cause.
const (
	CauseUnavailable  = harness.CauseUnavailable  // "unavailable": no response, leader or coordinator, or a retriable error that persisted
	CauseTimeLimit    = harness.CauseTimeLimit    // "time-limit": the scenario exceeded its time limit
	CauseInterrupted  = harness.CauseInterrupted  // "interrupted": the run's context ended
	CausePrecondition = harness.CausePrecondition // "precondition": the situation under test did not occur
	CauseUnconfirmed  = harness.CauseUnconfirmed  // "unconfirmed": a second attempt neither confirmed nor cleared a failure
	CauseClient       = harness.CauseClient       // "client": a consumer under test could not be checked
	CauseChecker      = harness.CauseChecker      // "checker": the checker panicked
	CauseStepFailed   = harness.CauseStepFailed   // "step-failed": any other failure of a step, such as a non-retriable error
)

// Harm is the worst effect of a [Finding] on applications.
type Harm = harness.Harm

// Harms, worst first.
const (
	HarmRecords = harness.HarmRecords // "records": wrong, lost or duplicate records
	HarmStall   = harness.HarmStall   // "stall": consumers or producers make no progress
	HarmOther   = harness.HarmOther   // "other": such as wrong lag
)

// Finding describes a violated Requirement: the Subject at fault, the Outcome, what was Expected
// and Observed at which Topic, Partition and Offset, and the Consequence and Harm for applications.
// Log, Exchanges and Answers are the evidence. [harness.Finding] describes every field.
type Finding = harness.Finding
