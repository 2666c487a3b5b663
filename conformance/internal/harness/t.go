// Package harness runs scenarios against a cluster. A scenario body drives
// producers, fetches and assertions through [T]; the harness then checks every
// Fetch response against the invariants and computes the [Result].
package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/cluster"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/netfault"
	"example.com/readcommitted/conformance/internal/trace"
	"example.com/readcommitted/conformance/internal/wire"
)

// T is the state of one scenario attempt at one transaction version. Like
// testing.T.Fatal, its methods stop the scenario when they cannot continue, so
// scenario bodies need no error handling; see [T.Stop].
//
// A scenario may start goroutines only through [T.Concurrently].
type T struct {
	ctx          context.Context //nolint:containedctx // scoped to one scenario
	run          *Runner
	Case         *Case
	TxnVersion   TxnVersion
	Client       *wire.Client
	Rand         *rand.Rand
	attempt      int // 1, or 2 for the retry with new resource names and doubled timeouts
	timeoutScale float64
	markerless   bool              // see [T.Markerless]
	Network      *netfault.Network // nil unless Case.NetworkFaults is set

	brokerFaultsActive atomic.Bool  // see [T.RunHook]
	nextBroker         atomic.Int32 // round-robin counter for requests to any broker

	mu                  sync.Mutex
	result              Result
	preconditionChecked bool
	unmetPrecondition   string               // description of the first unmet precondition
	unmetCause          string               // cause code of the unmet precondition
	uncheckedReason     string               // why a consumer under test was not checked
	names               int                  // number of transactional IDs allocated
	values              int                  // number of record values generated
	endings             map[string]time.Time // time of the last request that may end a transaction, by transactional ID
	topics              []string
	shareGroups         []*ShareGroup
	partitionStates     map[model.Partition]*partitionState
	order               []model.Partition // keys of partitionStates in insertion order
	fetches             []*model.FetchObservation
	trace               trace.Trace
	compacted           bool             // see [T.MarkCompacted]
	late                bool             // see markLate
	overdue             bool             // see [T.Overdue]
	lateRequestsAllowed bool             // see [T.AllowLateRequests]
	unorderedAllowed    bool             // see [T.AllowUnorderedAbortedTxns]
	down                map[int32]string // hook action that took each broker down

	producedTxns  map[string]*model.ProducedTxn // the open ones, by transactional ID; only if markerless
	markerMissing bool                          // see lacksMarker
}

// Stop is the panic value that stops a scenario. [T.Try] recovers it.
type Stop struct {
	Outcome Outcome
	Reason  string
	Detail  string // see [Result.Detail]
	Cause   string // see [Result.Cause]
}

// Stop stops the scenario with an outcome. Earlier findings are kept.
func (t *T) Stop(outcome Outcome, reason string) {
	panic(Stop{Outcome: outcome, Reason: reason, Cause: CauseStepFailed})
}

// Skip stops the scenario because the cluster lacks or denies a required feature.
func (t *T) Skip(reason, detail string) {
	panic(Stop{Outcome: Skip, Reason: reason, Detail: detail})
}

// Inconclusivef stops the scenario as inconclusive because a step failed.
func (t *T) Inconclusivef(format string, args ...any) {
	t.InconclusiveCausef(CauseStepFailed, format, args...)
}

// InconclusiveCausef stops the scenario as inconclusive with the given cause code.
func (t *T) InconclusiveCausef(cause, format string, args ...any) {
	panic(Stop{Outcome: Inconclusive, Reason: fmt.Sprintf(format, args...), Cause: cause})
}

// StopRequestFailed stops the scenario after a request got no valid response. It
// reports a malformed response as a failure.
func (t *T) StopRequestFailed(what string, e *wire.Exchange) {
	if errors.Is(e.Err, wire.ErrMalformed) && t.ctx.Err() == nil {
		t.report(Finding{
			Outcome: Fail, Harm: HarmStall, Offset: -1,
			Requirement: "every response conforms to the Kafka protocol",
			Consequence: "clients may be unable to use the cluster",
			Expected:    "a response to " + what,
			Observed:    e.Err.Error(), Bytes: e.Bytes[:min(len(e.Bytes), evidenceBytes)],
		})
	}
	t.InconclusiveCausef(CauseOfError(e.Err), "%s: %v", what, e.Err)
}

// evidenceBytes limits the raw response bytes in a finding.
const evidenceBytes = 4096

// StopRejected stops the scenario after an unexpected error code. An
// authorization error skips the scenario. Any other error is inconclusive,
// because scenarios use only APIs that the cluster advertises. req is the
// rejected request, or nil if unknown.
func (t *T) StopRejected(what string, req kmsg.Request, code int16) {
	if skipReasonOf(code) == ReasonNotAuthorized {
		t.Skip(ReasonNotAuthorized, what+": "+wire.ErrorName(code)+missingACLHint(req, code))
	}
	t.InconclusiveCausef(CauseOfCode(code), "%s: %v", what, kerr.ErrorForCode(code))
}

// skipIfDeclined is like StopRejected but also skips on unsupported-feature and
// config errors. It is for admin requests and topic configs, which a cluster may
// decline even though it advertises the API.
func (t *T) skipIfDeclined(what string, req kmsg.Request, code int16) {
	if reason := skipReasonOf(code); reason != "" {
		t.Skip(reason, what+": "+wire.ErrorName(code)+missingACLHint(req, code))
	}
	t.StopRejected(what, req, code)
}

// Notef adds a note about legal behaviour to the result.
func (t *T) Notef(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.result.Facts = append(t.result.Facts, fmt.Sprintf(format, args...))
}

// Precondition records whether the situation under test occurred. Every scenario
// must call it.
func (t *T) Precondition(ok bool, format string, args ...any) {
	t.PreconditionCause(CausePrecondition, ok, format, args...)
}

// PreconditionMet is like Precondition, for a place that a scenario reaches only in the situation under test.
func (t *T) PreconditionMet() { t.Precondition(true, "") }

// PreconditionCause records a precondition, and the cause code to report if it is not met.
func (t *T) PreconditionCause(cause string, ok bool, format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.preconditionChecked = true
	if !ok && t.unmetPrecondition == "" {
		t.unmetPrecondition = fmt.Sprintf(format, args...)
		t.unmetCause = cause
	}
}

// markConsumerUnchecked records why a consumer under test was not checked.
// Findings about the cluster remain valid.
func (t *T) markConsumerUnchecked(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.uncheckedReason == "" {
		t.uncheckedReason = fmt.Sprintf(format, args...)
	}
}

// Scale scales a timeout for slow clusters, second attempts and active broker
// faults.
func (t *T) Scale(d time.Duration) time.Duration {
	scale := t.timeoutScale
	if t.BrokerFaultsActive() {
		scale *= brokerFaultTimeoutScale
	}
	return time.Duration(float64(d) * scale)
}

// Concurrently runs the functions in parallel and waits for them. If one stops
// the scenario, the context is canceled so that the others stop at their next
// step, and the first stop is propagated. Calls must not be nested.
func (t *T) Concurrently(functions ...func()) {
	parent := t.ctx
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	t.ctx = ctx
	var wg sync.WaitGroup
	var mu sync.Mutex
	var cause any
	for _, f := range functions {
		wg.Go(func() {
			defer func() {
				end := recover()
				if end == nil {
					return
				}
				if _, ok := end.(Stop); !ok {
					end = crash{end, debug.Stack()}
				}
				mu.Lock()
				defer mu.Unlock()
				if cause == nil {
					cause = end
				}
				cancel()
			}()
			f()
		})
	}
	wg.Wait()
	t.ctx = parent
	if cause != nil {
		panic(cause)
	}
}

// crash is a panic recovered from another goroutine, with its stack.
type crash struct {
	cause any
	stack []byte
}

func (c crash) String() string { return fmt.Sprintf("%v\n%s", c.cause, c.stack) }

// markLate records that a timeout expired, which may explain later assertion
// failures.
func (t *T) markLate() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.late = true
}

// Overdue reports whether a moment is after the deadline of a wait or a workload. If so, and the
// scenario ends as inconclusive, its result is marked as timed out.
func (t *T) Overdue(moment, deadline time.Time) bool {
	overdue := moment.After(deadline)
	if overdue {
		t.MarkOverdue()
	}
	return overdue
}

// MarkOverdue records that a wait or a workload ran out of time; see [T.Overdue].
func (t *T) MarkOverdue() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.overdue = true
}

func (t *T) isLate() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.late
}

// execute runs the scenario body, checks the invariants and computes the result.
func (t *T) execute() {
	begin := time.Now()
	defer func() { t.result.Duration = time.Since(begin) }()
	end := t.Try(func() {
		if t.markerless {
			if !t.Case.MarkersOptional {
				t.Skip(ReasonNoMarkers, markerlessSkip)
			}
			t.NoteOnce(markerlessNote)
		}
		t.Case.Run(t)
	})
	t.checkReducedTimeouts()
	t.restoreBrokers()
	for _, g := range t.shareGroups {
		g.RemoveMembers()
	}
	if checkStop := t.Try(t.checkInvariants); end == nil {
		end = checkStop
	}
	t.conclude(end)
}

// Try calls part and returns the [Stop] that ended it, or nil if it returned
// normally.
func (t *T) Try(part func()) (end *Stop) {
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case Stop:
			end = &cause
		default:
			t.report(Finding{
				Subject: OfChecker, Outcome: Warn, Offset: -1,
				Requirement: "the checker does not panic",
				Expected:    "a verdict", Observed: fmt.Sprintf("panic: %v\n%s", cause, debug.Stack()),
			})
			end = &Stop{Outcome: Inconclusive, Reason: fmt.Sprintf("the checker failed: %v", cause), Cause: CauseChecker}
		}
	}()
	part()
	return nil
}

// conclude computes the outcome.
func (t *T) conclude(end *Stop) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := &t.result
	r.Outcome = Pass
	switch {
	case end != nil:
		r.Outcome = end.Outcome
		r.Reason = end.Reason
		r.Detail = end.Detail
		r.Cause = end.Cause
	case t.unmetPrecondition != "":
		r.Outcome = Inconclusive
		r.Reason = "precondition not met: " + t.unmetPrecondition
		r.Cause = t.unmetCause
	case !t.preconditionChecked:
		r.Outcome = Inconclusive
		r.Reason = "no precondition was checked"
		r.Cause = CausePrecondition
	case t.uncheckedReason != "":
		r.Outcome = Inconclusive
		r.Reason = t.uncheckedReason
		r.Cause = CauseClient
	}
	if t.unmetPrecondition != "" {
		r.downgradeAssertions()
		r.Cause = cmp.Or(r.Cause, t.unmetCause)
	}
	if r.Outcome == Inconclusive && t.pastDeadline() {
		r.Reason = "time limit exceeded: " + r.Reason
		r.Cause = CauseTimeLimit
	}
	r.updateOutcome()
	if r.Outcome == Inconclusive {
		r.TimedOut = t.overdue || r.Cause == CauseTimeLimit
		return
	}
	r.Cause = ""
	r.TimedOut = r.timeoutFailure() != ""
}

// pastDeadline goes by the clock. The sockets have the context's deadline too, and on a busy machine
// they time out before the context has an error, which would put the blame on the broker.
func (t *T) pastDeadline() bool {
	deadline, limited := t.ctx.Deadline()
	return limited && !time.Now().Before(deadline)
}

// report adds a finding to the result.
func (t *T) report(f Finding) {
	if f.Subject == "" {
		f.Subject = OfCluster
	}
	f.Harm = cmp.Or(f.Harm, HarmOther)
	f.Level = t.TxnVersion.String()
	t.mu.Lock()
	defer t.mu.Unlock()
	if f.Exchanges == nil {
		f.Exchanges = t.trace.Last(trace.MaxEvidenceLines, model.Partition{Topic: f.Topic, Index: f.Partition})
	}
	t.result.add(f)
}

// Propagate stops the scenario again with a stop that was recovered.
func (s *Stop) Propagate() { panic(*s) }

// Context returns a context that ends when the scenario must stop.
func (t *T) Context() context.Context { return t.ctx }

// Options returns the options of the run. Callers must not modify them.
func (t *T) Options() *Options { return &t.run.options }

// Features returns the probed features of the cluster.
func (t *T) Features() *cluster.Features { return t.run.Features }

// WireConfig returns the connection settings, without injected network faults.
func (t *T) WireConfig() wire.Config { return t.run.wire }

// RandomDelay returns a random duration below limit. It is safe for concurrent use.
func (t *T) RandomDelay(limit time.Duration) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Duration(t.Rand.Int64N(int64(limit)))
}
