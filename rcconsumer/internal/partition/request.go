package partition

import (
	"time"

	"example.com/readcommitted/rcconsumer/internal/cursor"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/fetchsession"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// Target is one partition of a Fetch request.
type Target struct {
	Partition *State
	Offset    int64
	Lag       int64 // distance to the high watermark
	Epoch     int32
	TopicID   topicid.ID
	// OmitRack keeps the leader from redirecting to a follower.
	OmitRack bool
	Earned   int64 // see fetchsched.Partition
	// MaxBytes lowers the limit of the partition, unless it is 0. The wait has a copy of the records already.
	MaxBytes int64
	// TurnBytes may raise it; see waitroom.Grant.
	TurnBytes int64
	// Confirms is set if the request only confirms the gap at the start of the previous response.
	Confirms bool

	knownLSO     int64  // when it was sent; at most 0 if unknown, as for read-ahead
	gen          uint64 // of the cursor; a response to another is stale
	backlog      bool   // the fetch offset is below the end offset
	live         bool   // it is at or near the end offset
	atEnd        bool   // and that offset is known
	mayBeIdle    bool   // when it was sent; records that ListOffsets shows later may be newer than the response
	looksAhead   bool
	fromFollower bool

	// These are for the sender of the request:
	Cached  *fetchsession.Partition // nil without a session
	Handled bool                    // the response describes this partition
}

// sameRequest reports whether two targets of a partition are requested in the same way.
func (t *Target) sameRequest(u *Target) bool {
	return t.gen == u.gen && t.Offset == u.Offset && t.Epoch == u.Epoch && t.TopicID == u.TopicID && t.backlog == u.backlog
}

// OfferResult is the result of Offer.
type OfferResult uint8

// The results.
const (
	Skipped        OfferResult = iota
	Selected                   // the target is valid
	ReplicaExpired             // the read replica has expired, and the caller must call Route
)

// Offer offers the partition to the plan of a broker's next request.
func (p *State) Offer(broker int32, now time.Time, plan *fetchsched.Plan) (Target, OfferResult) {
	if p.staysOutOf(plan) {
		return Target{}, Skipped
	}
	p.lock()
	defer p.unlock()
	p.work.Offers++
	if p.readReplica.Expired(now) {
		p.readReplica.Clear()
		p.cursor.ChangeBroker()
		return Target{}, ReplicaExpired
	}
	return p.offerLocked(broker, now, plan)
}

func (p *State) offerLocked(broker int32, now time.Time, plan *fetchsched.Plan) (Target, OfferResult) {
	if p.sourceLocked() != broker || (plan.LookAhead() && !p.cursor.Wait().LooksAhead()) {
		return Target{}, Skipped
	}

	p.planned = false
	switch obstacle := p.obstacleLocked(now); {
	case obstacle == pausedByUser && now.Sub(p.pausedAt) >= briefPause:
		p.found.Store(foundOutOfLivePlans)
		return Target{}, Skipped
	case obstacle.isOwn(), p.readsAheadLocked():
		return Target{}, Skipped
	case obstacle.isForOthers():
		plan.SkipUntilTurn()
		return Target{}, Skipped
	}

	snap := p.scheduleInputLocked()
	snap.Overdue = snap.Backlog && p.cursor.Wait().Delays(p.cursor.Decided())
	if !plan.Add(&snap) {
		p.noteSkipLocked(&snap)
		return Target{}, Skipped
	}

	p.plannedGen = p.cursor.Gen()
	p.planned = true
	return Target{
		Partition: p, gen: p.cursor.Gen(), Offset: p.cursor.Offset(), Epoch: p.leaderEpoch, TopicID: p.topicID.ID(),
		Lag: max(0, p.pos.HighWatermark-p.cursor.Offset()), Earned: snap.Earned, knownLSO: p.pos.LastStableOffset,
		looksAhead: snap.LookAhead, backlog: snap.Backlog, live: snap.Live,
		MaxBytes: p.maxBytesLocked(), fromFollower: p.leader != broker, OmitRack: p.leader == broker && (p.readReplica.Suspended(now) || snap.LookAhead || plan.Peek()),
		Confirms: p.cursor.Wait().ConfirmationBytes() > 0, mayBeIdle: p.mayBeIdleLocked(), TurnBytes: p.turnBytesLocked(), atEnd: snap.Live && !snap.EndUnknown,
	}, Selected
}

func (p *State) scheduleInputLocked() fetchsched.Partition {
	backlog := p.cursor.ExpectsData(p.pos.end())
	endAwaited := (p.env.ReturnOnProgress && p.pos.end() < 0) || (!backlog && p.outdatedLocked())
	return fetchsched.Partition{
		Backlog:         backlog,
		EndUnknown:      p.pos.end() < 0,
		Live:            p.liveLocked(),
		Buffered:        p.queue.Deliverable() && !p.cutShort,
		Full:            !p.hasRoomLocked(),
		BackoffUntil:    p.cursor.BackoffUntil(),
		Probe:           p.cursor.ProbeDue(),
		Peek:            p.cursor.PeekDue(),
		Failing:         p.failures.fetch.Active(),
		LookAhead:       p.cursor.Wait().LooksAhead(),
		Waits:           p.cursor.Wait().Pending(),
		LookAheadAt:     p.cursor.Wait().LookAheadAt(),
		Stalled:         p.stalledLocked(),
		ResponseAwaited: p.mustConfirmStartLocked() || endAwaited,
		BatchBytes:      p.extent.BatchBytes(),
		Earned:          p.earnedLocked(),
	}
}

// liveLocked reports whether the partition is caught up, or lacks only a few records.
func (p *State) liveLocked() bool {
	return !p.cursor.ExpectsData(p.pos.end() - fetchsched.LiveOffsets(p.extent.Estimate(1)))
}

// Route moves the partition to the fetcher of its leader or read replica.
func (p *State) Route() {
	p.lock()
	defer p.unlock()
	p.events.LookupDue = p.cursor.State() == cursor.AwaitReset || p.mustValidateLocked()
	source := p.sourceLocked()
	var f Fetcher
	if !p.closed && source != NoLeader {
		f = p.env.Owner.Attach(p, source)
	}

	if p.fetcher != nil && p.fetcher != f {
		// The new fetcher does not know of the deferred request, so CaughtUp would trust an old end offset.
		p.outdateIfDeferredLocked()
		p.fetcher.Remove(p)
	}
	p.fetcher = f
	p.routedTo = source
	if f == nil {
		p.routedTo = NoLeader
	}
	p.enqueueLocked()
}

// FetchState says which fetcher to wake for a partition, and how urgently.
type FetchState struct {
	Broker  int32 // of the fetcher, or NoLeader
	Backlog bool
	// Missed is set if the partition is due, but the fetcher's latest request lacks it at its offset.
	Missed bool
}

// FetchState makes the next plan visit the partition, and describes it to the caller who wakes the fetcher.
func (p *State) FetchState() FetchState {
	p.lock()
	defer p.unlock()
	now := time.Now()
	planned := (p.planned && p.plannedGen == p.cursor.Gen()) || p.readsAheadLocked()
	due := !p.obstacleLocked(now).isOwn() && !p.cursor.BackoffUntil().After(now)
	return FetchState{Broker: p.routedTo, Backlog: p.cursor.ExpectsData(p.pos.end()), Missed: due && !planned}
}

// Pause precedes the partition's addition to the pauses. polled is set if the application has polled.
func (p *State) Pause(now time.Time, polled bool) {
	p.lock()
	defer p.unlock()
	p.passedAtPause = p.passedBytesLocked()
	if p.pausedAt.IsZero() && (polled || p.topicID.Fetched()) {
		p.pausedAt = now
	}
}

// Resume follows the partition's removal from the pauses. The caller must wake the fetcher, and
// queue the partition for polls if it is pollable.
func (p *State) Resume() (pollable bool) {
	p.lock()
	defer p.unlock()
	if p.Paused() { // with its topic
		return false
	}
	p.endPauseLocked()
	return p.queue.Deliverable()
}
