package conformance

import (
	"slices"
	"strings"
	"time"
)

// Result is what became of one scenario.
type Result struct {
	ID        string        `json:"id"`
	Name      string        `json:"name"`
	Class     Class         `json:"class"`
	Outcome   Outcome       `json:"outcome"`
	Reason    string        `json:"reason,omitempty"` // of SKIP, INCONCLUSIVE, and a WARN without a finding
	Detail    string        `json:"detail,omitempty"` // of a SKIP: what was refused or is not there, in words
	Cause     string        `json:"cause,omitempty"`  // why the result is INCONCLUSIVE: one of the Cause constants
	Duration  time.Duration `json:"duration_ns"`
	Levels    []string      `json:"levels,omitempty"`       // the protocol versions that it ran with
	Facts     []string      `json:"observations,omitempty"` // observed and legal
	Flaky     bool          `json:"flaky,omitempty"`        // the cluster missed bounds on time, and not when they were doubled
	Findings  []Finding     `json:"findings,omitempty"`
	Throttled time.Duration `json:"throttled_ns,omitempty"` // what the brokers asked the client to wait
	Seed      uint64        `json:"seed"`

	// Made is what it made on the cluster.
	Made *Footprint `json:"made,omitempty"`

	// Logs are those of the partitions of findings, as far as they are kept.
	Logs []PartitionLog `json:"logs,omitempty"`

	// Judged counts the answers that each invariant was held against.
	Judged map[string]int `json:"judged,omitempty"`
}

// Reasons for which scenarios are skipped, as reports have them.
const (
	ReasonAbsent        = "api-absent"
	ReasonNotAuthorized = "not-authorised"
	ReasonRefused       = "config-refused"
	ReasonFewBrokers    = "too-few-brokers"
	ReasonNoFollower    = "no-preferred-replica"
	ReasonNoHook        = "no-hook"
	ReasonNoAdmin       = "no-allow-admin"
	ReasonNoLevel       = "tv-absent"
	ReasonProfile       = "profile"
	ReasonNoClient      = "no-client"
	ReasonMaxTime       = "max-time"
	ReasonNotBuilt      = "not-built" // the catalogue has it, this checker does not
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

// Why is the reason with its detail.
func (r *Result) Why() string {
	if r.Detail == "" {
		return r.Reason
	}
	return r.Reason + ": " + r.Detail
}

// Of reports whether a finding with this outcome is about a subject.
func (r *Result) Of(subject Subject, outcome Outcome) bool {
	for i := range r.Findings {
		if r.Findings[i].Subject == subject && r.Findings[i].Outcome == outcome {
			return true
		}
	}
	return false
}

// Decided reports whether the scenario said something about the cluster.
func (r *Result) Decided() bool { return r.Outcome != Skip && r.Outcome != Inconclusive }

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

// Finding is one thing that is not as required, with the evidence for it.
type Finding struct {
	Subject     Subject  `json:"subject"`
	Outcome     Outcome  `json:"outcome"`             // FAIL or WARN; INCONCLUSIVE if its situation was not seen
	Invariant   string   `json:"invariant,omitempty"` // U1 to U13, "" for the scenario's own assertion
	Level       string   `json:"level,omitempty"`     // TV1 or TV2
	Requirement string   `json:"requirement"`         // one sentence
	Consequence string   `json:"consequence"`         // one sentence
	Expected    string   `json:"expected"`
	Observed    string   `json:"observed"`
	Topic       string   `json:"topic,omitempty"`
	Partition   int32    `json:"partition"`           // of Topic
	Offset      int64    `json:"offset"`              // the offending one, -1 for none
	Log         string   `json:"log,omitempty"`       // the partition, drawn
	Exchanges   []string `json:"exchanges,omitempty"` // the answers before it, decoded, the newest last
	Bytes       []byte   `json:"bytes,omitempty"`     // of an answer that nobody can read
	Repeated    int      `json:"repeated,omitempty"`  // how many more like it there were

	// Answers are those that an invariant was held against: one, or the one before
	// it and the one that contradicts it. Ends are there where ListOffsets was held
	// against an answer.
	Answers []Answer    `json:"answers,omitempty"`
	Ends    *ListedEnds `json:"listed_ends,omitempty"`
}
