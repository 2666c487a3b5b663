package rcconsumer

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/committrack"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/monitor"
)

// commitMode is what is committed without being asked for.
type commitMode uint8

const (
	commitPlain         commitMode = iota // what earlier polls returned
	commitGreedy                          // what has been returned
	commitMarks                           // what has been marked
	commitManual                          // nothing but what lies unseen behind a commit
	commitTransactional                   // nothing at all: a commit beside one in a transaction would undo it
	commitMarksManual                     // nothing at all; what has been marked on request
)

func commitModeOf(cl *kgo.Client) commitMode {
	marks := kgoopt.Value[bool](cl, kgo.AutoCommitMarks)
	switch {
	case marks && kgoopt.Value[string](cl, kgo.TransactionalID) != "":
		return commitMarksManual
	case kgoopt.Value[string](cl, kgo.TransactionalID) != "": // offsets belong into transactions, as in kgo
		return commitTransactional
	case kgoopt.Value[bool](cl, kgo.DisableAutoCommit):
		return commitManual
	case kgoopt.Value[bool](cl, kgo.GreedyAutoCommit):
		return commitGreedy
	case marks:
		return commitMarks
	default:
		return commitPlain
	}
}

// committer decides what is committed and sends it through kgo.
type committer struct {
	c *Consumer

	mu               sync.Mutex
	explicitInFlight int // commits of the caller's in flight: nothing is committed beside them

	failures monitor.SharedStreak
}

// pendingOffset is an offset on its way to the group.
type pendingOffset struct {
	p     *partition // nil: the caller named a partition that is not read
	at    kgo.EpochOffset
	moves int  // of the partition's progress when the offset was read
	exact bool // the caller named the offset: it may go back

	topicID [16]byte // of the log that at refers to; zero if unknown
	derived bool     // taken from the position or the mark, not from an argument
}

// pendingOffsets are the offsets of one commit.
type pendingOffsets map[partitionKey]pendingOffset

// gather asks every partition what to commit. pick is called under the
// partition's lock.
func (cm *committer) gather(pick func(*partition) (kgo.EpochOffset, bool)) pendingOffsets {
	pending := make(pendingOffsets)
	for _, p := range cm.c.allPartitions() {
		p.mu.Lock()
		if at, ok := pick(p); ok {
			pending[p.key()] = pendingOffset{p: p, at: at, moves: p.tracker.Moves(), topicID: p.topicID, derived: true}
		}
		p.mu.Unlock()
	}
	return pending
}

// autoCommitOffsets are the offsets that auto-commit would commit now.
func (cm *committer) autoCommitOffsets() pendingOffsets {
	return cm.gather((*partition).autoCommitOffsetLocked)
}

// uncommitted are the offsets that everything handed out allows.
func (cm *committer) uncommitted() pendingOffsets {
	return cm.gather(func(p *partition) (kgo.EpochOffset, bool) {
		at := p.commitPositionLocked()
		return at, p.needsCommitLocked(at)
	})
}

// confirmUncommitted is uncommitted for a commit of them.
func (cm *committer) confirmUncommitted() pendingOffsets {
	return cm.gather(func(p *partition) (kgo.EpochOffset, bool) {
		at := p.commitPositionLocked()
		p.tracker.Confirm(at)
		return at, p.needsCommitLocked(at)
	})
}

// marked are the offsets that the marks allow.
func (cm *committer) marked() pendingOffsets { return cm.gather((*partition).markedOffsetLocked) }

// explicit are the caller's own offsets.
func (cm *committer) explicit(offsets map[string]map[int32]kgo.EpochOffset) pendingOffsets {
	pending := make(pendingOffsets)
	for topic, ps := range offsets {
		for id, at := range ps {
			po := pendingOffset{p: cm.c.partition(topic, id), at: at, exact: true}
			if po.p != nil {
				po.p.mu.Lock()
				po.moves, po.topicID = po.p.tracker.Moves(), po.p.topicID
				po.p.mu.Unlock()
			}
			pending[partitionKey{topic: topic, partition: id}] = po
		}
	}
	return pending
}

// offsetsForRecords returns the offsets that acknowledge records. It leaves out records
// of a deleted topic and reports them in stale.
func (cm *committer) offsetsForRecords(rs []*kgo.Record) (pending pendingOffsets, stale error) {
	pending = make(pendingOffsets)
	for r := range highestPerLog(rs) {
		po, err := cm.offsetForRecord(r)
		k := partitionKey{topic: r.Topic, partition: r.Partition}
		if err != nil {
			stale = err
		} else if other, ok := pending[k]; !ok || po.at.Offset >= other.at.Offset {
			pending[k] = po
		}
	}
	return pending, stale
}

func (cm *committer) offsetForRecord(r *kgo.Record) (pendingOffset, error) {
	p := cm.c.partition(r.Topic, r.Partition)
	if p == nil {
		return pendingOffset{at: kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset + 1}, exact: true}, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	at, topicID := p.commitOffsetLocked(r)
	current := cmp.Or(p.topicID, cm.c.group.topicID(p.topic)) // a new assignment has no ID yet
	if topicID != noTopicID && topicID != current {
		return pendingOffset{}, p.recreatedError()
	}
	return pendingOffset{p: p, at: p.extendCommitLocked(at), moves: p.tracker.Moves(), topicID: current}, nil
}

// commitPositionLocked is what a commit of everything handed out commits.
func (p *partition) commitPositionLocked() kgo.EpochOffset {
	if p.cfg.commitRecordsOnly {
		return p.tracker.Returned()
	}
	return p.positionOffsetLocked()
}

// needsCommitLocked reports whether to commit an offset. Where reading goes on by itself
// after a loss is no record's place.
func (p *partition) needsCommitLocked(at kgo.EpochOffset) bool {
	if p.cfg.commitRecordsOnly && p.tracker.IsImplicitStart(at) {
		return false
	}
	return p.tracker.NeedsCommit(at)
}

func (p *partition) autoCommitOffsetLocked() (at kgo.EpochOffset, ok bool) {
	switch p.cfg.commitMode {
	case commitTransactional, commitMarksManual:
		return committrack.NoOffset, false
	case commitManual:
		return p.trailingCommitLocked()
	case commitMarks:
		if at, ok = p.markedOffsetLocked(); !ok {
			return p.trailingCommitLocked()
		}
		return at, ok
	case commitPlain:
		if at, ok = p.tracker.BeforePoll(); ok {
			return at, p.needsCommitLocked(at)
		}
	default:
	}
	at = p.commitPositionLocked()
	return at, p.needsCommitLocked(at)
}

func (p *partition) markedOffsetLocked() (at kgo.EpochOffset, ok bool) {
	mark, marked := p.tracker.Mark()
	if !marked {
		return committrack.NoOffset, false
	}
	at = p.extendCommitLocked(mark)
	return at, p.needsCommitLocked(at)
}

// extendCommitLocked is what a commit of at may pass besides.
func (p *partition) extendCommitLocked(at kgo.EpochOffset) kgo.EpochOffset {
	if p.cfg.commitRecordsOnly {
		return at
	}
	return p.tracker.Extend(at, p.commitPositionLocked())
}

// trailingCommitLocked is where a commit that covers everything handed out may go on to:
// past what lies behind it unseen.
func (p *partition) trailingCommitLocked() (at kgo.EpochOffset, ok bool) {
	at = p.commitPositionLocked()
	return at, !p.cfg.commitRecordsOnly && p.tracker.AllCommitted() && at.Offset > p.tracker.Committed().Offset
}

// isAutomatic reports whether anything handed out is committed without being asked
// for.
func (m commitMode) isAutomatic() bool { return m < commitManual }

// usesMarks reports whether records are marked for commits.
func (m commitMode) usesMarks() bool { return m == commitMarks || m == commitMarksManual }

// run commits at the auto-commit interval.
func (cm *committer) run(ctx context.Context) {
	t := time.NewTicker(cm.c.cfg.commitInterval)
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
		cm.clearObsoleteFailure()
		if cm.idle() {
			cm.autoCommit(ctx)
		}
	}
}

func (cm *committer) idle() bool {
	cm.mu.Lock()
	defer cm.mu.Unlock()
	return cm.explicitInFlight == 0
}

// suspendAutoCommit keeps auto-commit away until the returned function is called.
func (cm *committer) suspendAutoCommit() (resume func()) {
	cm.mu.Lock()
	cm.explicitInFlight++
	cm.mu.Unlock()
	return func() {
		cm.mu.Lock()
		cm.explicitInFlight--
		cm.mu.Unlock()
	}
}

// autoCommitCallback is what follows a commit that the consumer makes on its own.
func (cm *committer) autoCommitCallback() commitFunc {
	if fn := cm.c.cfg.onAutoCommit; fn != nil {
		return fn
	}
	return func(_ *Consumer, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		if err == nil {
			err = firstCommitError(resp)
		}
		if err != nil && cm.c.ctx.Err() == nil {
			cm.c.report.log(kgo.LogLevelWarn, "auto-commit failed", "group", cm.c.cfg.group, "err", err)
		}
	}
}

// commitSync commits for the caller, or on revoke: no other commit runs beside it, and
// done has been called when it returns.
func (cm *committer) commitSync(ctx context.Context, pending pendingOffsets, done commitFunc) {
	if len(pending) == 0 {
		return
	}
	defer cm.suspendAutoCommit()()
	cr := &commitRequest{committer: cm, offsets: pending}
	cm.c.cl.CommitOffsetsSync(cr.context(ctx), pending.offsets(), cr.onResponse(done))
}

// autoCommit commits at the interval. It waits for the answer, but commits of the
// caller's own that need not wait are taken meanwhile.
func (cm *committer) autoCommit(ctx context.Context) {
	pending, done := cm.autoCommitOffsets(), cm.autoCommitCallback()
	if len(pending) == 0 {
		return
	}
	finished := make(chan struct{})
	cr := &commitRequest{committer: cm, offsets: pending, auto: true}
	cm.c.cl.CommitOffsets(cr.context(ctx), pending.offsets(), cr.onResponse(func(c *Consumer, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		defer close(finished)
		done(c, req, resp, err)
	}))
	<-finished
}

// commitOnRevoke commits on revoke. As in kgo the callback hears of it also if there was
// nothing to commit.
func (cm *committer) commitOnRevoke(ctx context.Context) {
	pending, done := cm.autoCommitOffsets(), cm.autoCommitCallback()
	if len(pending) == 0 {
		done(cm.c, kmsg.NewPtrOffsetCommitRequest(), kmsg.NewPtrOffsetCommitResponse(), nil)
		return
	}
	cm.commitSync(ctx, pending, done)
}

// commitAsync commits for the caller and does not wait.
func (cm *committer) commitAsync(ctx context.Context, pending pendingOffsets, done commitFunc) {
	resume := cm.suspendAutoCommit()
	cr := &commitRequest{committer: cm, offsets: pending}
	cm.c.cl.CommitOffsets(cr.context(ctx), pending.offsets(), cr.onResponse(func(c *Consumer, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		defer resume()
		done(c, req, resp, err)
	}))
}

func (pending pendingOffsets) offsets() map[string]map[int32]kgo.EpochOffset {
	offsets := make(map[string]map[int32]kgo.EpochOffset)
	for k, po := range pending {
		if offsets[k.topic] == nil {
			offsets[k.topic] = make(map[int32]kgo.EpochOffset)
		}
		offsets[k.topic][k.partition] = po.at
	}
	return offsets
}

func (cm *committer) commitAndWait(ctx context.Context, pending pendingOffsets) (err error) {
	cm.commitSync(ctx, pending, func(_ *Consumer, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, commitErr error) {
		if err = commitErr; err == nil {
			err = firstCommitError(resp)
		}
	})
	return err
}

func (pending pendingOffsets) orNil() map[string]map[int32]kgo.EpochOffset {
	if len(pending) == 0 {
		return nil
	}
	return pending.offsets()
}

// recordResult notes how a commit went. What a commit of the caller's own brought to an
// end says nothing.
func (cm *committer) recordResult(req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
	if err == nil {
		err = firstCommitError(resp)
	}
	switch {
	case err == nil && len(req.Topics) > 0:
		cm.failures.Reset()
	case err != nil && !monitor.IsCancelled(err):
		cm.failures.Fail(err, time.Now())
	}
}

// clearObsoleteFailure ends the streak of failed commits when nothing is left to commit, as
// after the partitions have gone to others.
func (cm *committer) clearObsoleteFailure() {
	if streak := cm.failures.Load(); streak.Active() && len(cm.uncommitted()) == 0 {
		cm.failures.Reset()
	}
}
