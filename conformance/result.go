package conformance

import (
	"slices"
	"strings"
	"time"
)

// Result holds the outcome and findings of one scenario.
type Result struct {
	ID        string        `json:"id"`
	Name      string        `json:"name"`
	Class     Class         `json:"class"`
	Outcome   Outcome       `json:"outcome"`
	Reason    string        `json:"reason,omitempty"` // set for SKIP, INCONCLUSIVE, and WARN without a finding
	Detail    string        `json:"detail,omitempty"` // human-readable explanation of a SKIP
	Cause     string        `json:"cause,omitempty"`  // why the result is INCONCLUSIVE: one of the Cause constants
	Duration  time.Duration `json:"duration_ns"`
	Levels    []string      `json:"levels,omitempty"`       // transaction versions tested
	Facts     []string      `json:"observations,omitempty"` // observations of permitted behaviour
	Flaky     bool          `json:"flaky,omitempty"`        // timed out, then passed with doubled timeouts
	Findings  []Finding     `json:"findings,omitempty"`
	Throttled time.Duration `json:"throttled_ns,omitempty"` // throttle time imposed by the brokers
	Seed      uint64        `json:"seed"`

	// TimedOut reports that the scenario did not pass and ran out of time, so that a higher
	// [Config.Slow] may help. It is false in the reports of older releases.
	TimedOut bool `json:"timed_out,omitempty"`

	// Made describes the resources that the scenario created.
	Made *Footprint `json:"made,omitempty"`

	// Logs holds the saved logs of partitions that have findings.
	Logs []PartitionLog `json:"logs,omitempty"`

	// Judged maps each invariant to the number of responses checked against it.
	Judged map[string]int `json:"judged,omitempty"`
}

// Skip reasons, as stored in [Result.Reason].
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
	ReasonFailFast      = "fail-fast"
	ReasonNoTiering     = "no-tiered-storage"
	ReasonNoShareGroups = "no-share-groups"
	ReasonOneLogDir     = "one-log-dir"
	ReasonNoMarkers     = "no-markers"
	ReasonNotBuilt      = "not-built" // no run sets it, but a saved report may have it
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

// Why returns Reason, followed by Detail if it is set.
func (r *Result) Why() string {
	if r.Detail == "" {
		return r.Reason
	}
	return r.Reason + ": " + r.Detail
}

// Of reports whether the result has a finding with the given subject and outcome.
func (r *Result) Of(subject Subject, outcome Outcome) bool {
	for i := range r.Findings {
		if r.Findings[i].Subject == subject && r.Findings[i].Outcome == outcome {
			return true
		}
	}
	return false
}

// Decided reports whether the outcome is conclusive, that is, neither [Skip] nor
// [Inconclusive].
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

// Harm is the worst effect of a [Finding] on applications.
type Harm string

// Harms, worst first.
const (
	HarmRecords Harm = "records" // wrong, lost or duplicate records
	HarmStall   Harm = "stall"   // consumers or producers make no progress
	HarmOther   Harm = "other"   // such as wrong lag
)

// Finding describes a violated requirement and the evidence for it.
type Finding struct {
	Subject     Subject  `json:"subject"`
	Outcome     Outcome  `json:"outcome"`             // FAIL or WARN; INCONCLUSIVE if the precondition was not met
	Harm        Harm     `json:"harm,omitempty"`      // "" in the reports of older releases
	Invariant   string   `json:"invariant,omitempty"` // U1 to U13, or "" for a scenario assertion
	Level       string   `json:"level,omitempty"`     // TV1 or TV2
	Requirement string   `json:"requirement"`         // one sentence
	Consequence string   `json:"consequence"`         // one sentence
	Expected    string   `json:"expected"`
	Observed    string   `json:"observed"`
	Topic       string   `json:"topic,omitempty"`
	Partition   int32    `json:"partition"`           // valid only if Topic is set
	Offset      int64    `json:"offset"`              // offset of the violation, or -1
	Log         string   `json:"log,omitempty"`       // text diagram of the partition's log
	Exchanges   []string `json:"exchanges,omitempty"` // preceding responses, decoded, oldest first
	Bytes       []byte   `json:"bytes,omitempty"`     // raw bytes of a malformed response
	Repeated    int      `json:"repeated,omitempty"`  // number of additional similar findings

	// Answers holds the Fetch response that violated the invariant, preceded by
	// the earlier response that it contradicts, if any. Ends is set if the
	// response was compared with ListOffsets.
	Answers []Answer    `json:"answers,omitempty"`
	Ends    *ListedEnds `json:"listed_ends,omitempty"`
}
