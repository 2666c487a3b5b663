package aheadfetch

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"example.com/readcommitted/rcconsumer/internal/fetchplan"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/neighbour"
	"example.com/readcommitted/rcconsumer/internal/notify"
	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/readahead"
)

const (
	// minDemandDelay is the shortest delay after a response for which a timer checks the demand.
	minDemandDelay = 5 * time.Millisecond
	// aheadDemandGrace is how long connections are still opened after the demand was due to be
	// confirmed.
	aheadDemandGrace = 500 * time.Millisecond
)

// Reader is the read-ahead from one broker. It is safe for concurrent use.
type Reader struct {
	env    *Env
	broker int32
	f      Fetcher
	conns  connSet
	wake   chan struct{} // of the run; capacity 1

	// running is set from the start of a run until it has no partitions and no requests.
	running atomic.Bool
	// vacancies is the number of streams that the run still accepts. It changes only under mu.
	vacancies atomic.Int32
	// backlogLeft is set if the fetcher's latest request has partitions with a backlog.
	backlogLeft atomic.Bool

	mu   sync.Mutex
	gate readahead.Gate
	// Demand is measured from sampledAt, which follows the latest response with a backlog. starved
	// is Budget.Starved then, or at a later resume or seek. sampledAt is zero if a run has
	// started or no backlog is left.
	sampledAt time.Time
	starved   time.Duration
	timer     *time.Timer // calls requestConnections; nil until first needed
	// topicSamples has the latest sample of each topic, for partitions without one of their own.
	// It is cleared when a run ends, and when no backlog is left.
	topicSamples map[string]readahead.Extent
	handedOver   []*stream // not yet seen by the run
	rangeAt      time.Time // of the latest response of a run
}

// New returns the read-ahead from a broker. It does nothing until f passes it responses.
func New(env *Env, broker int32, f Fetcher) *Reader {
	a := &Reader{env: env, broker: broker, f: f, wake: make(chan struct{}, 1)}
	a.conns.a = a
	a.conns.wake = make(chan struct{}, 1)
	return a
}

// RecordRequest records whether the fetcher's next request has partitions with a backlog.
func (a *Reader) RecordRequest(hasBacklog bool) { a.backlogLeft.Store(hasBacklog) }

// quota returns the broker's quota. The caller holds no lock.
func (a *Reader) quota() neighbour.Quota {
	env := a.env
	return env.Process.Quota(kgoopt.Address(env.Broker(a.broker)), env.Connection.ClientID)
}

// trickle returns the rate of the fetcher after its read-ahead has used up a quota.
func (a *Reader) trickle(now time.Time) neighbour.Trickle {
	a.mu.Lock()
	rangeAt := a.rangeAt
	a.mu.Unlock()
	if !neighbour.InWindow(rangeAt, now) {
		// Read-ahead has had no part in the broker's current quota window, so it is no reason to slow the fetcher.
		return 0
	}
	return a.quota().Allow(now).Trickle
}

// Observe records a response of the fetcher after it was handled. It returns the pause before
// the next request.
func (a *Reader) Observe(r *fetchplan.Response, samples map[string]readahead.Extent, took time.Duration) (pause time.Duration) {
	if !r.Info.AheadLimits.Enabled() {
		return 0
	}
	bytes := int64(r.Info.TotalBytes)
	if bytes >= r.Info.AheadLimits.MinRange() {
		// The ordinary connection uses the same quota as the extra ones, so its backlog leaves less for them.
		quota := a.quota()
		quota.Received(bytes, r.Info.Received)
		quota.Charge(bytes, r.Info.Received)
	}
	if r.ThrottleMillis > 0 {
		a.quota().Throttled(r.Info.Received)
	}
	if bytes == 0 {
		return 0
	}
	a.measure(r, samples, took)
	if !r.Plan.HasBacklog() {
		// A pause would delay new records, which take little of the quota.
		return 0
	}
	return a.trickle(r.Info.Received).Pause(bytes)
}

// measure passes a response with records to the gate, and begins to measure the demand.
func (a *Reader) measure(r *fetchplan.Response, samples map[string]readahead.Extent, took time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.gate.Consumed(int64(r.Info.TotalBytes))
	if int64(r.Info.TotalBytes) >= r.Info.AheadLimits.MinRange() {
		a.gate.Counted()
	}
	if len(samples) == 0 {
		// The backlog has ended, so further waiting is for producers, and no demand for connections. But the
		// confirmation of a gap is small although the backlog goes on. If it counted, no run would start on a log with
		// many gaps.
		if !a.running.Load() && !r.Plan.Confirms {
			a.sampledAt = time.Time{}
			a.topicSamples = nil
		}
		return
	}
	a.gate.Observe(readahead.Sample{Bytes: int64(r.Info.TotalBytes), Took: took})
	if a.topicSamples == nil {
		a.topicSamples = make(map[string]readahead.Extent)
	}
	maps.Copy(a.topicSamples, samples)
	if a.running.Load() || !a.gate.Open(r.Info.AheadLimits, r.Info.Received) {
		return
	}
	a.sampledAt = time.Now()
	a.starved = a.env.Budget.Starved()
	// A fast application shows its demand long before the next response.
	switch delay := took / 8; {
	case delay < minDemandDelay:
		// The next response is about to check the demand anyway.
	case a.timer == nil:
		a.timer = time.AfterFunc(delay, func() { a.requestConnections() })
	default:
		a.timer.Reset(delay)
	}
}

// ForgetWait forgets how long the application has waited. Before a resume or a seek, it was not
// waiting for the network.
func (a *Reader) ForgetWait() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.sampledAt.IsZero() {
		a.starved = a.env.Budget.Starved()
	}
}

// Snapshot returns the state that affects the fetcher's next request.
func (a *Reader) Snapshot(now time.Time) fetchsched.ReadAhead {
	env := a.env
	snap := fetchsched.ReadAhead{Running: a.running.Load(), Anywhere: env.runs.Load() > 0, QuotaBytes: a.trickle(now).MaxBytes()}
	if l := env.Limits(); l.Enabled() {
		mayHandOver := a.conns.inUse()
		a.withGate(func(g *readahead.Gate) { snap.LinkBytes = g.ResponseLimit(l, env.RoundTrip(), mayHandOver) })
	}
	return snap
}

// requestConnections asks for connections if the application has consumed the fetcher's latest
// backlog and is waiting for more. It returns their number.
func (a *Reader) requestConnections() (connections int) {
	env := a.env
	a.mu.Lock()
	sampledAt, starved := a.sampledAt, a.starved
	a.mu.Unlock()
	if sampledAt.IsZero() {
		return 0
	}
	now := time.Now()
	demand := readahead.Demand{Elapsed: now.Sub(sampledAt), Waited: env.Budget.Starved() - starved}
	if !demand.Waits() {
		// The application is the limit, so faster fetching would only fill memory.
		return 0
	}
	limits := env.Limits()
	a.addBacklog(&demand, limits, now)
	quota := a.quota().Allow(now)

	a.mu.Lock()

	// The lock was released. If a response has arrived or a run has started since, the demand is out of date. And if
	// one connection is as fast as a run could be, more would only cost logins and memory.
	if a.sampledAt.Equal(sampledAt) && a.gate.Promising(limits, env.RoundTrip()) {
		connections = a.gate.Connections(limits, demand, now)
	}
	affordable := !quota.Suspended && a.gate.Affordable(quota.Spare)
	nextResponse := now.Add(a.gate.Baseline().Took)
	a.mu.Unlock()
	switch {
	case connections == 0:
		return 0
	case !affordable:
		// The quota has too little to spare. A run must stay below the quota, so it would gain too little for its logins, and could be slower than the fetcher.
		env.reportNoReadAhead(aheadThrottled, a.broker, errAheadThrottled)
		return 0
	case !env.Pool.HasRoom():
		// Other runs of the process have the memory, so the connections would stay unused.
		return 0
	}
	a.conns.want(connections, nextResponse.Add(aheadDemandGrace))
	return connections
}

// StartIfEarned starts a run if connections are wanted and enough of them are open. The fetcher
// calls it before it handles a response, so that its next plan hands partitions over.
func (a *Reader) StartIfEarned() {
	wanted := a.requestConnections()
	if wanted == 0 {
		return
	}
	env := a.env
	limits := env.Limits()
	open := limits
	open.Connections = min(wanted, a.conns.usable())

	a.mu.Lock()
	var started *run

	// Connections open one at a time. A run that starts with too few would be slower than the fetcher whose partitions
	// it takes.
	if open.Connections >= min(wanted, neighbour.MinConnections) && a.gate.Promising(open, env.RoundTrip()) && env.Pool.Join() {
		started = newRun(a, limits, a.gate.Start(wanted, open.Connections, env.RoundTrip(), time.Now()))
		a.sampledAt = time.Time{}
		a.running.Store(true)
		a.vacancies.Store(int32(open.Partitions()))
	}
	a.mu.Unlock()
	if started != nil {
		env.Go(started.main)
	}
}

// addBacklog adds the partitions that have no records buffered, provided that the application
// has consumed those of one.
func (a *Reader) addBacklog(d *readahead.Demand, l readahead.Limits, now time.Time) {
	earned := false
	for _, p := range a.f.Partitions() {
		b := p.Backlog(l, a.topicSample(p), now)
		if b.Bytes > 0 && !b.Buffered {
			d.Backlog += b.Bytes
			d.BatchBytes = max(d.BatchBytes, b.Sample.BatchBytes())
		}
		earned = earned || (b.Earned && !b.Buffered)
	}
	if !earned {
		// An application that has consumed nothing since its seek also waits, but may want only a few records.
		d.Backlog = 0
	}
}

func (a *Reader) topicSample(p *partition.State) readahead.Extent {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.topicSamples[p.Key().Topic]
}

// HandOver makes the run fetch p, if it has a backlog. The caller is the fetcher, which
// has no request in flight.
func (a *Reader) HandOver(p *partition.State, now time.Time) {
	if a.vacancies.Load() == 0 {
		return
	}
	l := a.env.Limits()
	var promising bool
	a.withGate(func(g *readahead.Gate) { promising = g.Promising(l, a.env.RoundTrip()) })
	if !promising {
		// The fetcher's responses have become so large or fast that the run would slow this partition down.
		return
	}
	if lent := p.HandOver(a.broker, l, a.topicSample(p), now); lent != nil && !a.enqueue(lent) {
		// The run has filled up or ended meanwhile. The fetcher leaves out a partition that has a stream, so nobody
		// would fetch it.
		lent.Return(0, time.Time{})
	}
}

// enqueue passes a stream to the run, unless that has just lost its vacancies.
func (a *Reader) enqueue(lent *partition.Stream) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.vacancies.Load() == 0 {
		return false
	}
	a.vacancies.Add(-1)
	a.handedOver = append(a.handedOver, newStream(lent))
	notify.Signal(a.wake)
	return true
}

// exchange returns the streams that were handed over since the previous call, and lets the run
// grow to limit streams. held is the number that it has without the returned ones.
func (a *Reader) exchange(held, limit int) []*stream {
	a.mu.Lock()
	defer a.mu.Unlock()
	streams := a.handedOver
	a.handedOver = nil
	a.vacancies.Store(int32(max(0, limit-held-len(streams))))
	return streams
}

// expectsStreams reports whether a later exchange may return a stream. A run that ended before its first stream
// would count as useless, and delay the next.
func (a *Reader) expectsStreams() bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	// The fetcher clears backlogLeft once it has handed over its backlogs, which may be after the run's last exchange.
	return a.backlogLeft.Load() || len(a.handedOver) > 0
}

// withGate calls fn with the gate locked.
func (a *Reader) withGate(fn func(*readahead.Gate)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	fn(&a.gate)
}

// received records the response to a range.
func (a *Reader) received(now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.rangeAt = now
}

// endRun lets the next run start. The run has returned all its partitions.
func (a *Reader) endRun(l readahead.Limits, outcome readahead.Outcome, delivered int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.gate.End(l, outcome, delivered, time.Now())
	a.topicSamples = nil
	a.running.Store(false)
}

// Wakeup makes the run, if any, look at its partitions.
func (a *Reader) Wakeup() {
	if a.running.Load() {
		notify.Signal(a.wake)
	}
}

// Stop is called when the fetcher ends.
func (a *Reader) Stop() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.timer != nil {
		a.timer.Stop()
	}
}
