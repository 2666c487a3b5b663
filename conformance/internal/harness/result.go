package harness

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// Finding describes a violated requirement and the evidence for it.
type Finding struct {
	Subject     Subject  `json:"subject"`
	Outcome     Outcome  `json:"outcome"`             // FAIL or WARN; INCONCLUSIVE if the precondition was not met
	Harm        Harm     `json:"harm,omitempty"`      // "" if a saved report lacks it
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

	fetches []*model.FetchObservation // become Answers when the attempt ends

	fromAssertion    bool // from a scenario assertion, not an invariant
	late             bool // may be only a timeout
	afterTimeout     bool // an earlier timeout may explain the finding
	safetyViolation  bool // no delay can explain the finding
	explainedByDelay bool // a delay would produce exactly this finding
}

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
	// conformance.Config.Slow may help. A saved report may lack it.
	TimedOut bool `json:"timed_out,omitempty"`

	// Made describes the resources that the scenario created.
	Made *Footprint `json:"made,omitempty"`

	// Logs holds the saved logs of partitions that have findings.
	Logs []PartitionLog `json:"logs,omitempty"`

	// Judged maps each invariant to the number of responses checked against it.
	Judged map[string]int `json:"judged,omitempty"`
}

// Why returns Reason followed by Detail, if any.
func (r *Result) Why() string {
	if r.Detail == "" {
		return r.Reason
	}
	return r.Reason + ": " + r.Detail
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
		return slices.ContainsFunc(unavailablePhrases, func(phrase string) bool { return strings.Contains(r.Reason, phrase) })
	}
	return r.Cause == CauseUnavailable || r.Cause == CauseTimeLimit
}

// unavailablePhrases identify an unavailable cluster in the reasons of saved
// reports that have no cause field. They are part of that format: do not reword them.
var unavailablePhrases = []string{
	"out of time", "no answer", "has no leader", "has no coordinator", "was not created in time", "connection cut", "unreachable",
	"UNKNOWN_TOPIC_OR_PARTITION", "LEADER_NOT_AVAILABLE", "NOT_LEADER_FOR_PARTITION",
	"COORDINATOR_LOAD_IN_PROGRESS", "COORDINATOR_NOT_AVAILABLE", "NOT_COORDINATOR",
	"NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS_AFTER_APPEND", "REQUEST_TIMED_OUT",
	"CONCURRENT_TRANSACTIONS", "FENCED_LEADER_EPOCH", "UNKNOWN_LEADER_EPOCH",
	"THROTTLING_QUOTA_EXCEEDED", "UNKNOWN_TOPIC_ID", "INCONSISTENT_TOPIC_ID",
	"OFFSET_NOT_AVAILABLE", "REPLICA_NOT_AVAILABLE", "KAFKA_STORAGE_ERROR",
}

// maxSimilarFindings limits the similar findings kept per scenario.
const maxSimilarFindings = 3

// add appends a finding, or increments Repeated if enough similar ones are kept.
func (r *Result) add(f Finding) {
	same := 0
	for i := range r.Findings {
		g := &r.Findings[i]
		if g.Invariant == f.Invariant && g.Requirement == f.Requirement && g.Subject == f.Subject && g.Outcome == f.Outcome {
			same++
			if same == maxSimilarFindings {
				g.Repeated++
				return
			}
		}
	}
	r.Findings = append(r.Findings, f)
}

// timeoutFailure returns the first failure's Observed text if timeouts could
// explain every failure, and "" otherwise.
func (r *Result) timeoutFailure() (observed string) {
	for i := range r.Findings {
		switch f := &r.Findings[i]; {
		case f.Outcome == Fail && !f.late && !f.afterTimeout:
			return ""
		case f.Outcome == Fail && observed == "":
			observed = f.Observed
		}
	}
	return observed
}

// unconfirmedFindings returns the failures that an earlier timeout may explain, downgraded
// to INCONCLUSIVE because they can be neither confirmed nor dismissed.
func (r *Result) unconfirmedFindings() (out []Finding) {
	for _, f := range r.Findings {
		if f.afterTimeout && f.Outcome == Fail {
			f.Outcome = Inconclusive
			out = append(out, f)
		}
	}
	return out
}

// downgradeAssertions makes the scenario's failed assertions inconclusive after an unmet
// precondition. Invariants have no preconditions, so their findings are
// unchanged.
func (r *Result) downgradeAssertions() {
	for i := range r.Findings {
		if f := &r.Findings[i]; f.fromAssertion {
			f.Outcome = Inconclusive
		}
	}
}

// updateOutcome raises the outcome to that of the worst finding.
func (r *Result) updateOutcome() {
	for i := range r.Findings {
		f := &r.Findings[i]
		if r.Outcome == Skip && f.Invariant != "" && f.Outcome == Warn {
			continue // a broker's habit shows in any scenario, and must not make a skipped one count as checked
		}
		r.raise(f.Outcome)
	}
}

// raise makes the outcome at least as bad as a finding's. Why the scenario stopped does not
// explain a failure or a warning, so that reason becomes a note.
func (r *Result) raise(to Outcome) {
	if Worse(r.Outcome, to) == r.Outcome {
		return
	}
	r.Outcome = to
	if to == Inconclusive {
		return
	}
	if r.Reason != "" {
		r.Facts = append(r.Facts, "not checked in full: "+r.Why())
	}
	r.Reason = ""
	r.Detail = ""
	r.Cause = ""
}

// Of reports whether there is a finding with the given subject and
// outcome.
func (r *Result) Of(subject Subject, outcome Outcome) bool {
	for i := range r.Findings {
		if r.Findings[i].Subject == subject && r.Findings[i].Outcome == outcome {
			return true
		}
	}
	return false
}

// merge adds the result of one transaction version.
func (r *Result) merge(version TxnVersion, other Result) {
	switch {
	case len(r.Levels) == 0, r.Outcome != other.Outcome && Worse(r.Outcome, other.Outcome) == other.Outcome:
		r.noteSkipped(r.Levels)
		r.Outcome = other.Outcome
		r.Reason = other.Reason
		r.Detail = other.Detail
		r.Cause = other.Cause
	case r.Reason == "" && other.Outcome == r.Outcome:
		r.Reason = other.Reason
		r.Detail = other.Detail
		r.Cause = other.Cause
	case other.Outcome != r.Outcome:
		other.noteSkipped([]string{version.String()})
	}
	r.Levels = append(r.Levels, version.String())
	r.Flaky = r.Flaky || other.Flaky
	r.TimedOut = r.TimedOut || other.TimedOut
	r.Duration += other.Duration
	r.Throttled += other.Throttled
	if other.Made != nil {
		if r.Made == nil {
			r.Made = &Footprint{}
		}
		r.Made.Add(*other.Made)
	}
	for _, f := range other.Facts {
		if !slices.Contains(r.Facts, f) {
			r.Facts = append(r.Facts, f)
		}
	}
	r.Findings = append(r.Findings, other.Findings...)
	r.Logs = append(r.Logs, other.Logs...)
	if r.Judged == nil {
		r.Judged = map[string]int{}
	}
	for k, n := range other.Judged {
		r.Judged[k] += n
	}
}

// noteSkipped keeps the skip reason as a note when only some transaction versions
// were skipped.
func (r *Result) noteSkipped(versions []string) {
	if r.Outcome == Skip && len(versions) > 0 {
		r.Facts = append(r.Facts, fmt.Sprintf("skipped at %s: %s", strings.Join(versions, " and "), r.Why()))
	}
}

// OutcomeOf maps a violation's severity to an outcome. bad is false for
// [model.Info].
func OutcomeOf(s model.Severity) (outcome Outcome, bad bool) {
	switch s {
	case model.Failure:
		return Fail, true
	case model.Warning:
		return Warn, true
	case model.Info:
	}
	return Pass, false
}

// Causes of an inconclusive result, as stored in [Result.Cause]. Package conformance explains each.
const (
	CauseUnavailable  = "unavailable"
	CauseTimeLimit    = "time-limit"
	CauseInterrupted  = "interrupted"
	CausePrecondition = "precondition"
	CauseUnconfirmed  = "unconfirmed"
	CauseClient       = "client"
	CauseChecker      = "checker"
	CauseStepFailed   = "step-failed"
)

// CauseOfError classifies a request that got no usable response.
func CauseOfError(err error) string {
	if errors.Is(err, wire.ErrUnreachable) || errors.Is(err, wire.ErrTimeout) || errors.Is(err, wire.ErrDisconnected) {
		return CauseUnavailable
	}
	return CauseStepFailed
}

// CauseOfCode classifies the error code of a response.
func CauseOfCode(code int16) string {
	if wire.IsRetriable(code) {
		return CauseUnavailable
	}
	return CauseStepFailed
}

// maxLogs limits the logs that one attempt keeps as evidence.
const maxLogs = 4

// keepLogs adds the logs of the findings' partitions to the result.
func (r *Result) keepLogs(logs map[model.Partition]*model.Log) {
	var kept []*model.Log
	for i := range r.Findings {
		f := &r.Findings[i]
		l := logs[model.Partition{Topic: f.Topic, Index: f.Partition}]
		if l != nil && len(kept) < maxLogs && !slices.Contains(kept, l) {
			kept = append(kept, l)
			r.Logs = append(r.Logs, encodeLog(l))
		}
	}
}
