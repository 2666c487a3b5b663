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

// T is one scenario as it runs, at one protocol level: what its script
// calls. Methods that cannot go on end the script, as those of testing.T do, so
// that a script reads straight down; see [T.Stop].
//
// A script may use several goroutines through [T.Concurrently] only.
type T struct {
	ctx          context.Context //nolint:containedctx // the life of one script
	run          *Runner
	Case         *Case
	TxnVersion   TxnVersion
	Client       *wire.Client
	Rand         *rand.Rand
	attempt      int               // 1, or 2 for a second chance with new names and bounds doubled
	timeoutScale float64           // scales bounds on time
	Network      *netfault.Network // of a scenario that is faulty, nil for others

	brokerFaultsActive atomic.Bool  // brokers come and go: see [T.RunHook]
	turns              atomic.Int32 // of brokers that are asked what any of them knows

	mu              sync.Mutex
	result          Result
	witnessed       bool
	missing         string               // what a witness did not see
	missingCause    string               // cause code of the unmet precondition
	unjudged        string               // why a reader was not judged
	names           int                  // of transactional IDs so far
	values          int                  // written so far
	endings         map[string]time.Time // by transactional ID, when something was last sent that may end its transaction
	topics          []string
	partitionStates map[model.Partition]*partitionState
	order           []model.Partition // of places
	fetches         []*model.FetchObservation
	trace           trace.Trace
	cleaned         bool             // the log is compacted: answers are not held against it
	late            bool             // see markLate
	unpinned        bool             // what was sent to begin a transaction may come late, and end another one
	down            map[int32]string // brokers that the hook took away, and how
}

// Stop ends a script from within. It never leaves the package.
type Stop struct {
	Outcome Outcome
	Reason  string
	Detail  string // see [Result.Detail]
	Cause   string // see [Result.Cause]
}

// Stop ends the script with an outcome, on top of what was found so far.
func (t *T) Stop(outcome Outcome, reason string) {
	panic(Stop{Outcome: outcome, Reason: reason, Cause: CauseStepFailed})
}

// Skip ends the script: the cluster cannot do, or refuses, what it needs.
func (t *T) Skip(reason, detail string) {
	panic(Stop{Outcome: Skip, Reason: reason, Detail: detail})
}

// Inconclusivef ends the script: what it needs did not work.
func (t *T) Inconclusivef(format string, args ...any) {
	t.InconclusiveCausef(CauseStepFailed, format, args...)
}

// InconclusiveCausef stops the scenario as inconclusive with the given cause code.
func (t *T) InconclusiveCausef(cause, format string, args ...any) {
	panic(Stop{Outcome: Inconclusive, Reason: fmt.Sprintf(format, args...), Cause: cause})
}

// StopRequestFailed ends the script for an exchange that had no answer.
func (t *T) StopRequestFailed(what string, e *wire.Exchange) {
	if errors.Is(e.Err, wire.ErrMalformed) && t.ctx.Err() == nil {
		t.report(Finding{
			Outcome: Fail, Offset: -1,
			Requirement: "every answer is a Kafka answer",
			Consequence: "no client can use the cluster",
			Expected:    "an answer to " + what,
			Observed:    e.Err.Error(), Bytes: e.Bytes[:min(len(e.Bytes), evidenceBytes)],
		})
	}
	t.InconclusiveCausef(CauseOfError(e.Err), "%s: %v", what, e.Err)
}

// evidenceBytes bounds the bytes of one answer in a report.
const evidenceBytes = 4096

// StopRejected ends the script for an error code that it has no use for. A cluster
// that announces a request and then refuses it has not said that it has no such
// thing: nothing is decided. What it does not announce no script asks for. req
// is the request that was refused, nil if that is not known.
func (t *T) StopRejected(what string, req kmsg.Request, code int16) {
	if refusal(code) == ReasonNotAuthorized {
		t.Skip(ReasonNotAuthorized, what+": "+wire.ErrorName(code)+rightMissed(req, code))
	}
	t.InconclusiveCausef(CauseOfCode(code), "%s: %v", what, kerr.ErrorForCode(code))
}

// skipIfDeclined is refused for what clusters announce and may decline all the same:
// administrators' requests, and settings of a scenario's own topics. Whether
// they do shows only when it is tried.
func (t *T) skipIfDeclined(what string, req kmsg.Request, code int16) {
	if reason := refusal(code); reason != "" {
		t.Skip(reason, what+": "+wire.ErrorName(code)+rightMissed(req, code))
	}
	t.StopRejected(what, req, code)
}

// Notef records something that is legal and worth knowing.
func (t *T) Notef(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.result.Notes = append(t.result.Notes, fmt.Sprintf(format, args...))
}

// Precondition says what proves that the scenario's situation existed, and whether
// it was seen. Every script has to call it.
func (t *T) Precondition(ok bool, format string, args ...any) {
	t.PreconditionCause(CausePrecondition, ok, format, args...)
}

// PreconditionCause records a precondition, and the cause code to report if it is not met.
func (t *T) PreconditionCause(cause string, ok bool, format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.witnessed = true
	if !ok && t.missing == "" {
		t.missing, t.missingCause = fmt.Sprintf(format, args...), cause
	}
}

// markConsumerUnchecked says why a reader was not judged. What was found about the cluster
// stands all the same.
func (t *T) markConsumerUnchecked(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.unjudged == "" {
		t.unjudged = fmt.Sprintf(format, args...)
	}
}

// Scale is a bound on time, scaled for slow clusters, for second attempts, and
// while brokers come and go.
func (t *T) Scale(d time.Duration) time.Duration {
	patience := t.timeoutScale
	if t.BrokerFaultsActive() {
		patience *= roughPatience
	}
	return time.Duration(float64(d) * patience)
}

// Concurrently runs functions side by side and returns when all have ended. If one
// stops the script, the others' context ends, so that their next step stops them
// too; the first cause counts. It must not be called within itself.
func (t *T) Concurrently(functions ...func()) {
	whole := t.ctx
	ctx, cancel := context.WithCancel(whole)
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
	t.ctx = whole
	if cause != nil {
		panic(cause)
	}
}

// crash is a panic of another goroutine, with where it happened.
type crash struct {
	cause any
	stack []byte
}

func (c crash) String() string { return fmt.Sprintf("%v\n%s", c.cause, c.stack) }

// markLate notes that a bound on time was over: what the script misses from here
// on may be for that alone.
func (t *T) markLate() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.late = true
}

func (t *T) isLate() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.late
}

// play runs the script and everything that is judged after it.
func (t *T) play() {
	begin := time.Now()
	defer func() { t.result.Duration = time.Since(begin) }()
	end := t.Try(func() { t.Case.Run(t) })
	t.outlived()
	t.restore()
	if judging := t.Try(t.judge); end == nil {
		end = judging
	}
	t.conclude(end)
}

// Try runs a part of the trial and returns how it was stopped, nil if it
// ran to its end.
func (t *T) Try(part func()) (end *Stop) {
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case Stop:
			end = &cause
		default:
			t.report(Finding{
				Subject: SubjectChecker, Outcome: Warn, Offset: -1,
				Requirement: "the checker does not fail",
				Expected:    "a verdict", Observed: fmt.Sprintf("panic: %v\n%s", cause, debug.Stack()),
			})
			end = &Stop{Outcome: Inconclusive, Reason: fmt.Sprintf("the checker failed: %v", cause), Cause: CauseChecker}
		}
	}()
	part()
	return nil
}

// conclude works out the outcome.
func (t *T) conclude(end *Stop) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := &t.result
	r.Outcome = Pass
	switch {
	case end != nil:
		r.Outcome, r.Reason, r.Detail, r.Cause = end.Outcome, end.Reason, end.Detail, end.Cause
	case t.missing != "":
		r.Outcome, r.Reason, r.Cause = Inconclusive, "no witness: "+t.missing, t.missingCause
	case !t.witnessed:
		r.Outcome, r.Reason, r.Cause = Inconclusive, "no witness", CausePrecondition
	case t.unjudged != "":
		r.Outcome, r.Reason, r.Cause = Inconclusive, t.unjudged, CauseClient
	}
	if t.missing != "" {
		r.unwitnessed()
		r.Cause = cmp.Or(r.Cause, t.missingCause)
	}
	if r.Outcome == Inconclusive && errors.Is(t.ctx.Err(), context.DeadlineExceeded) {
		r.Reason, r.Cause = "out of time: "+r.Reason, CauseTimeLimit
	}
	r.settle()
	if r.Outcome != Inconclusive {
		r.Cause = ""
	}
}

// report keeps a finding.
func (t *T) report(f Finding) {
	if f.Subject == "" {
		f.Subject = SubjectCluster
	}
	f.TxnVersion = t.TxnVersion.String()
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
