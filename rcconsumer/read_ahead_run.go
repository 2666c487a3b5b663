package rcconsumer

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/readahead"
)

const (
	// aheadIdleTimeout is how long a run keeps its memory and connections while the application
	// takes nothing, and how long it keeps the ranges of a paused partition.
	aheadIdleTimeout = 5 * time.Second
	// aheadYieldTimeout is the time without a poll after which a run yields to a new one.
	aheadYieldTimeout = 250 * time.Millisecond
	// aheadPartitionHold is how long the fetcher keeps a partition whose range was unusable.
	aheadPartitionHold = 10 * time.Second
)

// aheadRun reads ahead from one broker until the backlog ends, it stops paying, or a connection
// fails. Only its own goroutine uses it.
type aheadRun struct {
	a *readAhead
	c *Consumer
	// configured is the limits at the start. The run ends if UpdateFetchMaxBytes changes them.
	configured readahead.Limits
	limits     readahead.Limits // what the gate and the process's pool leave of them

	startedAt time.Time
	conns     aheadConns
	initial   int             // connections
	pace      *readahead.Pace // nil until the first stream
	// streams holds the valid streams. One that has delivered a range moves to the end.
	streams []*aheadStream
	// held is the MaxBytes of all ranges in flight or cached, which the pool has granted.
	// inFlight is the part in flight.
	held, inFlight int64
	// idleAt is when the run ends, unless it delivers a range before or has one in flight.
	idleAt time.Time
	// joinAttempts is the pool's value at polledAt, the first step since the latest poll.
	joinAttempts uint64
	polledAt     time.Time
	// interrupted is set if the latest stream to end did not reach its end offset.
	interrupted bool
	// outcome applies if the last stream ends now.
	outcome readahead.Outcome
}

func newAheadRun(a *readAhead, limits readahead.Limits, connections int) *aheadRun {
	return &aheadRun{
		a: a, c: a.f.c, configured: limits, limits: limits,
		startedAt: time.Now(), conns: newAheadConns(a.f), initial: connections,
	}
}

func (r *aheadRun) run(ctx context.Context) {
	r.c.aheadRuns.Add(1)
	defer r.c.aheadRuns.Add(-1)
	defer r.c.cfg.aheadPool.Leave()
	r.c.report.log(kgo.LogLevelDebug, "read-ahead started", "broker", r.a.f.id, "connections", r.initial)
	err := r.loop(ctx)

	r.streams = append(r.streams, r.a.exchange(0, 0)...)
	for len(r.streams) > 0 {
		r.drop(r.streams[0], time.Time{})
	}
	for rf := range r.conns.close() {
		r.discard(rf)
	}
	var delivered int64
	if r.pace != nil {
		delivered = r.pace.Delivered()
	}
	r.a.endRun(r.configured, r.outcome, delivered)
	r.c.report.log(kgo.LogLevelDebug, "read-ahead ended", "broker", r.a.f.id, "outcome", r.outcome, "bytes", delivered, "err", err)
}

// loop returns once r.outcome is final. The error is the failure of a connection, if any.
func (r *aheadRun) loop(ctx context.Context) error {
	r.a.withGate(func(g *readahead.Gate) { r.idleAt = time.Now().Add(aheadIdleTimeout + 2*g.Baseline().Took) })
	ticker := time.NewTicker(aheadYieldTimeout / 2) // for timeouts, and for memory that others have freed
	defer ticker.Stop()
	for r.step(ctx, time.Now()) {
		select {
		case <-ctx.Done():
			return nil
		case <-r.a.wake:
		case <-ticker.C:
		case e := <-r.conns.events:
			if err := r.handle(e); err != nil {
				return err
			}
		}
	}
	return nil
}

// step delivers and requests ranges. It returns false if the run is over.
func (r *aheadRun) step(ctx context.Context, now time.Time) bool {
	if r.c.deps.aheadLimits() != r.configured {
		return false
	}
	// The extra connections may be why another one fails.
	if r.c.monitor.DialFailedAt(r.a.f.id).After(r.startedAt) {
		r.outcome = readahead.Refused
		return false
	}
	if r.a.f.failures.Load().Active() {
		r.outcome = readahead.Failed
		return false
	}
	r.a.withGate(func(g *readahead.Gate) { r.limits = g.Limit(r.configured).Within(r.c.cfg.aheadPool.Share()) })
	r.adopt(now)
	if r.pace == nil {
		r.conns.resize(ctx, max(1, min(r.initial, r.limits.Connections)))
		if !r.conns.allOpen() {
			r.outcome = readahead.Refused
		}
		return now.Before(r.idleAt)
	}

	for _, s := range slices.Clone(r.streams) {
		queued := s.queued
		switch {
		case !s.refresh(r.limits, now):
			r.a.withGate(func(g *readahead.Gate) { g.Dropped(max(0, queued-s.queued)) }) // by a seek
			r.drop(s, time.Time{})
		case s.paused() && now.Sub(s.pausedSince) >= aheadIdleTimeout:
			r.drop(s, time.Time{})
		}
	}
	if r.abandoned(now) {
		r.evict()
		r.outcome = readahead.Idle
		return false
	}
	r.deliver(now)
	allowance := r.pace.Allow(r.limits)
	if !r.spent() {
		r.conns.resize(ctx, allowance.Connections)
	}
	r.request(allowance, now)
	r.dropFinished()
	if r.spent() && r.inFlight == 0 {
		r.conns.resize(ctx, 0)
	}
	return r.goesOn(now)
}

// abandoned reports whether the application has stopped polling: for aheadIdleTimeout, or
// briefly while another run of the process wanted memory.
func (r *aheadRun) abandoned(now time.Time) bool {
	attempts := r.c.cfg.aheadPool.JoinAttempts()
	unpolled := r.c.timeWithoutPoll(now)
	if unpolled == 0 || r.polledAt.Before(now.Add(-unpolled)) {
		r.polledAt = now
		r.joinAttempts = attempts
	}
	return unpolled >= aheadIdleTimeout || unpolled >= aheadYieldTimeout && attempts != r.joinAttempts
}

// evict drops the delivered ranges too. The fetcher then buffers as little as without read-ahead.
func (r *aheadRun) evict() {
	for _, s := range r.streams {
		evicted := s.evict(r.configured.MinBacklog())
		r.a.withGate(func(g *readahead.Gate) { g.Dropped(evicted) })
	}
}

// spent reports whether the run only finishes the ranges that it has begun.
func (r *aheadRun) spent() bool { return r.pace.Spent() || !r.limits.Enabled() }

// adopt takes the streams that the fetcher has handed over. The first need all connections, so
// that a broker that refuses some delays no record.
func (r *aheadRun) adopt(now time.Time) {
	l := r.limits
	l.Connections = min(l.Connections, len(r.conns.all))
	limit := l.Partitions()
	if r.pace == nil && !r.conns.allOpen() || r.pace != nil && r.spent() {
		limit = 0
	}
	r.streams = append(r.streams, r.a.exchange(len(r.streams), limit)...)
	if r.pace == nil && r.conns.allOpen() {
		r.outcome = readahead.Finished
	}
	if r.pace == nil && len(r.streams) > 0 {
		r.a.withGate(func(g *readahead.Gate) { r.pace = readahead.NewPace(g.Baseline(), r.initial, now) })
		r.idleAt = now.Add(aheadIdleTimeout)
	}
}

// goesOn reports whether the run has anything to wait for, and otherwise sets its outcome.
func (r *aheadRun) goesOn(now time.Time) bool {
	if r.spent() && r.outcome == readahead.Finished {
		r.outcome = readahead.NoGain
	}
	if len(r.streams) == 0 { // the fetcher may hand over more after its response
		return !r.interrupted && !r.spent() && r.a.backlogLeft.Load() && now.Before(r.idleAt)
	}
	if r.inFlight > 0 {
		return true
	}
	// Nothing could be requested. Only a poll would change that, if it had records to take.
	unpaused := slices.ContainsFunc(r.streams, func(s *aheadStream) bool { return !s.paused() })
	if unpaused && r.queued() == 0 && r.conns.allOpen() || !now.Before(r.idleAt) {
		r.outcome = readahead.Idle
		return false
	}
	return true
}

// queued returns the bytes of the streams that a poll can take.
func (r *aheadRun) queued() (n int64) {
	for _, s := range r.streams {
		if !s.paused() {
			n += s.queued
		}
	}
	return n
}

// deliver moves cached ranges to their partitions' buffers, as far as these have room.
func (r *aheadRun) deliver(now time.Time) {
	for i := 0; i < len(r.streams); {
		s := r.streams[i]
		r.discardUseless(s)
		var rng *readahead.Range
		if !s.paused() && s.hasRoom && r.queued() < r.limits.Queued() {
			rng = s.plan.Take(s.position)
		}
		if rng == nil {
			i++
			continue
		}
		rf, extent := s.fetches[rng], rng.Extent()
		overlap := min(extent.Bytes, extent.Estimate(s.position-extent.First))
		ok := s.deliver(r.c, rf)
		r.free(rf)
		r.pace.Used(r.limits, extent.Bytes-overlap, overlap)
		r.a.withGate(func(g *readahead.Gate) { g.Consumed(extent.Bytes - overlap) })
		r.idleAt = now.Add(aheadIdleTimeout)
		r.outcome = readahead.Finished
		r.streams = append(slices.Delete(r.streams, i, i+1), s)
		if !ok {
			r.drop(s, now.Add(aheadPartitionHold))
		}
	}
}

func (r *aheadRun) discardUseless(s *aheadStream) {
	for {
		rng := s.plan.TakeUseless(s.position, 2*r.configured.Window)
		if rng == nil {
			return
		}
		s.unused += rng.Extent().Bytes
		r.pace.Used(r.limits, 0, rng.Extent().Bytes)
		r.free(s.fetches[rng])
	}
}

// request gives each idle connection the most urgent range.
func (r *aheadRun) request(allowance readahead.Allowance, now time.Time) {
	for r.conns.hasIdle() && r.inFlight < allowance.InFlight && !r.pace.AwaitsFirstRound() {
		s, rng := r.mostUrgent(allowance.Range)
		if rng == nil {
			return
		}
		window := allowance.Window
		if rng.Kind != readahead.Gap { // leave room for one
			window -= allowance.Range
		}
		if r.held > 0 && r.held+rng.MaxBytes > window && !rng.Blocks(s.position) {
			return
		}
		if !r.c.cfg.aheadPool.Acquire(rng.MaxBytes) {
			return
		}
		lease := r.c.budget.ReserveAhead(rng.MaxBytes)
		if lease == nil {
			r.c.cfg.aheadPool.Release(rng.MaxBytes)
			return
		}
		rf := &rangeFetch{stream: s, rng: rng, lease: lease, timeout: r.pace.Timeout(allowance, rng.MaxBytes)}
		rf.request, rf.plan = s.request(&r.c.cfg, rng)
		s.plan.Add(rng)
		s.fetches[rng] = rf
		s.requestedAt = now
		r.held += rng.MaxBytes
		r.inFlight += rng.MaxBytes
		r.pace.Sent(now)
		r.conns.send(rf)
	}
}

// mostUrgent returns the next range of the stream that needs one most, or nil. So while each
// connection can have its own partition, no offset is guessed.
func (r *aheadRun) mostUrgent(size int64) (stream *aheadStream, rng *readahead.Range) {
	for _, s := range r.streams {
		next := s.next(r.limits, size)
		if next == nil || r.spent() && next.Kind != readahead.Gap {
			continue
		}
		if rng == nil || cmp.Or(
			cmp.Compare(next.Kind, rng.Kind),
			cmp.Compare(s.plan.Len(), stream.plan.Len()),
			s.requestedAt.Compare(stream.requestedAt),
		) < 0 {
			stream = s
			rng = next
		}
	}
	return stream, rng
}

// dropFinished returns the partitions that need no further range.
func (r *aheadRun) dropFinished() {
	for _, s := range slices.Clone(r.streams) {
		if s.plan.Len() == 0 && (s.position >= s.end || r.spent()) {
			r.drop(s, time.Time{})
		}
	}
}

// handle applies an event of a connection. An error ends the run.
func (r *aheadRun) handle(e aheadEvent) error {
	r.conns.finish(e)
	rf := e.fetch
	if rf == nil {
		if e.err != nil {
			r.outcome = readahead.Refused
		}
		return e.err
	}
	now := time.Now()
	r.inFlight -= rf.rng.MaxBytes
	r.pace.Received(r.limits, readahead.Sample{Bytes: rf.extent.Bytes, Took: rf.took}, now)
	s := rf.stream
	if e.err == nil && !s.dropped && !rf.extent.Empty() {
		s.plan.Complete(rf.rng, rf.extent)
		rf.cached = true
		return nil
	}
	r.discard(rf)
	switch {
	case errors.Is(e.err, errAheadThrottled):
		r.outcome = readahead.Refused
	case e.err != nil:
		r.outcome = readahead.Failed
	case s.dropped:
	case rf.response.part == nil: // the partition has an error, which the fetcher finds again
		r.outcome = readahead.Failed
		r.drop(s, now.Add(aheadPartitionHold))
	default: // no records, as from tiered storage that is overloaded
		r.outcome = readahead.Refused
		r.drop(s, now.Add(aheadPartitionHold))
	}
	return e.err
}

// drop returns a partition to the fetcher, and discards its cached ranges.
func (r *aheadRun) drop(s *aheadStream, notBefore time.Time) {
	for _, rf := range s.fetches {
		if rf.cached {
			s.unused += rf.extent.Bytes
			r.discard(rf)
		}
	}
	s.release(notBefore)
	r.interrupted = s.position < s.end || s.plan.Len() > 0
	r.streams = slices.DeleteFunc(r.streams, func(other *aheadStream) bool { return other == s })
	r.a.f.wakeup()
}

// discard frees a range that was requested in vain.
func (r *aheadRun) discard(rf *rangeFetch) {
	r.a.withGate(func(g *readahead.Gate) { g.Dropped(rf.rng.MaxBytes) })
	r.free(rf)
}

// free releases the run's hold on the memory of a range that is not in flight.
func (r *aheadRun) free(rf *rangeFetch) {
	delete(rf.stream.fetches, rf.rng)
	r.held -= rf.rng.MaxBytes
	r.c.cfg.aheadPool.Release(rf.rng.MaxBytes)
	if rf.lease != nil {
		rf.lease.Release()
	}
}
