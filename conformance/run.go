package conformance

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/netfault"
	"example.com/readcommitted/conformance/internal/wire"
)

// Runner is one run of the checker.
type Runner struct {
	Options   Config
	wire      wire.Config
	client    *wire.Client // for the probe and for cleaning up
	Features  *Features
	Resources *Resources
	Admin     *Admin
	shared    shared
	refused   refusedDefaults
	longest   atomic.Int64 // transaction timeout that is allowed, in nanoseconds, if it is below one that was asked for

	mu          sync.Mutex
	brokersDown []string // brokers that the hook failed to restore, with the error
}

// Run judges the cluster. The report is there, as far as it got, even with an
// error, which says why the cluster could not be judged at all: unreachable, or
// without what a judgement needs. A context that ends stops the run; what it
// made is removed all the same.
func Run(ctx context.Context, config Config) (*Report, error) {
	r, err := NewRunner(ctx, config)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return r.Run(ctx, r.Options.selected()), nil
}

// Run runs scenarios and removes what they made.
func (r *Runner) Run(ctx context.Context, scenarios []*Scenario) *Report {
	report := r.newReport()
	if slices.ContainsFunc(scenarios, func(s *Scenario) bool { return r.SkipReason(s) == "" }) {
		r.Admin.WaitForCoordinators(ctx)
	}
	report.Results = r.all(ctx, scenarios)
	if !r.Options.Keep {
		report.Left = r.Admin.CleanUp(context.WithoutCancel(ctx))
	}
	report.Left = append(report.Left, r.brokersDown...)
	report.finish()
	return report
}

// answerLimit bounds an exchange, beside what its request lets the broker wait.
const answerLimit = 15 * time.Second

func NewRunner(ctx context.Context, config Config) (*Runner, error) {
	config = config.withDefaults()
	if err := config.validate(); err != nil {
		return nil, err
	}
	how, err := wire.FromKgo(config.Options...)
	if err != nil {
		return nil, err
	}
	how.Timeout = time.Duration(float64(answerLimit) * max(config.Slow, 1))
	r := &Runner{Options: config, wire: how, Resources: NewResources(config.Prefix())}
	r.client = wire.New(how, nil)
	if r.Features, err = Probe(ctx, r.client); err != nil {
		r.client.Close()
		return nil, err
	}
	r.Admin = NewAdmin(r.client, r.Features, r.Resources, config.Slow)
	return r, nil
}

// all runs scenarios, several at a time, and those that measure time alone
// after the others.
func (r *Runner) all(ctx context.Context, scenarios []*Scenario) []Result {
	results := make([]Result, len(scenarios))
	begin := time.Now()
	var observing sync.Mutex
	observe := func(e Event) {
		observing.Lock()
		defer observing.Unlock()
		r.Options.Observe(e)
	}
	one := func(i int) {
		observe(Event{Scenario: scenarios[i]})
		results[i] = r.one(ctx, scenarios[i], begin)
		observe(Event{Scenario: scenarios[i], Result: &results[i]})
	}
	var wg sync.WaitGroup
	slots := make(chan struct{}, r.Options.Parallel)
	for i, s := range scenarios {
		if s.alone {
			continue
		}
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			one(i)
		})
	}
	wg.Wait()
	for i, s := range scenarios {
		if s.alone {
			one(i)
		}
	}
	return results
}

// interrupted is the reason of what was not decided before the run was stopped.
const interrupted = "interrupted"

// one decides a scenario: at each level that it has, and once more with double
// bounds if only time was missed.
func (r *Runner) one(ctx context.Context, s *Scenario, begin time.Time) Result {
	result := Result{ID: s.ID, Name: s.Name, Class: s.Class, Seed: r.Options.Seed}
	switch reason, what := r.lacks(s); {
	case reason != "":
		result.Outcome, result.Reason, result.Detail = Skip, reason, what
		return result
	case ctx.Err() != nil:
		result.Outcome, result.Reason, result.Cause = Inconclusive, interrupted, CauseInterrupted
		return result
	case r.Options.MaxTime > 0 && time.Since(begin) > r.Options.MaxTime:
		result.Outcome, result.Reason = Skip, ReasonMaxTime
		return result
	}
	for _, level := range s.levels.of(NewestTxnVersion(r.Features)) {
		result.merge(level, r.runWithRetry(ctx, s, level))
	}
	if ctx.Err() != nil && result.Outcome == Inconclusive {
		result.Reason, result.Detail, result.Cause = interrupted, "", CauseInterrupted
	}
	return result
}

// runWithRetry gives a scenario that failed for its bounds on time alone a second
// chance, with the bounds doubled: a busy machine misses bounds too. What is
// skipped then has not had it. What was missed after a bound was over, and was
// no matter of time itself, is not made up for by it.
func (r *Runner) runWithRetry(ctx context.Context, s *Scenario, level Level) Result {
	first := r.RunAttempt(ctx, s, level, 1)
	missed := first.missedInTime()
	if missed == "" || ctx.Err() != nil {
		return first
	}
	second := r.RunAttempt(ctx, s, level, 2)
	second.Duration += first.Duration
	second.Made.Add(*first.Made)
	second.Facts = append(second.Facts, "at first: "+missed)
	second.Flaky = first.Of(OfCluster, Fail) && !second.Of(OfCluster, Fail)
	doubtful := first.doubtful()
	switch {
	case second.Outcome == Fail:
		return second
	case second.Outcome == Skip:
		second.Outcome, second.Reason = Inconclusive, "missed its bounds, and could not be tried again: "+second.Reason
		second.Cause = CauseUnconfirmed
	case second.Outcome == Inconclusive:
	case len(doubtful) > 0:
		second.Outcome, second.Reason, second.Detail = Inconclusive, "missed after a bound was over, and not again with its bounds doubled", ""
		second.Cause = CauseUnconfirmed
	default:
		second.Outcome, second.Reason, second.Detail = Warn, "flaky: passed with its bounds doubled", ""
	}
	second.Findings = append(second.Findings, doubtful...)
	return second
}

// SkipReason is the reason for which a scenario cannot run here, "" if it can.
func (r *Runner) SkipReason(s *Scenario) string {
	reason, _ := r.lacks(s)
	return reason
}

// lacks is missing, with what it is that the cluster does not have; what the run
// does not have, its reason says.
func (r *Runner) lacks(s *Scenario) (reason, what string) {
	if s.levels == OnlyTV2 && !r.Features.TV2 {
		return ReasonNoLevel, ""
	}
	for _, n := range s.needs {
		switch reason := n.missing(r.Features, &r.Options); {
		case isOfConfig(reason):
			return reason, ""
		case reason != "":
			return reason, "it needs " + n.what
		}
	}
	return "", ""
}

// RunAttempt runs a scenario once.
func (r *Runner) RunAttempt(ctx context.Context, s *Scenario, level Level, attempt int) Result {
	limit := s.Limit
	if limit == 0 {
		limit = defaultLimit
	}
	patience := float64(attempt) * r.Options.Slow
	ctx, cancel := context.WithTimeout(ctx, time.Duration(float64(limit)*patience))
	defer cancel()
	t := &T{
		ctx: ctx, run: r, Case: s, TxnVersion: level, attempt: attempt, timeoutScale: patience,
		Rand:            rand.New(rand.NewPCG(r.Options.Seed, seedOf(s.ID, level))),
		partitionStates: map[model.Partition]*partitionState{},
	}
	steps := newSteps()
	how := r.wire
	if s.faulty {
		t.Network = netfault.New(how.Dial)
		how.Dial = t.Network.Dial
		defer t.Network.Wait()
	}
	t.Client = wire.New(how, func(e *wire.Exchange) {
		steps.watch(e)
		r.Resources.Observe(e)
	})
	defer t.Client.Close()
	t.play()
	footprint := steps.footprint()
	t.result.Made = &footprint
	return t.result
}

// seedOf gives each scenario random numbers of its own, whatever else runs.
func seedOf(id string, level Level) uint64 {
	h := fnv.New64a()
	_, _ = fmt.Fprintf(h, "%s %d", id, level)
	return h.Sum64()
}

// merge adds what became of one level.
func (r *Result) merge(level Level, of Result) {
	switch {
	case len(r.Levels) == 0, r.Outcome != of.Outcome && Worse(r.Outcome, of.Outcome) == of.Outcome:
		r.skippedAt(r.Levels)
		r.Outcome, r.Reason, r.Detail, r.Cause = of.Outcome, of.Reason, of.Detail, of.Cause
	case r.Reason == "" && of.Outcome == r.Outcome:
		r.Reason, r.Detail, r.Cause = of.Reason, of.Detail, of.Cause
	case of.Outcome != r.Outcome:
		of.skippedAt([]string{level.String()})
	}
	r.Levels = append(r.Levels, level.String())
	r.Flaky = r.Flaky || of.Flaky
	r.Duration += of.Duration
	r.Throttled += of.Throttled
	if of.Made != nil {
		if r.Made == nil {
			r.Made = &Footprint{}
		}
		r.Made.Add(*of.Made)
	}
	for _, f := range of.Facts {
		if !slices.Contains(r.Facts, f) {
			r.Facts = append(r.Facts, f)
		}
	}
	r.Findings = append(r.Findings, of.Findings...)
	r.Logs = append(r.Logs, of.Logs...)
	if r.Judged == nil {
		r.Judged = map[string]int{}
	}
	for k, n := range of.Judged {
		r.Judged[k] += n
	}
}

// skippedAt keeps, as a fact, why levels were skipped where another one was not.
func (r *Result) skippedAt(levels []string) {
	if r.Outcome == Skip && len(levels) > 0 {
		r.Facts = append(r.Facts, fmt.Sprintf("skipped at %s: %s", strings.Join(levels, " and "), r.Why()))
	}
}

// IsUnreachable reports whether an error of Run says that the cluster did not
// answer, rather than that it cannot be judged.
func IsUnreachable(err error) bool {
	return errors.Is(err, wire.ErrUnreachable) || errors.Is(err, wire.ErrTimeout) || errors.Is(err, wire.ErrCut)
}

// IsUnreadable reports whether an error of Run says that what answered is no
// Kafka broker.
func IsUnreadable(err error) bool { return errors.Is(err, wire.ErrGarbage) }

// Close closes the connections to the cluster.
func (r *Runner) Close() { r.client.Close() }
