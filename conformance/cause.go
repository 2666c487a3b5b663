package conformance

import (
	"errors"
	"slices"
	"strings"

	"example.com/readcommitted/conformance/internal/wire"
)

// Causes of an inconclusive result, as stored in [Result.Cause].
const (
	CauseUnavailable  = "unavailable"  // no response, leader or coordinator, or a retriable error that persisted
	CauseTimeLimit    = "time-limit"   // the scenario exceeded its time limit
	CauseInterrupted  = "interrupted"  // the run's context ended
	CausePrecondition = "precondition" // the situation under test did not occur
	CauseUnconfirmed  = "unconfirmed"  // a second attempt neither confirmed nor cleared a failure
	CauseClient       = "client"       // a consumer under test could not be checked
	CauseChecker      = "checker"      // the checker panicked
	CauseStepFailed   = "step-failed"  // any other failure of a step, such as a non-retriable error
)

// CauseOfError classifies a request that got no usable response.
func CauseOfError(err error) string {
	if errors.Is(err, wire.ErrUnreachable) || errors.Is(err, wire.ErrTimeout) || errors.Is(err, wire.ErrCut) {
		return CauseUnavailable
	}
	return CauseStepFailed
}

// CauseOfCode classifies the error code of a response.
func CauseOfCode(code int16) string {
	if IsRetriable(code) {
		return CauseUnavailable
	}
	return CauseStepFailed
}

// Unanswered reports whether the result is inconclusive because the cluster was
// unavailable or too slow.
func (r *Result) Unanswered() bool {
	if r.Outcome != Inconclusive {
		return false
	}
	if r.Cause == "" {
		return slices.ContainsFunc(legacyUnavailablePhrases, func(phrase string) bool { return strings.Contains(r.Reason, phrase) })
	}
	return r.Cause == CauseUnavailable || r.Cause == CauseTimeLimit
}

// legacyUnavailablePhrases identify an unavailable cluster in the reasons of saved
// reports that have no cause field. They are part of that format: do not reword them.
var legacyUnavailablePhrases = []string{
	"out of time", "no answer", "has no leader", "has no coordinator", "was not created in time", "connection cut", "unreachable",
	"UNKNOWN_TOPIC_OR_PARTITION", "LEADER_NOT_AVAILABLE", "NOT_LEADER_FOR_PARTITION",
	"COORDINATOR_LOAD_IN_PROGRESS", "COORDINATOR_NOT_AVAILABLE", "NOT_COORDINATOR",
	"NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS_AFTER_APPEND", "REQUEST_TIMED_OUT",
	"CONCURRENT_TRANSACTIONS", "FENCED_LEADER_EPOCH", "UNKNOWN_LEADER_EPOCH",
	"THROTTLING_QUOTA_EXCEEDED", "UNKNOWN_TOPIC_ID", "INCONSISTENT_TOPIC_ID",
	"OFFSET_NOT_AVAILABLE", "REPLICA_NOT_AVAILABLE", "KAFKA_STORAGE_ERROR",
}
