package fetchsched

import (
	"cmp"
	"time"

	"example.com/readcommitted/rcconsumer/internal/backoff"
)

// Scope says which partitions a request may have.
type Scope uint8

// The scopes.
const (
	AllPartitions Scope = iota
	// LivePoll is a long poll for the live partitions, while the buffer is full.
	LivePoll
	// LiveCheck is for the live partitions too. It does not wait for records, because the backlog
	// may soon need the connection.
	LiveCheck
	// MarkerRead is for stalled partitions; see marker_read.go.
	MarkerRead
)

// LiveOnly reports whether the scope is limited to live partitions.
func (s Scope) LiveOnly() bool { return s == LivePoll || s == LiveCheck }

// Partition describes a partition that has a valid fetch offset, and is neither paused nor read ahead.
type Partition struct {
	Backlog    bool // the fetch offset is below the end offset
	EndUnknown bool // so it may have a backlog; it counts as live
	Live       bool // it lacks at most LiveOffsets
	Buffered   bool // it has records or an error for a poll, and they are not just the first of its live records
	// Full is set if it has buffered two or more responses, and Options.PartitionBytes in all.
	Full bool
	// BackoffUntil follows RetryBackoff, StuckBackoff, or an empty response that was not at the end
	// offset. A request with such a partition would return at once.
	BackoffUntil time.Time
	// Probe is set if it must be fetched alone, to explain empty responses below its end offset.
	Probe bool
	// Peek is set if that probe is at read_uncommitted, and needs only one batch.
	Peek bool
	// Failing is set if its latest Fetch has failed, so it may have a backlog although it looks caught up.
	Failing bool
	// LookAhead is set if it must be fetched at read_uncommitted; see look_ahead.go.
	LookAhead bool
	// Waits is set if it has batches that wait for a marker.
	Waits bool
	// LookAheadAt is when it will need a look-ahead, unless a response brings its marker first. It may be zero.
	LookAheadAt time.Time
	// Stalled is set if it has nothing for a poll before a marker that may be far away; see marker_read.go.
	Stalled bool
	// Overdue is set if it has a backlog, and a wait for markers has held back records of an earlier response.
	Overdue bool
	// ResponseAwaited is set if a response must show that its start offset belongs to its topic ID,
	// or give an end offset for which the application may wait.
	ResponseAwaited bool
	BatchBytes      int64 // the mean in its latest response with records; 0 before the first
	// Earned is the size that it may fetch in spite of Buffer.PartitionShare. It starts over at each pause.
	Earned int64
}

// OutOfLivePlans reports whether no request for live partitions may have it. Such a request bypasses the full buffer, so
// it must add neither a backlog nor more records to a partition that already has some.
func (p *Partition) OutOfLivePlans() bool { return !p.Live || p.Buffered }

// PlainBacklog reports whether it needs nothing from a response but its share of the records.
func (p *Partition) PlainBacklog() bool {
	return p.Backlog && !p.Live && !p.Probe && !p.Failing && !p.LookAhead && !p.Waits && !p.Stalled && !p.Overdue && !p.ResponseAwaited
}

const (
	// FewBytes is the size up to which a partition's new records precede backlogs.
	FewBytes = 64 << 10
	// FewOffsets is a single record and its marker, which do so at any size.
	FewOffsets = 2
	// assumedOffsetBytes stands in for a partition that has returned no records yet.
	assumedOffsetBytes = 1 << 10
)

// LiveOffsets returns how many offsets a live partition may lack, given its bytes per offset or 0.
// A backlog that fills a response can keep these out of it.
func LiveOffsets(offsetBytes int64) int64 {
	return max(FewOffsets, FewBytes/cmp.Or(offsetBytes, assumedOffsetBytes))
}

// RetryBackoff returns a partition's backoff after its nth retriable error in a row. The first is
// short, because the usual cause is a leader change.
func RetryBackoff(n int) time.Duration {
	return backoff.Exponential(n, 50*time.Millisecond, 2*time.Second)
}

// StuckBackoff returns a partition's backoff after its nth other failure at one offset, such as a
// corrupt batch. Each retry may download a whole response and return an error to the application.
func StuckBackoff(n int) time.Duration {
	return backoff.Exponential(n, 250*time.Millisecond, 5*time.Second)
}

// Plan selects the partitions of a request. The fetcher offers them in the order of the request:
// those that a response has served go last, because a broker fills it from the front.
type Plan struct {
	now       time.Time
	scope     Scope
	parked    bool
	lookAhead bool
	// With noProbe, a partition that needs a probe is selected like any other, and sets postponedProbe.
	noProbe, postponedProbe bool
	// With leavesStalled, a request for live partitions leaves the stalled ones to a MarkerRead.
	leavesStalled bool
	focused       bool // it is a MarkerRead for at most focusPartitions
	// maxPlainBacklogs is 0 for no limit; see Schedule.recordFill.
	maxPlainBacklogs int

	// Of the selected partitions:
	plainBacklogs                                         int
	partitions, backlogs, unknownEnds                     int
	lookAheadAt                                           time.Time // the first; zero if none
	batchBytes                                            int64     // the largest
	earned                                                int64     // the lowest
	probe, peek, responseAwaited, overdue, failing, waits bool

	// Of the skipped ones:
	skippedFull      bool
	skippedTurn      bool      // see SkipUntilTurn
	skippedLookAhead bool      // one could be in a look-ahead
	retryAt          time.Time // the first end of a backoff; zero if none

	live    bool // a selected or skipped partition is live
	stalled bool // one could be in a MarkerRead
}

// NewPlan returns an empty plan. parked is set if the fetch session has idle partitions that are
// not offered. The broker watches those during any request but a probe.
func NewPlan(now time.Time, scope Scope, parked bool) Plan {
	return Plan{now: now, scope: scope, parked: parked}
}

// NewPlan is like the function, and says whether the plan may have probes, and focuses on stalled partitions.
func (s *Schedule) NewPlan(scope Scope, parked bool) Plan {
	pl := NewPlan(s.snap.Now, scope, parked)
	pl.noProbe = s.probedTooLong()
	pl.leavesStalled = s.markers.mayExceedBudget() // otherwise that request may not be admitted
	pl.focused = scope == MarkerRead && s.markers.focused()
	if scope == AllPartitions && !s.snap.PrefersLag { // that function chooses among all partitions
		pl.maxPlainBacklogs = s.maxPlainBacklogs
	}
	return pl
}

// Add reports whether the request gets a partition. A probe replaces the partitions so far, and
// ends the plan.
func (pl *Plan) Add(p *Partition) (selected bool) {
	pl.live = pl.live || p.Live
	// A partition that is full or in backoff must not make a MarkerRead due, or the fetcher would spin on empty plans.
	// One that needs a probe would take over the request.
	stalled := p.Stalled && !p.Probe && !p.Full && !p.BackoffUntil.After(pl.now)
	pl.stalled = pl.stalled || stalled

	switch {
	case pl.scope.LiveOnly() && p.OutOfLivePlans():
		return false
	case pl.Saturated() && p.PlainBacklog():
		return false
	case pl.scope == MarkerRead && !stalled, pl.focused && pl.partitions == focusPartitions:
		return false
	case pl.scope.LiveOnly() && stalled && pl.leavesStalled:
		// It is live at the LSO, but looks far beyond that, and would take the room of the other live partitions.
		return false
	case p.BackoffUntil.After(pl.now):
		if pl.retryAt.IsZero() || p.BackoffUntil.Before(pl.retryAt) {
			pl.retryAt = p.BackoffUntil
		}
		return false
	case p.Full:
		pl.skippedFull = true
		return false
	case p.LookAhead != pl.lookAhead:
		// The isolation level is per request. An ordinary partition must not be read at read_uncommitted, and at
		// read_committed a look-ahead would never reach its marker.
		pl.skippedLookAhead = pl.skippedLookAhead || p.LookAhead
		return false
	case p.Probe && pl.noProbe:
		// A long series of probes would keep all other partitions waiting.
		pl.postponedProbe = true
	case p.Probe:
		// A broker exceeds its limits only for the first partition with records. So only an empty response to a
		// partition alone shows that it has none, and not a batch that is too large.
		*pl = Plan{now: pl.now, scope: pl.scope, probe: true, peek: p.Peek}
	}

	if pl.partitions == 0 || p.Earned < pl.earned {
		pl.earned = p.Earned
	}
	pl.partitions++
	if p.Backlog {
		pl.backlogs++
	}
	if p.PlainBacklog() {
		pl.plainBacklogs++
	}
	if p.EndUnknown {
		pl.unknownEnds++
	}
	if !p.LookAheadAt.IsZero() && (pl.lookAheadAt.IsZero() || p.LookAheadAt.Before(pl.lookAheadAt)) {
		pl.lookAheadAt = p.LookAheadAt
	}
	pl.batchBytes = max(pl.batchBytes, p.BatchBytes)
	pl.responseAwaited = pl.responseAwaited || p.ResponseAwaited
	pl.failing = pl.failing || p.Failing
	pl.waits = pl.waits || p.Waits
	pl.overdue = pl.overdue || p.Overdue
	return true
}

// Saturated reports whether the plan takes no further PlainBacklog, because the response would have no room for it.
func (pl *Plan) Saturated() bool {
	return pl.maxPlainBacklogs > 0 && pl.plainBacklogs >= pl.maxPlainBacklogs
}

// SkipAgain stands in for Add, for a partition that is known to be skipped and is not stalled.
func (pl *Plan) SkipAgain(live bool) { pl.live = pl.live || live }

// SkipUntilTurn notes a backlog that waits for its turn at the room for undecided batches.
func (pl *Plan) SkipUntilTurn() { pl.skippedTurn = pl.skippedTurn || pl.scope == AllPartitions }

// Scope returns the scope of the plan.
func (pl *Plan) Scope() Scope { return pl.scope }

// Probe reports whether the plan is a probe.
func (pl *Plan) Probe() bool { return pl.probe }

// Peek reports whether it is a probe at read_uncommitted.
func (pl *Plan) Peek() bool { return pl.peek }

// ReadsUncommitted reports whether the request is at read_uncommitted, whatever the consumer's isolation level.
func (pl *Plan) ReadsUncommitted() bool { return pl.peek || pl.lookAhead }

// Dedicated reports whether the plan is a probe, a MarkerRead or a look-ahead. It then uses no fetch session, in which
// the broker would choose the order, and its response says nothing about the other partitions.
func (pl *Plan) Dedicated() bool { return pl.probe || pl.scope == MarkerRead || pl.lookAhead }

// HasBacklog reports whether a selected partition has a backlog.
func (pl *Plan) HasBacklog() bool { return pl.backlogs > 0 }

// MayDownload reports whether the response may be large.
func (pl *Plan) MayDownload() bool { return pl.backlogs+pl.unknownEnds > 0 || pl.lookAhead }

// HasLive reports whether the broker has a live partition. The fetcher must then take a step when
// the polls reach the next multiple of LiveCheckPolls.
func (pl *Plan) HasLive() bool { return pl.live || pl.parked }

// Idle reports whether the selected partitions only wait for new records.
func (pl *Plan) Idle() bool {
	return pl.backlogs == 0 && !pl.probe && !pl.postponedProbe && !pl.responseAwaited && !pl.skippedLookAhead
}

// alternates reports whether the request alternates with those of other partitions.
func (pl *Plan) alternates() bool {
	return pl.scope == MarkerRead || pl.skippedLookAhead
}

// caughtUp is like Idle, but false if a selected partition may have a backlog.
func (pl *Plan) caughtUp() bool { return pl.Idle() && pl.unknownEnds == 0 }

// empty reports whether a request would fetch nothing. Parked partitions need one to get their new records, but a
// MarkerRead has no fetch session, and so does not include them.
func (pl *Plan) empty() bool { return pl.partitions == 0 && (!pl.parked || pl.scope == MarkerRead) }
