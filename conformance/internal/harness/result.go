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

// Finding is one thing that is not as required, with the evidence for it.
type Finding struct {
	Subject     Subject
	Outcome     Outcome // FAIL or WARN; INCONCLUSIVE if its situation was not seen
	Invariant   string  // U1 to U13, "" for the scenario's own assertion
	TxnVersion  string  // TV1 or TV2
	Requirement string  // one sentence
	Consequence string  // one sentence
	Expected    string
	Observed    string
	Topic       string
	Partition   int32    // of Topic
	Offset      int64    // the offending one, -1 for none
	Log         string   // the partition, drawn
	Exchanges   []string // the answers before it, decoded, the newest last
	Bytes       []byte   // of an answer that nobody can read
	Repeated    int      // how many more like it there were

	// Fetches are those that an invariant was held against: one, or the one before
	// it and the one that contradicts it. Ends are there where ListOffsets was held
	// against an answer.
	Fetches []*model.FetchObservation
	Ends    *model.EndOffsets

	own             bool // an assertion of the scenario
	late            bool // it may be for a bound on time alone
	doubtful        bool // a bound on time was over before, which may explain it
	SafetyViolation bool // nothing that comes late explains it
	short           bool // it is just what comes of something late
}

// Result is what became of one scenario.
type Result struct {
	ID          string
	Name        string
	Class       Class
	Outcome     Outcome
	Reason      string // of SKIP, INCONCLUSIVE, and a WARN without a finding
	Detail      string // of a SKIP: what was refused or is not there, in words
	Cause       string // why the result is INCONCLUSIVE: one of the Cause constants
	Duration    time.Duration
	TxnVersions []string // the protocol versions that it ran with
	Notes       []string // observed and legal
	Flaky       bool     // the cluster missed bounds on time, and not when they were doubled
	Findings    []Finding
	Throttled   time.Duration // what the brokers asked the client to wait
	Seed        uint64

	// Footprint is what it made on the cluster.
	Footprint *Footprint

	// Logs are those of the partitions of findings, as far as they are kept.
	Logs []*model.Log

	// InvariantChecks counts the answers that each invariant was held against.
	InvariantChecks map[string]int
}

// FullReason is the reason with its detail.
func (r *Result) FullReason() string {
	if r.Detail == "" {
		return r.Reason
	}
	return r.Reason + ": " + r.Detail
}

// findingsShown bounds the findings of one kind in one scenario; the others
// are counted.
const findingsShown = 3

// add keeps a finding, or counts it with those like it.
func (r *Result) add(f Finding) {
	same := 0
	for i := range r.Findings {
		g := &r.Findings[i]
		if g.Invariant == f.Invariant && g.Requirement == f.Requirement && g.Subject == f.Subject && g.Outcome == f.Outcome {
			if same++; same == findingsShown {
				g.Repeated++
				return
			}
		}
	}
	r.Findings = append(r.Findings, f)
}

// missedInTime is what was observed if the result is a failure for bounds on
// time alone, and "" otherwise.
func (r *Result) missedInTime() (observed string) {
	for i := range r.Findings {
		switch f := &r.Findings[i]; {
		case f.Outcome == Fail && !f.late && !f.doubtful:
			return ""
		case f.Outcome == Fail && observed == "":
			observed = f.Observed
		}
	}
	return observed
}

// doubtful are the failures that a bound that was over may explain, lowered:
// they are no proof. Where nothing explains them in the end, they are no trifle
// either.
func (r *Result) doubtful() (out []Finding) {
	for _, f := range r.Findings {
		if f.doubtful && f.Outcome == Fail {
			f.Outcome = Inconclusive
			out = append(out, f)
		}
	}
	return out
}

// unwitnessed lowers what the scenario's own assertions missed: in a situation
// that did not exist they say nothing. Invariants hold in every situation.
func (r *Result) unwitnessed() {
	for i := range r.Findings {
		if f := &r.Findings[i]; f.own {
			f.Outcome = Inconclusive
		}
	}
}

// settle works out the outcome from what was found.
func (r *Result) settle() {
	for i := range r.Findings {
		r.Outcome = Worse(r.Outcome, r.Findings[i].Outcome)
	}
}

// HasFinding reports whether a finding with this outcome is about a subject.
func (r *Result) HasFinding(subject Subject, outcome Outcome) bool {
	for i := range r.Findings {
		if r.Findings[i].Subject == subject && r.Findings[i].Outcome == outcome {
			return true
		}
	}
	return false
}

// merge adds what became of one level.
func (r *Result) merge(level TxnVersion, of Result) {
	switch {
	case len(r.TxnVersions) == 0, r.Outcome != of.Outcome && Worse(r.Outcome, of.Outcome) == of.Outcome:
		r.skippedAt(r.TxnVersions)
		r.Outcome, r.Reason, r.Detail, r.Cause = of.Outcome, of.Reason, of.Detail, of.Cause
	case r.Reason == "" && of.Outcome == r.Outcome:
		r.Reason, r.Detail, r.Cause = of.Reason, of.Detail, of.Cause
	case of.Outcome != r.Outcome:
		of.skippedAt([]string{level.String()})
	}
	r.TxnVersions = append(r.TxnVersions, level.String())
	r.Flaky = r.Flaky || of.Flaky
	r.Duration += of.Duration
	r.Throttled += of.Throttled
	if of.Footprint != nil {
		if r.Footprint == nil {
			r.Footprint = &Footprint{}
		}
		r.Footprint.Add(*of.Footprint)
	}
	for _, f := range of.Notes {
		if !slices.Contains(r.Notes, f) {
			r.Notes = append(r.Notes, f)
		}
	}
	r.Findings = append(r.Findings, of.Findings...)
	r.Logs = append(r.Logs, of.Logs...)
	if r.InvariantChecks == nil {
		r.InvariantChecks = map[string]int{}
	}
	for k, n := range of.InvariantChecks {
		r.InvariantChecks[k] += n
	}
}

// skippedAt keeps, as a fact, why levels were skipped where another one was not.
func (r *Result) skippedAt(levels []string) {
	if r.Outcome == Skip && len(levels) > 0 {
		r.Notes = append(r.Notes, fmt.Sprintf("skipped at %s: %s", strings.Join(levels, " and "), r.FullReason()))
	}
}

// OutcomeOf is what a breach comes to; bad is false for one that is only a fact.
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
	for i := range r.Findings {
		f := &r.Findings[i]
		l := logs[model.Partition{Topic: f.Topic, Index: f.Partition}]
		if l != nil && len(r.Logs) < maxLogs && !slices.Contains(r.Logs, l) {
			r.Logs = append(r.Logs, l)
		}
	}
}
