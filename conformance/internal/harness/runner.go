package harness

import (
	"context"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/conformance/internal/cluster"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/netfault"
	"example.com/readcommitted/conformance/internal/wire"
)

// Options configure a [Runner]. The caller validates them and applies defaults.
type Options struct {
	// ClientOpts say how to reach the cluster: seeds, TLS, SASL.
	ClientOpts []kgo.Opt

	// Prefix starts the name of every topic, group and transactional ID of the run.
	Prefix string

	Profile Profile // some scenarios scale their workload by it

	Consumers []Consumer // readers to judge beside the cluster

	Seed         uint64  // of everything random; 0 is a seed too
	TimeoutScale float64 // scales every bound on time
	Parallel     int     // scenarios at once

	// MaxTime ends the run; what has not begun by then is skipped. 0: no limit.
	MaxTime time.Duration

	Keep        bool              // leave topics behind
	TopicConfig map[string]string // for every topic that has no other value for the key
	AllowAdmin  bool              // run what needs rights on the whole cluster

	// ReuseTopics makes scenarios take partitions of few topics with many, instead
	// of topics of their own; not those that want a topic with settings of its own,
	// or do something to a whole topic.
	ReuseTopics bool

	// Hook does something to a broker: kill, stop, start, pause, resume. It
	// returns when that is done; its context gives it two minutes, and does not
	// end with the run. One call at a time. Every broker that a scenario took
	// away is brought back at the scenario's end, however that comes. nil:
	// scenarios that need it are skipped.
	Hook func(ctx context.Context, action string, broker int32) error

	// AssertionsOnly leaves the invariants out, to measure what the scenarios
	// themselves find.
	AssertionsOnly bool
	// NoShrinking leaves out the search for a smaller plan that fails too.
	NoShrinking bool
}

// Runner is one run of the checker.
type Runner struct {
	options   Options
	wire      wire.Config
	client    *wire.Client // for the probe and for cleaning up
	Features  *cluster.Features
	Resources *cluster.Resources
	Admin     *cluster.Admin
	shared    shared
	refused   refusedDefaults
	longest   atomic.Int64 // transaction timeout that is allowed, in nanoseconds, if it is below one that was asked for

	mu          sync.Mutex
	brokersDown []string // brokers that the hook failed to restore, with the error
}

// Run runs the cases, cleans up, and returns a description of each resource that
// it could not remove or restore. It calls observe with a case's index and a nil
// result when the case starts, and again with its result. Calls are serialized.
func (r *Runner) Run(ctx context.Context, cases []*Case, observe func(index int, result *Result)) (left []string) {
	if slices.ContainsFunc(cases, func(s *Case) bool { return r.SkipReason(s) == "" }) {
		r.Admin.WaitForCoordinators(ctx)
	}
	r.all(ctx, cases, observe)
	if !r.options.Keep {
		left = r.Admin.CleanUp(context.WithoutCancel(ctx))
	}
	return append(left, r.brokersDown...)
}

// answerLimit bounds an exchange, beside what its request lets the broker wait.
const answerLimit = 15 * time.Second

// NewRunner connects to the cluster and probes its features.
func NewRunner(ctx context.Context, config Options) (*Runner, error) {
	how, err := wire.FromKgo(config.ClientOpts...)
	if err != nil {
		return nil, err
	}
	how.Timeout = time.Duration(float64(answerLimit) * max(config.TimeoutScale, 1))
	r := &Runner{options: config, wire: how, Resources: cluster.NewResources(config.Prefix)}
	r.client = wire.New(how, nil)
	if r.Features, err = cluster.Probe(ctx, r.client); err != nil {
		r.client.Close()
		return nil, err
	}
	r.Admin = cluster.NewAdmin(r.client, r.Features, r.Resources, config.TimeoutScale)
	return r, nil
}

// all runs scenarios, several at a time, and those that measure time alone
// after the others.
func (r *Runner) all(ctx context.Context, scenarios []*Case, observe func(int, *Result)) {
	begin := time.Now()
	var observing sync.Mutex
	notify := func(i int, result *Result) {
		observing.Lock()
		defer observing.Unlock()
		observe(i, result)
	}
	one := func(i int) {
		notify(i, nil)
		result := r.one(ctx, scenarios[i], begin)
		notify(i, &result)
	}
	var wg sync.WaitGroup
	slots := make(chan struct{}, r.options.Parallel)
	for i, s := range scenarios {
		if s.Exclusive {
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
		if s.Exclusive {
			one(i)
		}
	}
}

// interrupted is the reason of what was not decided before the run was stopped.
const interrupted = "interrupted"

// one decides a scenario: at each level that it has, and once more with double
// bounds if only time was missed.
func (r *Runner) one(ctx context.Context, s *Case, begin time.Time) Result {
	result := Result{ID: s.ID, Name: s.Name, Class: s.Class, Seed: r.options.Seed}
	switch reason, what := r.lacks(s); {
	case reason != "":
		result.Outcome, result.Reason, result.Detail = Skip, reason, what
		return result
	case ctx.Err() != nil:
		result.Outcome, result.Reason, result.Cause = Inconclusive, interrupted, CauseInterrupted
		return result
	case r.options.MaxTime > 0 && time.Since(begin) > r.options.MaxTime:
		result.Outcome, result.Reason = Skip, ReasonMaxTime
		return result
	}
	for _, level := range s.TxnVersions.of(NewestTxnVersion(r.Features)) {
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
func (r *Runner) runWithRetry(ctx context.Context, s *Case, level TxnVersion) Result {
	first := r.RunAttempt(ctx, s, level, 1)
	missed := first.missedInTime()
	if missed == "" || ctx.Err() != nil {
		return first
	}
	second := r.RunAttempt(ctx, s, level, 2)
	second.Duration += first.Duration
	second.Footprint.Add(*first.Footprint)
	second.Notes = append(second.Notes, "at first: "+missed)
	second.Flaky = first.HasFinding(SubjectCluster, Fail) && !second.HasFinding(SubjectCluster, Fail)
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
func (r *Runner) SkipReason(s *Case) string {
	reason, _ := r.lacks(s)
	return reason
}

// lacks is missing, with what it is that the cluster does not have; what the run
// does not have, its reason says.
func (r *Runner) lacks(s *Case) (reason, what string) {
	if s.TxnVersions == OnlyTV2 && !r.Features.TV2 {
		return ReasonNoTV2, ""
	}
	for _, n := range s.Requires {
		switch reason := n.missing(r.Features, &r.options); {
		case isOfConfig(reason):
			return reason, ""
		case reason != "":
			return reason, "it needs " + n.what
		}
	}
	return "", ""
}

// RunAttempt runs a scenario once.
func (r *Runner) RunAttempt(ctx context.Context, s *Case, level TxnVersion, attempt int) Result {
	limit := s.Limit
	if limit == 0 {
		limit = defaultLimit
	}
	patience := float64(attempt) * r.options.TimeoutScale
	ctx, cancel := context.WithTimeout(ctx, time.Duration(float64(limit)*patience))
	defer cancel()
	t := &T{
		ctx: ctx, run: r, Case: s, TxnVersion: level, attempt: attempt, timeoutScale: patience,
		Rand:            rand.New(rand.NewPCG(r.options.Seed, seedOf(s.ID, level))),
		partitionStates: map[model.Partition]*partitionState{},
	}
	steps := newSteps()
	how := r.wire
	if s.NetworkFaults {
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
	t.result.Footprint = &footprint
	return t.result
}

// seedOf gives each scenario random numbers of its own, whatever else runs.
func seedOf(id string, level TxnVersion) uint64 {
	h := fnv.New64a()
	_, _ = fmt.Fprintf(h, "%s %d", id, level)
	return h.Sum64()
}

// Close closes the connections to the cluster.
func (r *Runner) Close() { r.client.Close() }
