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

// Finding is a violated requirement and its evidence.
type Finding struct {
	Subject     Subject
	Outcome     Outcome // FAIL or WARN; INCONCLUSIVE if unconfirmed or a precondition was not met
	Harm        Harm
	Invariant   string // U1 to U13, "" for the scenario's own assertion
	Level       string // TV1 or TV2
	Requirement string // one sentence
	Consequence string // one sentence
	Expected    string
	Observed    string
	Topic       string
	Partition   int32
	Offset      int64    // offending offset, or -1
	Log         string   // formatted log excerpt
	Exchanges   []string // preceding requests and responses, oldest first
	Bytes       []byte   // raw bytes of a malformed response
	Repeated    int      // number of similar findings omitted

	// Fetches holds the response that violated an invariant, preceded by any
	// earlier response that it contradicts. Ends is set if ListOffsets was
	// compared with Fetch.
	Fetches []*model.FetchObservation
	Ends    *model.EndOffsets

	fromAssertion    bool // from a scenario assertion, not an invariant
	late             bool // may be only a timeout
	afterTimeout     bool // an earlier timeout may explain the finding
	SafetyViolation  bool // no delay can explain the finding
	explainedByDelay bool // a delay would produce exactly this finding
}

// Result is the result of one scenario.
type Result struct {
	ID        string
	Name      string
	Class     Class
	Outcome   Outcome
	Reason    string // set for SKIP, INCONCLUSIVE, and WARN without a finding
	Detail    string // human-readable explanation of a SKIP
	Cause     string // why the result is INCONCLUSIVE: one of the Cause constants
	Duration  time.Duration
	Levels    []string // transaction versions tested
	Facts     []string // legal behaviour worth reporting
	Flaky     bool     // the cluster timed out, but not with doubled timeouts
	TimedOut  bool     // longer timeouts may give a better outcome
	Findings  []Finding
	Throttled time.Duration // total throttle time
	Seed      uint64

	// Made is the scenario's resource usage on the cluster.
	Made *Footprint

	// Logs holds the logs of partitions with findings, up to maxLogs per attempt.
	Logs []*model.Log

	// Judged is the number of times each invariant was checked.
	Judged map[string]int
}

// Why returns Reason followed by Detail, if any.
func (r *Result) Why() string {
	if r.Detail == "" {
		return r.Reason
	}
	return r.Reason + ": " + r.Detail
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
