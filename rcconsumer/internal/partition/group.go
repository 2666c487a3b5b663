package partition

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/committrack"
	"example.com/readcommitted/rcconsumer/internal/cursor"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// ownership is a member's hold on a partition. It never returns to partitionOwned.
type ownership uint8

const (
	partitionOwned ownership = iota
	// partitionRevoked keeps the cursor stopped and returns no record. Offsets can be committed until
	// the partition is closed.
	partitionRevoked
	// partitionLost rejects commits too.
	partitionLost
)

// groupState is the state of a partition that matters only in a group. It is guarded by the
// partition's lock.
type groupState struct {
	ownership  ownership
	tracker    committrack.Tracker
	annotation annotation
	// stored is the group's commit, even if the partition has started elsewhere. storedAt is zero unless this assignment has
	// sent it.
	stored   GroupCommit
	storedAt time.Time
	// acknowledged is set once a commit of this assignment has passed a record.
	acknowledged bool
	// recordTopic caches Origins.topicName for the current log; empty if not yet needed.
	recordTopic string
	// recordTopics holds the values that recordTopic has had. In a session, no other assignment shares one.
	recordTopics []string
	// highestNext is the highest position before any seek or reset.
	highestNext int64
	// epochlessEnd follows the highest returned record that has no leader epoch.
	epochlessEnd int64
	// pendingSeek is the target of a SetOffsets call in cursor.Initializing. It overrides the
	// group's offset.
	pendingSeek *kgo.EpochOffset
}

func newGroupState() groupState {
	return groupState{tracker: committrack.New(committrack.NoOffset), stored: GroupCommit{At: committrack.NoOffset}}
}

// initialize records the group's commit. resumes is set if the partition starts at its offset.
func (g *groupState) initialize(commit GroupCommit, resumes bool) {
	if g.storedAt.IsZero() { // otherwise kgo.AdjustFetchOffsetsFn has committed since the OffsetFetch
		g.stored = commit
	}

	// Suppose the group is at 900, and kgo.AdjustFetchOffsetsFn starts at 500. A tracker that knew of 900 would take
	// every commit below it for a rewind, and skip it.
	if resumes || g.pendingSeek != nil {
		g.tracker.SetCommitted(commit.At)
	}
}

// deferSeek records a seek that precedes initialize.
func (g *groupState) deferSeek(to kgo.EpochOffset) { g.pendingSeek = &to }

// returned records that a poll has returned the offsets first to last of a batch.
func (g *groupState) returned(first, last int64, batch *pass.Kept) {
	g.tracker.AddReturned(first, last, batch.Epoch, batch.EpochBefore)
	if batch.Epoch < 0 {
		g.epochlessEnd = max(g.epochlessEnd, last+1)
	}
}

// store records any commit of this assignment.
func (g *groupState) store(commit GroupCommit) {
	g.stored = commit
	g.storedAt = time.Now()
}

// committed records a commit that was selected as po, and is no renewal.
func (g *groupState) committed(at kgo.EpochOffset, po *Commit) {
	g.tracker.RecordCommit(at, po.moves)
	g.annotation.committed = po.revision
	g.acknowledged = g.acknowledged || !po.Optional
}

// leave records that a seek or reset moves the position away from next.
func (g *groupState) leave(next int64) { g.highestNext = g.reached(next) }

// reached returns the highest position of this assignment, given the current one.
func (g *groupState) reached(next int64) int64 { return max(g.highestNext, next) }

// reset records an automatic offset reset. One that goes back begins another log.
func (g *groupState) reset(next int64, to kgo.EpochOffset) {
	if to.Offset < next {
		// The new log reuses offsets. Its records get another Topic string, so that the commit of an old record cannot
		// pass them.
		g.recordTopic = ""
		g.annotation.set(nil)
	}
	g.tracker.Reset(next, to)
	g.leave(next)
}

// disown gives later records a new Topic string, and forgets the earlier ones.
func (g *groupState) disown() {
	g.recordTopic = ""
	g.recordTopics = nil
}

func (g *groupState) revoke(lost bool) {
	// A purge revokes a lost partition again. Its commit could then overwrite that of the next owner.
	g.ownership = max(g.ownership, partitionRevoked)
	if lost {
		g.ownership = partitionLost
	}
}

// revoked reports whether the partition is revoked or lost.
func (g *groupState) revoked() bool { return g.ownership != partitionOwned }

func (g *groupState) lost() bool { return g.ownership == partitionLost }

// EpochlessEnd returns an offset from which all records that this assignment has returned have a leader epoch.
func (p *State) EpochlessEnd() int64 {
	p.lockPassive()
	defer p.unlock()
	return p.group.epochlessEnd
}

// Initialize sets the start offset of a newly assigned partition. A pending seek
// takes precedence. It returns false if the partition is already initialized. recreated is
// set if start is the reset policy for a recreated topic. The caller must call Route.
func (p *State) Initialize(start kgoopt.Offset, commit GroupCommit, recreated bool) bool {
	p.lock()
	defer p.unlock()
	return p.initializeLocked(start, commit, recreated)
}

// StopUninitialized stops a partition that has got no start offset, until a seek. Health reports
// reason, unless that is nil.
func (p *State) StopUninitialized(reason error) {
	p.lock()
	defer p.unlock()
	if reason != nil && p.cursor.State() == cursor.Initializing && p.group.pendingSeek == nil {
		p.failures.stopped.Fail(reason, time.Now())
	}
	p.events.Reroute = p.initializeLocked(kgoopt.Offset{At: kgoopt.AwaitSeek}, GroupCommit{At: committrack.NoOffset}, false)
}

func (p *State) initializeLocked(start kgoopt.Offset, commit GroupCommit, recreated bool) bool {
	if p.cursor.State() != cursor.Initializing {
		return false
	}

	p.cursor.AwaitReset()
	p.startedAt = time.Now()
	p.pos.Committed = commit.At.Offset
	at, exact := start.Exact()
	p.group.initialize(commit, exact && at == commit.At.Offset)

	switch {
	case p.group.pendingSeek != nil:
		// The application has called SetOffsets since the assignment, and the slower OffsetFetch must not undo that.
		p.userSeekLocked(*p.group.pendingSeek)
	case start.At == kgoopt.AtCommitted:
		// A commit would have replaced this start, so the group has none, and the application has forbidden a guess.
		p.stopWithErrorLocked(fmt.Errorf("topic %s partition %d: %w", p.topic, p.id, ErrNoCommittedOffset))
		p.repeatStopErrorLocked()
	case recreated && start.NoReset && !start.Stored:
		// Starting in the new topic would be an offset reset, which kgo.NoResetOffset forbids.
		p.stopRecreatedLocked()
	case start.At == kgoopt.AwaitSeek:
		p.cursor.Stop()
	default:
		p.startAtLocked(start)
		p.reset.recreated = recreated && !start.Stored
		p.reset.from = -1
		p.reset.needsCommit = commit.Needed
	}
	return true
}

// EndTransaction rewinds the partition if a transaction that did not commit polled or
// sought it. Other partitions keep their buffers. After a rewind, the caller must do as after Seek.
func (p *State) EndTransaction(committed bool) (rewound bool) {
	if committed {
		p.lockPassive()
		defer p.unlock()
		p.group.tracker.Settle()
		return false
	}
	p.lock()
	defer p.unlock()
	return p.rollBackLocked()
}

// Disown follows the refusal of a commit of r. If CommitForOwnRecord still accepts r, a later commit could
// pass it. Disown then makes that refuse all returned records, and rewinds as after an abort.
func (p *State) Disown(r *kgo.Record) (rewound bool) {
	p.lock()
	defer p.unlock()
	if _, own := p.commitForOwnRecordLocked(r); !own {
		return false
	}
	p.group.disown()
	return p.rollBackLocked()
}

func (p *State) rollBackLocked() (rewound bool) {
	to, ok := p.group.tracker.Rollback()

	// A rewind would start a revoked partition again, beside its new owner.
	if !ok || p.group.revoked() {
		return false
	}

	// seekLocked forgets a pending validation, a queued reset and a stop. The rewind would then miss a truncation,
	// or read past an anomaly.
	validated := p.cursor.State() == cursor.Fetching && !p.cursor.Unvalidated() && p.queue.LastReset() < 0
	p.start = kgoopt.Offset{At: to.Offset, Epoch: -1, Stored: true}
	stop := p.failures.stopped
	limit, _ := p.cursor.Limit()
	p.classifyRollbackLocked(to.Offset)
	p.seekLocked(to.Offset, to.Epoch)

	if !validated {
		p.cursor.RequireValidation()
	}
	if stop.Active() && to.Offset < limit { // only SetOffsets ends a stop
		p.failures.stopped = stop
		p.cursor.StopAt(limit)
	}
	return true
}

// Revoke stops returning the partition's records. Unless the partition is lost,
// its offset can be committed until it is closed.
func (p *State) Revoke(lost bool) {
	p.lock()
	defer p.unlock()
	p.giveUpLocked()
	p.group.revoke(lost)
}

// Close ends the assignment. The partition then returns no record, rejects commits, and ignores
// responses, seeks and leaders. The caller must call Route, which removes it from its fetcher.
func (p *State) Close() {
	p.lock()
	defer p.unlock()
	p.giveUpLocked()
	p.closed = true
	if earlier := p.wait.turn.leave(p.cursor.Wait().Past(), p.passedBytesLocked() > 0); earlier != (earlierWait{}) {
		p.env.earlierWaits.put(p.Key(), earlier)
	}
	p.flushTotalsLocked()
	p.recordOriginLocked()
}

func (p *State) giveUpLocked() {
	// A revoked partition comes here again when it is closed.
	first := !p.group.revoked() && !p.closed
	if first && p.cursor.Wait() != nil {
		p.wait.turn.barren = p.barrenLocked()
	}
	p.stopLocked()
	if first { // a second report could abort a later transaction, which has none of its records
		p.env.Owner.Revoking(p.group.tracker.Uncommitted())
	}
}

// Stop frees the buffer and stops fetching, when the consumer closes.
func (p *State) Stop() {
	p.lock()
	defer p.unlock()
	p.stopLocked()
}

func (p *State) stopLocked() {
	p.clearBufferLocked()
	p.cursor.End()
}
