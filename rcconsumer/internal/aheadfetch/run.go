package aheadfetch

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/neighbour"
	"example.com/readcommitted/rcconsumer/internal/readahead"
)

const (
	// aheadIdleTimeout is how long a run keeps its memory while the application
	// takes nothing, and how long it keeps the ranges of a paused partition.
	aheadIdleTimeout = 5 * time.Second
	// aheadYieldTimeout is the time without a poll after which a run yields to a new one.
	aheadYieldTimeout = 250 * time.Millisecond
	// aheadPartitionBackoff is how long the fetcher keeps a partition whose range was unusable.
	aheadPartitionBackoff = 10 * time.Second
)

// runPhase says which ranges a run still requests.
type runPhase uint8

const (
	runReading runPhase = iota // any, also of new partitions
	// runSpent only fills the gaps between its ranges, because it gains too little or has no window left.
	runSpent
	// runThrottled requests none, and is final. It delivers those that have counted against the quota.
	runThrottled
)

// runEnd is the event that ends a run.
type runEnd uint8

const (
	notEnded         runEnd = iota
	endStopped              // by Close or UpdateFetchMaxBytes
	endDrained              // it has nothing left to request or deliver
	endUnused               // the application takes nothing, or no memory is free
	endDisconnected         // its connections have given way
	endRequestFailed        // one of its own, or of the fetcher
)

// rangeResult is the fate of a range whose request has succeeded.
type rangeResult uint8

const (
	rangeDelivered rangeResult = iota
	rangeError                 // the partition has an error, which the fetcher finds again
	rangeEmpty                 // as from tiered storage that is overloaded
)

// run reads ahead from one broker until the backlog ends, it stops paying, or a connection
// fails. Only its own goroutine uses it.
type run struct {
	a   *Reader
	env *Env
	// configured is the limits at the start. The run ends if UpdateFetchMaxBytes changes them.
	configured readahead.Limits
	limits     readahead.Limits // what the gate and the process's pool leave of them

	pace      *readahead.Pace
	quota     neighbour.Quota
	throttled bool // never cleared
	// responses gets each range in flight once. requests is their number.
	responses chan *rangeFetch
	requests  int
	// streams holds the valid streams. One that has delivered a range moves to the end.
	streams []*stream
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
	lastRange   rangeResult
}

func newRun(a *Reader, limits readahead.Limits, pace *readahead.Pace) *run {
	return &run{
		a: a, env: a.env, configured: limits, limits: limits, pace: pace,
		responses: make(chan *rangeFetch), idleAt: time.Now().Add(aheadIdleTimeout),
	}
}

func (r *run) main(ctx context.Context) {
	r.env.runs.Add(1)
	defer r.env.runs.Add(-1)
	defer r.env.Pool.Leave()
	r.quota = r.a.quota()
	r.env.Log(kgo.LogLevelDebug, "read-ahead started", "broker", r.a.broker, "connections", r.a.conns.usable())
	end, err := r.loop(ctx)
	outcome := r.outcome(end)

	r.a.conns.want(0, time.Time{})
	if outcome == readahead.NoGain || end == endRequestFailed {
		// Connections usually stay open for the next backlog. These are useless or suspect, and may keep out other
		// clients.
		r.a.conns.retireAll()
	}

	// The fetcher may have handed over partitions since the last step. They must be returned too, or nobody would fetch
	// them again.
	r.streams = append(r.streams, r.a.exchange(0, 0)...)
	for len(r.streams) > 0 {
		r.drop(r.streams[0], time.Time{})
	}
	for r.requests > 0 { // cancelling a request would close its connection
		rf := <-r.responses
		r.finish(rf, time.Now())
		r.discard(rf)
	}
	r.a.endRun(r.configured, outcome, r.pace.Delivered())
	if err != nil && outcome == readahead.Failed && ctx.Err() == nil {
		r.env.reportNoReadAhead(aheadFailed, r.a.broker, err)
	}
	r.env.Log(kgo.LogLevelDebug, "read-ahead ended", "broker", r.a.broker, "outcome", outcome, "bytes", r.pace.Delivered(), "err", err)
}

// outcome judges a run that has ended, which decides when the next may start.
func (r *run) outcome(end runEnd) readahead.Outcome {
	switch {
	case end == endRequestFailed:
		return readahead.Failed
	case end == endUnused:
		return readahead.Idle
	case end == endDisconnected, r.phase() == runThrottled:
		// This precedes the cases below, because a run that had to yield says nothing about the link. It must not
		// lengthen the wait for the next run.
		return readahead.GaveWay
	case r.lastRange == rangeError:
		return readahead.Failed
	case r.lastRange == rangeEmpty:
		return readahead.Refused
	case r.phase() == runSpent:
		return readahead.NoGain
	default:
		return readahead.Finished
	}
}

func (r *run) phase() runPhase {
	switch {
	case r.throttled:
		return runThrottled
	case r.pace.Spent() || !r.limits.Enabled():
		return runSpent
	default:
		return runReading
	}
}

// loop returns the end of the run, and the failure of a connection, if any.
func (r *run) loop(ctx context.Context) (runEnd, error) {
	ticker := time.NewTicker(aheadYieldTimeout / 2) // for timeouts, the quota, and memory that others have freed
	defer ticker.Stop()
	for {
		if end := r.step(time.Now()); end != notEnded {
			return end, nil
		}
		select {
		case <-ctx.Done():
			return endStopped, nil
		case <-r.a.wake:
		case <-ticker.C:
		case rf := <-r.responses:
			if end := r.handle(rf); end != notEnded {
				return end, rf.err
			}
		}
	}
}

// step delivers and requests ranges.
func (r *run) step(now time.Time) runEnd {
	open := r.a.conns.usable()
	switch {
	case r.env.Limits() != r.configured:
		return endStopped
	case open == 0:
		return endDisconnected
	case r.a.f.Failing():
		// The extra connections may be why the ordinary one fails, as at a limit on connections, so they must go.
		return endRequestFailed
	}
	r.pace.SetOpen(open)
	r.a.withGate(func(g *readahead.Gate) { r.limits = g.Limit(r.configured).Within(r.env.Pool.Share()) })
	if r.quota.Allow(now).Suspended {
		r.throttled = true
	}
	r.adopt(open)

	for _, s := range slices.Clone(r.streams) {
		queued := s.state.Queued
		switch {
		case !s.refresh(r.limits, now):
			// A seek, a new leader or a recreated topic has made the ranges useless. The waste shrinks later windows,
			// so that an application that often seeks does not download a window each time.
			r.a.withGate(func(g *readahead.Gate) { g.Dropped(max(0, queued-s.state.Queued)) }) // by a seek
			r.drop(s, time.Time{})
		case s.paused() && now.Sub(s.pausedSince) >= aheadIdleTimeout:
			// A brief pause keeps its ranges, so that they are not downloaded twice. A long one must not tie up the
			// window.
			r.drop(s, time.Time{})
		}
	}
	if r.abandoned(now) {
		// All consumers of the process share the memory for ranges, so one that does not poll would slow the others.
		r.evict()
		return endUnused
	}
	r.deliver(now)
	if r.phase() == runThrottled {
		// The requested ranges have already counted against the quota. Dropping them would spend it on the same records
		// again.
		r.a.conns.want(0, time.Time{})
		return drainedUnless(r.requests > 0 || (r.queued() > 0 && now.Before(r.idleAt)))
	}
	allowance := r.pace.Allow(r.limits)

	// More connections help only if all are busy, or if the polls have run dry. Otherwise the application is the limit.
	if r.phase() == runReading && (r.requests >= open || r.queued() == 0) {
		r.a.conns.want(allowance.Connections, now.Add(aheadDemandGrace))
	}
	limited := r.request(allowance, now)
	r.dropFinished()
	return r.checkWork(limited, now)
}

// abandoned reports whether the application has stopped polling: for aheadIdleTimeout, or
// briefly while another run of the process wanted memory.
func (r *run) abandoned(now time.Time) bool {
	attempts := r.env.Pool.JoinAttempts()
	unpolled := now.Sub(r.env.LastPoll(now))
	if unpolled == 0 || r.polledAt.Before(now.Add(-unpolled)) {
		// The application has polled since the last step. Only a run that wants memory after that poll is a reason to
		// yield.
		r.polledAt = now
		r.joinAttempts = attempts
	}
	return unpolled >= aheadIdleTimeout || (unpolled >= aheadYieldTimeout && attempts != r.joinAttempts)
}

// evict drops the delivered ranges too. The fetcher then buffers as little as without read-ahead.
func (r *run) evict() {
	for _, s := range r.streams {
		evicted := s.lent.Evict(r.configured.MinBacklog())
		r.a.withGate(func(g *readahead.Gate) { g.Dropped(evicted) })
	}
}

// adopt takes the streams that the fetcher has handed over.
func (r *run) adopt(open int) {
	l := r.limits
	l.Connections = min(l.Connections, open)
	limit := l.Partitions()
	if r.phase() != runReading {
		limit = 0
	}
	r.streams = append(r.streams, r.a.exchange(len(r.streams), limit)...)
}

// checkWork ends a run that has nothing to wait for. limited is set if it waits for a quota.
func (r *run) checkWork(limited bool, now time.Time) runEnd {
	if len(r.streams) == 0 { // the fetcher may hand over more after its response
		return drainedUnless(!r.interrupted && r.phase() == runReading && r.a.expectsStreams() && now.Before(r.idleAt))
	}
	if limited || r.requests > 0 {
		return notEnded
	}
	// Nothing could be requested. Only a poll would change that, if it had records to take.
	unpaused := slices.ContainsFunc(r.streams, func(s *stream) bool { return !s.paused() })
	if (unpaused && r.queued() == 0) || !now.Before(r.idleAt) {
		return endUnused
	}
	return notEnded
}

func drainedUnless(waits bool) runEnd {
	if waits {
		return notEnded
	}
	return endDrained
}

// queued returns the bytes of the streams that a poll can take.
func (r *run) queued() (n int64) {
	for _, s := range r.streams {
		if !s.paused() {
			n += s.state.Queued
		}
	}
	return n
}

// deliver moves cached ranges to their partitions' buffers, as far as these have room.
func (r *run) deliver(now time.Time) {
	for i := 0; i < len(r.streams); {
		s := r.streams[i]
		r.discardUseless(s)
		var rng *readahead.Range

		// A delivered range no longer counts against the process's pool, although it still takes memory. So only a few
		// may wait for polls, and the others stay cached.
		if !s.paused() && s.state.HasRoom && r.queued() < r.limits.Queued() {
			rng = s.plan.Take(s.state.Offset)
		}
		if rng == nil {
			i++
			continue
		}
		rf, extent := s.fetches[rng], rng.Extent()
		overlap := min(extent.Bytes, extent.Estimate(s.state.Offset-extent.First))
		ok := s.deliver(rf)
		r.env.DecodeAhead()
		r.free(rf)
		r.pace.Used(r.limits, extent.Bytes-overlap, overlap)
		r.a.withGate(func(g *readahead.Gate) { g.Consumed(extent.Bytes - overlap) })
		r.idleAt = now.Add(aheadIdleTimeout)
		r.lastRange = rangeDelivered

		// The streams share the room, so the first would starve the others if it kept its place.
		r.streams = append(slices.Delete(r.streams, i, i+1), s)
		if !ok {
			// Only the fetcher handles a corrupt batch or a move back. It keeps the partition for a while, or the next
			// run would meet the same range at once.
			r.drop(s, now.Add(aheadPartitionBackoff))
		}
	}
}

func (r *run) discardUseless(s *stream) {
	for {
		rng := s.plan.TakeUseless(s.state.Offset, 4*r.configured.Window)
		if rng == nil {
			return
		}
		s.unused += rng.Extent().Bytes
		if !rng.Confirms() { // the fetcher would need that request too, so it is no reason to end the run
			r.pace.Used(r.limits, 0, rng.Extent().Bytes)
		}
		r.free(s.fetches[rng])
	}
}

// request gives each idle connection the most urgent range. It returns true if the rate that
// stays below a quota holds a range back.
func (r *run) request(allowance readahead.Allowance, now time.Time) (limited bool) {
	for r.requests < allowance.Connections && r.inFlight < allowance.InFlight && !r.pace.AwaitsFirstRound() {
		s, rng := r.mostUrgent(allowance)
		if rng == nil || !r.fits(s, rng, allowance.Window) {
			return false
		}
		if r.quota.Allow(now).Delay > 0 && r.pace.HeldBack(r.limits, now) {
			return true
		}
		if r.phase() == runSpent && rng.Kind != readahead.Gap {
			// HeldBack has just found the run spent. Only gaps are still worth a request, because the ranges after them
			// are useless otherwise.
			return false
		}
		conn := r.a.conns.take()
		if conn == nil {
			return false
		}
		lease := r.reserve(rng.MaxBytes)
		if lease == nil {
			r.a.conns.release(conn)
			return false
		}
		rf := &rangeFetch{stream: s, rng: rng, lease: lease, timeout: r.pace.Timeout(allowance, rng.MaxBytes)}
		r.send(conn, rf, now)
	}
	return false
}

// fits reports whether the window has room for a range.
func (r *run) fits(s *stream, rng *readahead.Range, window int64) bool {
	queued := r.queued()

	// The ranges after a gap may fill the window, and none can be delivered before the gap is fetched. So a range
	// without which the application would get nothing always fits.
	return r.held+queued+rng.MaxBytes <= window || (queued == 0 && (r.held == 0 || rng.Blocks(s.state.Offset)))
}

// reserve takes n bytes from the process's pool and the consumer's budget, or returns nil.
func (r *run) reserve(n int64) *fetchbuf.Lease {
	if !r.env.Pool.Acquire(n) {
		return nil
	}
	lease := r.env.Budget.ReserveAhead(n)
	if lease == nil {
		r.env.Pool.Release(n)
		return nil
	}
	lease.OnRelease = r.a.Wakeup // polls have made room in the window
	r.held += n
	return lease
}

func (r *run) send(conn *connection, rf *rangeFetch, now time.Time) {
	s, rng := rf.stream, rf.rng
	rf.conn = conn
	rf.request, rf.plan = s.request(r.env.Request, rng, rf.timeout)
	s.plan.Add(rng)
	s.fetches[rng] = rf
	s.requestedAt = now
	r.requests++
	r.inFlight += rng.MaxBytes
	r.pace.Sent(now)
	r.quota.Charge(rng.MaxBytes, now)
	go func() {
		rf.err = conn.fetch(r.a.broker, rf)
		r.responses <- rf
	}()
}

// finish records that a range is no longer in flight.
func (r *run) finish(rf *rangeFetch, now time.Time) {
	r.requests--
	r.inFlight -= rf.rng.MaxBytes
	r.a.received(now)
	r.quota.Received(rf.extent.Bytes, now)
	if errors.Is(rf.err, errAheadThrottled) {
		r.quota.Throttled(now)
		r.env.reportNoReadAhead(aheadThrottled, r.a.broker, rf.err)
	} else if rf.err != nil {
		r.a.conns.retireAll() // the others have probably failed too
	}
	r.a.conns.release(rf.conn)
}

// mostUrgent returns the next range of the stream that needs one most, or nil. So while each
// connection can have its own partition, no offset is guessed.
func (r *run) mostUrgent(allowance readahead.Allowance) (urgent *stream, rng *readahead.Range) {
	for _, s := range r.streams {
		next := s.next(r.limits, allowance)
		if next == nil || (r.phase() == runSpent && next.Kind != readahead.Gap) {
			continue
		}
		if rng == nil || cmp.Or(
			cmp.Compare(next.Kind, rng.Kind),
			cmp.Compare(s.plan.Len(), urgent.plan.Len()),
			s.requestedAt.Compare(urgent.requestedAt),
		) < 0 {
			urgent = s
			rng = next
		}
	}
	return urgent, rng
}

// dropFinished returns the partitions that need no further range.
func (r *run) dropFinished() {
	for _, s := range slices.Clone(r.streams) {
		if s.plan.Len() == 0 && (s.state.Offset >= s.end || r.phase() == runSpent) {
			r.drop(s, time.Time{})
		}
	}
}

// handle applies the response to a range.
func (r *run) handle(rf *rangeFetch) runEnd {
	now := time.Now()

	// finish retires all connections after an error. Only before that can a failure be told from connections that were
	// closed on purpose.
	gaveWay := r.a.conns.usable() == 0
	r.finish(rf, now)
	r.pace.Received(r.limits, readahead.Sample{Bytes: rf.extent.Bytes, Took: rf.took}, now)
	s := rf.stream
	if rf.err == nil && !s.dropped && !rf.extent.Empty() {
		s.plan.Complete(rf.rng, rf.extent, rf.edges)
		rf.cached = true
		return notEnded
	}
	r.discard(rf)
	switch {
	case errors.Is(rf.err, errAheadThrottled):
		r.throttled = true
	case rf.err != nil && gaveWay:
		// The keeper has closed the connection for another client's sake, which is no failure of the broker.
		return endDisconnected
	case rf.err != nil:
		return endRequestFailed
	case s.dropped:
		// The fetcher already has the partition back.
	case rf.response.Part == nil:
		// The partition has an error or a redirect. The fetcher's own request will find it, and handle it.
		r.lastRange = rangeError
		r.drop(s, now.Add(aheadPartitionBackoff))
	default:
		// The records exist, but the broker returned none, as overloaded tiered storage does. More requests would add
		// to its load.
		r.lastRange = rangeEmpty
		r.env.reportNoReadAhead(aheadFailed, r.a.broker, errAheadEmpty)
		r.drop(s, now.Add(aheadPartitionBackoff))
	}
	return notEnded
}

// drop returns a partition to the fetcher, and discards its cached ranges.
func (r *run) drop(s *stream, notBefore time.Time) {
	for _, rf := range s.fetches {
		if rf.cached {
			s.unused += rf.extent.Bytes
			r.discard(rf)
		}
	}
	s.release(notBefore)
	r.interrupted = s.state.Offset < s.end || s.plan.Len() > 0
	r.streams = slices.DeleteFunc(r.streams, func(other *stream) bool { return other == s })
	r.a.f.Wakeup()
}

// discard frees a range that was requested in vain.
func (r *run) discard(rf *rangeFetch) {
	r.a.withGate(func(g *readahead.Gate) { g.Dropped(rf.rng.MaxBytes) })
	r.free(rf)
}

// free releases the run's claim to the memory of a range that is not in flight.
func (r *run) free(rf *rangeFetch) {
	delete(rf.stream.fetches, rf.rng)
	r.held -= rf.rng.MaxBytes
	r.env.Pool.Release(rf.rng.MaxBytes)
	if rf.lease != nil {
		rf.lease.Release()
	}
}
