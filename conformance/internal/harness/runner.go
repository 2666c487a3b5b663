package harness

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

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/conformance/internal/cluster"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/netfault"
	"example.com/readcommitted/conformance/internal/wire"
)

// Options configure a [Runner]. The caller validates them and applies defaults.
type Options struct {
	// ClientOpts holds the connection options: seed brokers, TLS and SASL.
	ClientOpts []kgo.Opt

	// Prefix starts the name of every topic, group and transactional ID of the run.
	Prefix string

	Profile Profile // some scenarios scale their workload by it

	Consumers []Client // consumers under test

	Seed         uint64  // random seed; 0 is valid
	TimeoutScale float64 // multiplies every timeout
	Parallel     int     // maximum number of concurrent scenarios

	// MaxTime is the time after which remaining scenarios are skipped. Zero means
	// no limit.
	MaxTime time.Duration

	SoakTime time.Duration // see [Case.Repeats]

	Keep        bool              // skip cleanup
	TopicConfig map[string]string // default topic configs, which scenarios may override
	AllowAdmin  bool              // run scenarios that need cluster ACLs

	// ReuseTopics allocates partitions from a few large shared topics. Scenarios
	// that set topic configs or act on a whole topic still get dedicated topics.
	ReuseTopics bool

	// Hook applies an action (kill, stop, start, pause or resume) to a broker and
	// returns when it is complete. Its context has a two-minute timeout and is not
	// canceled with the run. Calls are serialized. Brokers are restored after each
	// scenario, however it ends. If Hook is nil, scenarios that need it are
	// skipped.
	Hook func(ctx context.Context, action string, broker int32) error

	// AssertionsOnly disables the invariants, to measure the scenario assertions
	// alone.
	AssertionsOnly bool
	// FailFast skips work that cannot change a failed outcome: further transaction
	// versions, and the search for a smaller failing plan.
	FailFast bool
}

// Runner runs scenarios against one cluster.
type Runner struct {
	options       Options
	wire          wire.Config
	client        *wire.Client // used for probing and cleanup
	Features      *cluster.Features
	Resources     *cluster.Resources
	Admin         *cluster.Admin
	shared        partitionPool
	refused       rejectedDefaults
	markers       markerProbe
	maxTxnTimeout atomic.Int64 // transaction timeout accepted after a longer one was rejected, in nanoseconds, or 0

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
	r.runCases(ctx, cases, observe)
	if !r.options.Keep {
		left = r.Admin.CleanUp(context.WithoutCancel(ctx))
	}
	return append(left, r.brokersDown...)
}

// requestTimeout is the request timeout, excluding any wait that the request itself
// allows.
const requestTimeout = 15 * time.Second

// TimeoutScaleOf returns the scale at which a request may take kgo's RequestTimeoutOverhead.
func TimeoutScaleOf(opts []kgo.Opt) (float64, error) {
	config, err := wire.FromKgo(opts...)
	return max(1, float64(config.Timeout)/float64(requestTimeout)), err
}

// NewRunner connects to the cluster and probes its features.
func NewRunner(ctx context.Context, config Options) (*Runner, error) {
	wireConfig, err := wire.FromKgo(config.ClientOpts...)
	if err != nil {
		return nil, err
	}
	wireConfig.Timeout = time.Duration(float64(requestTimeout) * max(config.TimeoutScale, 1))
	r := &Runner{options: config, wire: wireConfig, Resources: cluster.NewResources(config.Prefix)}
	r.client = wire.New(wireConfig, nil)
	if r.Features, err = cluster.Probe(ctx, r.client); err != nil {
		r.client.Close()
		return nil, err
	}
	r.Admin = cluster.NewAdmin(r.client, r.Features, r.Resources, config.TimeoutScale)
	return r, nil
}

// ErrFailFast is the cancellation cause that makes [Runner.Run] report unfinished
// scenarios as skipped instead of interrupted.
var ErrFailFast = errors.New("a scenario failed")

// runCases runs the scenarios in parallel, then the exclusive ones sequentially.
func (r *Runner) runCases(ctx context.Context, scenarios []*Case, observe func(int, *Result)) {
	begin := time.Now()
	var observing sync.Mutex
	notify := func(i int, result *Result) {
		observing.Lock()
		defer observing.Unlock()
		observe(i, result)
	}
	one := func(i int) {
		notify(i, nil)
		s := scenarios[i]
		result := r.runCase(ctx, s, begin)
		if result.Outcome != Skip && errors.Is(context.Cause(ctx), ErrFailFast) {
			result = Result{ID: s.ID, Name: s.Name, Class: s.Class, Seed: result.Seed, Outcome: Skip, Reason: ReasonFailFast}
		}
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

// interrupted is the reason given for scenarios left unfinished by a canceled
// run.
const interrupted = "interrupted"

// runCase runs a scenario at each of its transaction versions and merges the results.
func (r *Runner) runCase(ctx context.Context, s *Case, begin time.Time) Result {
	result := Result{ID: s.ID, Name: s.Name, Class: s.Class, Seed: r.options.Seed}
	switch reason, detail := r.unmetPrerequisite(s); {
	case reason != "":
		result.Outcome = Skip
		result.Reason = reason
		result.Detail = detail
		return result
	case ctx.Err() != nil:
		result.Outcome = Inconclusive
		result.Reason = interrupted
		result.Cause = CauseInterrupted
		return result
	case r.outOfTime(begin):
		result.Outcome = Skip
		result.Reason = ReasonMaxTime
		return result
	}
	limited, cancel := r.withTimeLimit(ctx, s)
	defer cancel()
	for _, version := range s.TxnVersions.resolve(NewestTxnVersion(r.Features)) {
		if len(s.Repeats) > 0 {
			result.merge(version, r.runRounds(ctx, s, version, begin))
		} else {
			result.merge(version, r.runWithRetry(limited, s, version))
		}
		if r.options.FailFast && result.Outcome == Fail {
			break
		}
	}
	if ctx.Err() != nil && result.Outcome == Inconclusive {
		result.Reason = interrupted
		result.Detail = ""
		result.Cause = CauseInterrupted
	}
	return result
}

// runRounds runs s.Repeats in turn until one does not pass or the time is up. Each
// round has a new [T], seed and topic, and reuses the transactional IDs. Only
// totals outlive a round that passed, so memory and storage stay bounded.
func (r *Runner) runRounds(ctx context.Context, s *Case, version TxnVersion, begin time.Time) (total Result) {
	for n := 0; ; n++ {
		round := *s.Repeats[n%len(s.Repeats)]
		round.ID = s.ID
		round.round = n
		round.DedicatedTopics = true
		total.Levels = nil
		total.Facts = nil
		total.Made = nil
		limited, cancel := r.withTimeLimit(ctx, &round)
		total.merge(version, r.runWithRetry(limited, &round, version))
		cancel()
		if total.Outcome != Pass || total.Duration >= r.options.SoakTime || r.outOfTime(begin) {
			total.Facts = append(total.Facts, fmt.Sprintf("ended after round %d, which repeated %s", n+1, s.Repeats[n%len(s.Repeats)].ID))
			return total
		}
		if !r.options.Keep {
			r.Admin.DeleteTopics(ctx, r.options.Prefix+strings.ToLower(s.ID))
		}
	}
}

// errTimeLimit tells the end of a scenario's time from the end of the run.
var errTimeLimit = errors.New("the scenario's time limit has passed")

func (r *Runner) withTimeLimit(ctx context.Context, s *Case) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, time.Duration(float64(s.TimeLimit())*r.options.TimeoutScale), errTimeLimit)
}

func (r *Runner) outOfTime(begin time.Time) bool {
	return r.options.MaxTime > 0 && time.Since(begin) > r.options.MaxTime
}

// runWithRetry reruns a scenario with doubled timeouts if timeouts could explain
// all its failures, as on a busy machine. Unless the retry fails too, the result
// is inconclusive if the retry is skipped or if other assertions failed after a
// timeout in the first attempt.
func (r *Runner) runWithRetry(ctx context.Context, s *Case, version TxnVersion) Result {
	first := r.RunAttempt(ctx, s, version, 1)
	missed := first.timeoutFailure()
	// Past the time limit, the retry ends at once, and leaves the failure unconfirmed.
	runEnded := ctx.Err() != nil && !errors.Is(context.Cause(ctx), errTimeLimit)
	if missed == "" || runEnded {
		return first
	}
	second := r.RunAttempt(ctx, s, version, 2)
	second.Duration += first.Duration
	second.Made.Add(*first.Made)
	second.Facts = append(second.Facts, "first attempt: "+missed)
	second.Flaky = first.Of(OfCluster, Fail) && !second.Of(OfCluster, Fail)
	unconfirmed := first.unconfirmedFindings()
	switch {
	case second.Outcome == Fail:
		return second
	case second.Outcome == Skip:
		second.Outcome = Inconclusive
		second.Reason = "timed out, and the retry was skipped: " + second.Reason
		second.Cause = CauseUnconfirmed
	case second.Outcome == Inconclusive:
	case len(unconfirmed) > 0:
		second.Outcome = Inconclusive
		second.Reason = "an assertion failed after a timeout but passed with doubled timeouts"
		second.Detail = ""
		second.Cause = CauseUnconfirmed
	default:
		second.Outcome = Warn
		second.Reason = "flaky: passed with doubled timeouts"
		second.Detail = ""
	}
	second.TimedOut = true
	second.Findings = append(second.Findings, unconfirmed...)
	return second
}

// SkipReason returns the reason why a scenario cannot run, or "" if it can.
func (r *Runner) SkipReason(s *Case) string {
	reason, _ := r.unmetPrerequisite(s)
	return reason
}

// unmetPrerequisite returns the skip reason of the first unmet prerequisite and, for a
// missing cluster feature, a description.
func (r *Runner) unmetPrerequisite(s *Case) (reason, detail string) {
	if s.TxnVersions == OnlyTV2 && !r.Features.TV2 {
		return ReasonNoLevel, ""
	}
	for _, n := range s.Requires {
		switch reason := n.missing(r.Features, &r.options); {
		case isConfigReason(reason):
			return reason, ""
		case reason != "":
			return reason, "requires " + n.description
		}
	}
	return "", ""
}

// RunAttempt runs a scenario once, and again if that shows the cluster to be markerless.
func (r *Runner) RunAttempt(ctx context.Context, s *Case, version TxnVersion, attempt int) Result {
	t := r.runBody(ctx, s, version, attempt)
	if t.markerless || t.result.Outcome == Pass || t.result.Outcome == Skip {
		return t.result
	}
	if t.markerMissing {
		t.result.failWith(r.probeMarkers(ctx, version))
	}
	if !r.markers.markerless.Load() {
		return t.result
	}
	// Most findings rest on a log that lacks the outcomes. The others may not happen again.
	again := r.runBody(ctx, s, version, attempt).result
	again.failWith(t.result.failuresWithoutLog())
	again.Duration += t.result.Duration
	again.Made.Add(*t.result.Made)
	return again
}

func (r *Runner) runBody(ctx context.Context, s *Case, version TxnVersion, attempt int) *T {
	scale := float64(attempt) * r.options.TimeoutScale
	ctx, cancel := context.WithTimeout(ctx, time.Duration(float64(s.attemptLimit())*scale))
	defer cancel()
	t := &T{
		ctx: ctx, run: r, Case: s, TxnVersion: version, attempt: attempt, timeoutScale: scale,
		Rand:            rand.New(rand.NewPCG(r.options.Seed, seedOf(s.ID, version)+uint64(s.round))),
		partitionStates: map[model.Partition]*partitionState{},
		markerless:      r.markers.markerless.Load(),
		producedTxns:    map[string]*model.ProducedTxn{},
	}
	steps := newFootprintRecorder()
	wireConfig := r.wire
	if s.NetworkFaults {
		t.Network = netfault.New(wireConfig.Dial)
		wireConfig.Dial = t.Network.Dial
		defer t.Network.Wait()
	}
	t.Client = wire.New(wireConfig, func(e *wire.Exchange) {
		steps.record(e)
		r.Resources.Observe(e)
	})
	defer t.Client.Close()
	t.execute()
	t.result.encodeResponses()
	footprint := steps.footprint()
	t.result.Made = &footprint
	return t
}

// seedOf derives a seed that is independent of which other scenarios run.
func seedOf(id string, version TxnVersion) uint64 {
	h := fnv.New64a()
	_, _ = fmt.Fprintf(h, "%s %d", id, version)
	return h.Sum64()
}

// Close closes the connections to the cluster.
func (r *Runner) Close() { r.client.Close() }
