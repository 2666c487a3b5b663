package rcconsumer

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/committrack"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/monitor"
	"example.com/readcommitted/rcconsumer/internal/notify"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// commitMode selects the offsets that are committed automatically.
type commitMode uint8

const (
	commitPlain         commitMode = iota // records returned before the latest poll
	commitGreedy                          // all returned records
	commitMarks                           // marked records
	commitManual                          // only markers and aborted data that follow a manual commit
	commitTransactional                   // none: they could overwrite a transactional commit
	commitMarksManual                     // none, but CommitMarkedOffsets works
)

func commitModeOf(cl *kgo.Client) commitMode {
	marks := kgoopt.Value[bool](cl, kgo.AutoCommitMarks)
	switch {
	case marks && kgoopt.Value[string](cl, kgo.TransactionalID) != "":
		return commitMarksManual
	case kgoopt.Value[string](cl, kgo.TransactionalID) != "": // disables auto-commit, as in kgo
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

// committer selects the offsets to commit and sends them through kgo.
type committer struct {
	c *Consumer

	mu               sync.Mutex
	explicitInFlight int // auto-commit is suspended while this is positive
	oldMarks         backoff.LogLimiter

	failures monitor.SharedStreak
	byID     atomic.Bool // the latest OffsetCommit carried topic IDs
}

// pendingOffset is one partition's offset in a commit that has not completed.
type pendingOffset struct {
	p     *partition // nil if the partition is not being consumed
	at    kgo.EpochOffset
	moves int  // Tracker.Moves when the offset was selected
	exact bool // chosen by the application, so it may rewind the group

	topicID topicid.ID // the topic that the offset belongs to; zero if unknown
	derived bool       // taken from the position or the mark, not from an argument
	// optional is set if the offset only passes markers and aborted data, so that kgo
	// would not commit it.
	optional bool
}

// pendingOffsets holds the offsets of one commit.
type pendingOffsets map[partitionKey]pendingOffset

// gather calls pick for each partition, with the partition locked, and collects
// the offsets.
func (cm *committer) gather(pick func(*partition) (kgo.EpochOffset, bool)) pendingOffsets {
	pending := make(pendingOffsets)
	for _, p := range cm.c.allPartitions() {
		p.mu.Lock()
		if at, ok := pick(p); ok {
			pending[p.key()] = pendingOffset{
				p: p, at: at, moves: p.tracker.Moves(), topicID: p.commitTopicIDLocked(), derived: true,
				optional: p.tracker.AcknowledgesNothing(at, p.positionOffsetLocked()),
			}
		}
		p.mu.Unlock()
	}
	return pending
}

func (cm *committer) autoCommitOffsets() pendingOffsets {
	return cm.gather((*partition).autoCommitOffsetLocked)
}

// uncommitted returns the offsets that acknowledge all returned records.
func (cm *committer) uncommitted() pendingOffsets {
	return cm.gather(func(p *partition) (kgo.EpochOffset, bool) {
		at := p.commitPositionLocked()
		return at, p.needsCommitLocked(at)
	})
}

// confirmUncommitted is like uncommitted, but also records that the application
// is committing the offsets.
func (cm *committer) confirmUncommitted() pendingOffsets {
	return cm.gather(func(p *partition) (kgo.EpochOffset, bool) {
		at := p.commitPositionLocked()
		p.tracker.Confirm(at)
		return at, p.needsCommitLocked(at)
	})
}

// marked returns the offsets that acknowledge all marked records.
func (cm *committer) marked() pendingOffsets { return cm.gather((*partition).markedOffsetLocked) }

// explicitOffsets converts offsets that the application supplied.
func (cm *committer) explicitOffsets(offsets map[string]map[int32]kgo.EpochOffset) pendingOffsets {
	pending := make(pendingOffsets)
	for topic, ps := range offsets {
		for id, at := range ps {
			po := pendingOffset{p: cm.c.partition(topic, id), at: at, exact: true}
			if po.p != nil {
				po.p.mu.Lock()
				po.moves, po.topicID = po.p.tracker.Moves(), po.p.commitTopicIDLocked()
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
		at, id := cm.c.origins.commitOffset(r)
		return pendingOffset{at: at, exact: true, topicID: id}, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	at, ok := p.commitOffsetLocked(r)
	if !ok {
		return pendingOffset{}, p.key().recreatedError()
	}
	return pendingOffset{p: p, at: p.extendCommitLocked(at), moves: p.tracker.Moves(), topicID: p.commitTopicIDLocked()}, nil
}

// logOldMark reports a mark that was ignored, because marking returns no error.
func (cm *committer) logOldMark(p *partition, offset int64) {
	err := p.key().recreatedError()
	cm.mu.Lock()
	allowed := cm.oldMarks.Allow(err, time.Now())
	cm.mu.Unlock()
	if allowed {
		cm.c.report.log(kgo.LogLevelWarn, "ignoring a marked offset of a deleted topic", "topic", p.topic, "partition", p.id, "offset", offset, "err", err)
	}
}

// commitPositionLocked returns the offset that acknowledges all returned records.
func (p *partition) commitPositionLocked() kgo.EpochOffset {
	if p.cfg.commitRecordsOnly {
		return p.tracker.Returned()
	}
	return p.positionOffsetLocked()
}

// needsCommitLocked reports whether at should be committed. With
// CommitThroughMarkers(false), the target of an offset reset is not committed,
// because it acknowledges no record.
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

// extendCommitLocked advances at past markers, aborted data and compacted
// offsets, if CommitThroughMarkers allows it.
func (p *partition) extendCommitLocked(at kgo.EpochOffset) kgo.EpochOffset {
	if p.cfg.commitRecordsOnly {
		return at
	}
	return p.tracker.Extend(at, p.commitPositionLocked())
}

// trailingCommitLocked returns the position if all returned records are
// committed and the position has since advanced past markers or aborted data.
func (p *partition) trailingCommitLocked() (at kgo.EpochOffset, ok bool) {
	at = p.commitPositionLocked()
	return at, !p.cfg.commitRecordsOnly && p.tracker.AllCommitted() && at.Offset > p.tracker.Committed().Offset
}

// isAutomatic reports whether returned records are auto-committed.
func (m commitMode) isAutomatic() bool { return m < commitManual }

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
		if cm.c.session != nil {
			cm.c.session.commitIdle(ctx)
		} else if cm.idle() {
			cm.autoCommit(ctx)
		}
	}
}

func (cm *committer) idle() bool {
	cm.mu.Lock()
	defer cm.mu.Unlock()
	return cm.explicitInFlight == 0
}

// suspendAutoCommit skips periodic commits until resume is called.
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

// autoCommitCallback returns the application's AutoCommitCallback, or a default
// that logs failures.
func (cm *committer) autoCommitCallback() commitFunc {
	if fn := cm.c.cfg.onAutoCommit; fn != nil {
		return fn
	}
	return func(_ *Consumer, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		if err == nil {
			err = firstCommitError(resp)
		}
		if err != nil && cm.c.ctx.Err() == nil && !errors.Is(err, context.Canceled) {
			cm.c.report.log(kgo.LogLevelWarn, "auto-commit failed", "group", cm.c.cfg.group, "err", err)
		}
	}
}

// commitSync commits exclusively of other commits and calls done before it
// returns. It does nothing if there are no offsets.
func (cm *committer) commitSync(ctx context.Context, pending pendingOffsets, done commitFunc) {
	if len(pending) == 0 {
		return
	}
	defer cm.suspendAutoCommit()()
	cr := &commitRequest{committer: cm, offsets: pending}
	cm.c.cl.CommitOffsetsSync(cr.context(ctx), pending.offsets(), cr.onResponse(done))
}

// autoCommit sends the periodic commit and waits for the response. It uses kgo's
// asynchronous commit so that it does not block the application's CommitOffsets.
func (cm *committer) autoCommit(ctx context.Context) {
	pending, done := cm.autoCommitOffsets(), cm.autoCommitCallback()
	if len(pending) == 0 {
		return
	}
	ctx, cancel := cm.limitOptional(ctx, pending, 0) // it would delay the final commit
	defer cancel()
	finished := make(chan struct{})
	cr := &commitRequest{committer: cm, offsets: pending, auto: true}
	cm.c.cl.CommitOffsets(cr.context(ctx), pending.offsets(), cr.onResponse(func(c *Consumer, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		defer close(finished)
		done(c, req, resp, err)
	}))
	<-finished
}

// commitOnRevoke sends the final commit of an assignment. As in kgo, the
// callback runs even if there is nothing to commit.
func (cm *committer) commitOnRevoke(ctx context.Context) {
	pending, done := cm.autoCommitOffsets(), cm.autoCommitCallback()
	if len(pending) == 0 {
		done(cm.c, kmsg.NewPtrOffsetCommitRequest(), kmsg.NewPtrOffsetCommitResponse(), nil)
		return
	}
	ctx, cancel := cm.limitOptional(ctx, pending, optionalCommitGrace)
	defer cancel()
	cm.commitSync(ctx, pending, done)
}

// optionalCommitGrace is how long leaving the group waits for a commit that
// acknowledges no record. Without that commit, the next owner skips the same data again.
const optionalCommitGrace = 500 * time.Millisecond

// limitOptional returns a context that ends grace after the member begins to leave, if
// all offsets are optional.
func (cm *committer) limitOptional(ctx context.Context, pending pendingOffsets, grace time.Duration) (context.Context, context.CancelFunc) {
	for _, po := range pending {
		if !po.optional {
			return ctx, func() {}
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		select {
		case <-cm.c.group.leaving:
			notify.Sleep(ctx, grace, nil)
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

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

// recordResult records the outcome of a commit for Health. It ignores cancelled
// commits.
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

// clearObsoleteFailure clears the commit failure once its offsets are gone: nothing is
// left to commit, for example after a revocation, or their topic was recreated.
func (cm *committer) clearObsoleteFailure() {
	streak := cm.failures.Load()
	if !streak.Active() || cm.c.session != nil && time.Since(streak.Last) <= monitor.FailureTTL { // an abort also leaves nothing to commit
		return
	}
	deleted := hasErrorCode(streak.Err, kerr.UnknownTopicID, kerr.UnknownTopicOrPartition)
	if deleted && cm.c.group.resubscribedAt.Get(cm.c.monitor.Start).Add(cm.c.cfg.requestTimeout).After(streak.Last) || len(cm.uncommitted()) == 0 {
		cm.failures.Reset()
	}
}
