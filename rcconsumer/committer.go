package rcconsumer

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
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
	marks := value[bool](cl, kgo.AutoCommitMarks)
	switch {
	case marks && value[string](cl, kgo.TransactionalID) != "":
		return commitMarksManual
	case value[string](cl, kgo.TransactionalID) != "": // offsets belong into transactions, as in kgo
		return commitTransactional
	case value[bool](cl, kgo.DisableAutoCommit):
		return commitManual
	case value[bool](cl, kgo.GreedyAutoCommit):
		return commitGreedy
	case marks:
		return commitMarks
	default:
		return commitPlain
	}
}

// commits decides what is committed and sends it through kgo.
type commits struct {
	c *Consumer

	mu     sync.Mutex
	asking int // commits of the caller's in flight: nothing is committed beside them

	ails sharedStreak
}

// claim is an offset on its way to the group.
type claim struct {
	p     *partition // nil: the caller named a partition that is not read
	at    kgo.EpochOffset
	moves int  // of the partition's progress when the offset was read
	exact bool // the caller named the offset: it may go back

	topicID [16]byte // of the log that at refers to; zero if unknown
	derived bool     // taken from the position or the mark, not from an argument
}

// claims are the offsets of one commit.
type claims map[key]claim

// gather asks every partition what to commit. pick is called under the
// partition's lock.
func (s *commits) gather(pick func(*partition) (kgo.EpochOffset, bool)) claims {
	all := make(claims)
	for _, p := range s.c.allPartitions() {
		p.mu.Lock()
		if at, ok := pick(p); ok {
			all[p.key()] = claim{p: p, at: at, moves: p.progress.Moves(), topicID: p.topicID, derived: true}
		}
		p.mu.Unlock()
	}
	return all
}

// automatic are the offsets that auto-commit would commit now.
func (s *commits) automatic() claims { return s.gather((*partition).automaticLocked) }

// uncommitted are the offsets that everything handed out allows.
func (s *commits) uncommitted() claims {
	return s.gather(func(p *partition) (kgo.EpochOffset, bool) {
		at := p.nextLocked()
		return at, p.dueLocked(at)
	})
}

// allUncommitted is uncommitted for a commit of them.
func (s *commits) allUncommitted() claims {
	return s.gather(func(p *partition) (kgo.EpochOffset, bool) {
		at := p.nextLocked()
		p.progress.confirm(at)
		return at, p.dueLocked(at)
	})
}

// marked are the offsets that the marks allow.
func (s *commits) marked() claims { return s.gather((*partition).markedLocked) }

// explicit are the caller's own offsets.
func (s *commits) explicit(offsets map[string]map[int32]kgo.EpochOffset) claims {
	all := make(claims)
	for topic, ps := range offsets {
		for id, at := range ps {
			cl := claim{p: s.c.partition(topic, id), at: at, exact: true}
			if cl.p != nil {
				cl.p.mu.Lock()
				cl.moves, cl.topicID = cl.p.progress.Moves(), cl.p.topicID
				cl.p.mu.Unlock()
			}
			all[key{topic: topic, partition: id}] = cl
		}
	}
	return all
}

// ofRecords returns the offsets that acknowledge records. It leaves out records
// of a deleted topic and reports them in stale.
func (s *commits) ofRecords(rs []*kgo.Record) (all claims, stale error) {
	all = make(claims)
	for r := range highestPerLog(rs) {
		cl, err := s.ofRecord(r)
		k := key{topic: r.Topic, partition: r.Partition}
		if err != nil {
			stale = err
		} else if other, ok := all[k]; !ok || cl.at.Offset >= other.at.Offset {
			all[k] = cl
		}
	}
	return all, stale
}

func (s *commits) ofRecord(r *kgo.Record) (claim, error) {
	p := s.c.partition(r.Topic, r.Partition)
	if p == nil {
		return claim{at: kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset + 1}, exact: true}, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	at, topicID := p.commitOffsetLocked(r)
	current := cmp.Or(p.topicID, s.c.group.topicID(p.topic)) // a new assignment has no ID yet
	if topicID != noTopicID && topicID != current {
		return claim{}, p.recreatedError()
	}
	return claim{p: p, at: p.pastLocked(at), moves: p.progress.Moves(), topicID: current}, nil
}

// nextLocked is what a commit of everything handed out commits.
func (p *partition) nextLocked() kgo.EpochOffset {
	if p.cfg.commitRecordsOnly {
		return p.progress.Returned()
	}
	return p.positionOffsetLocked()
}

// dueLocked reports whether to commit an offset. Where reading goes on by itself
// after a loss is no record's place.
func (p *partition) dueLocked(at kgo.EpochOffset) bool {
	if p.cfg.commitRecordsOnly && p.progress.IsImplicitStart(at) {
		return false
	}
	return p.progress.due(at)
}

func (p *partition) automaticLocked() (at kgo.EpochOffset, ok bool) {
	switch p.cfg.commitMode {
	case commitTransactional, commitMarksManual:
		return noOffset, false
	case commitManual:
		return p.throughLocked()
	case commitMarks:
		if at, ok = p.markedLocked(); !ok {
			return p.throughLocked()
		}
		return at, ok
	case commitPlain:
		if at, ok = p.progress.BeforePoll(); ok {
			return at, p.dueLocked(at)
		}
	default:
	}
	at = p.nextLocked()
	return at, p.dueLocked(at)
}

func (p *partition) markedLocked() (at kgo.EpochOffset, ok bool) {
	mark, marked := p.progress.Mark()
	if !marked {
		return noOffset, false
	}
	at = p.pastLocked(mark)
	return at, p.dueLocked(at)
}

// pastLocked is what a commit of at may pass besides.
func (p *partition) pastLocked(at kgo.EpochOffset) kgo.EpochOffset {
	if p.cfg.commitRecordsOnly {
		return at
	}
	return p.progress.past(at, p.nextLocked())
}

// throughLocked is where a commit that covers everything handed out may go on to:
// past what lies behind it unseen.
func (p *partition) throughLocked() (at kgo.EpochOffset, ok bool) {
	at = p.nextLocked()
	return at, !p.cfg.commitRecordsOnly && p.progress.covered() && at.Offset > p.progress.Committed().Offset
}

// byItself reports whether anything handed out is committed without being asked
// for.
func (m commitMode) byItself() bool { return m < commitManual }

// marks reports whether records are marked for commits.
func (m commitMode) marks() bool { return m == commitMarks || m == commitMarksManual }

// run commits at the auto-commit interval.
func (s *commits) run(ctx context.Context) {
	t := time.NewTicker(s.c.cfg.commitInterval)
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
		s.settled()
		if s.idle() {
			s.auto(ctx)
		}
	}
}

func (s *commits) idle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.asking == 0
}

// ask keeps auto-commit away until the returned function is called.
func (s *commits) ask() (answered func()) {
	s.mu.Lock()
	s.asking++
	s.mu.Unlock()
	return func() {
		s.mu.Lock()
		s.asking--
		s.mu.Unlock()
	}
}

// callback is what follows a commit that the consumer makes on its own.
func (s *commits) callback() commitFunc {
	if fn := s.c.cfg.committed; fn != nil {
		return fn
	}
	return func(_ *Consumer, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		if err == nil {
			err = firstCommitError(resp)
		}
		if err != nil && s.c.ctx.Err() == nil {
			s.c.report.log(kgo.LogLevelWarn, "auto-commit failed", "group", s.c.cfg.group, "err", err)
		}
	}
}

// sync commits for the caller, or on revoke: no other commit runs beside it, and
// done has been called when it returns.
func (s *commits) sync(ctx context.Context, all claims, done commitFunc) {
	if len(all) == 0 {
		return
	}
	defer s.ask()()
	e := &envelope{s: s, all: all}
	s.c.cl.CommitOffsetsSync(e.context(ctx), all.offsets(), e.answered(done))
}

// auto commits at the interval. It waits for the answer, but commits of the
// caller's own that need not wait are taken meanwhile.
func (s *commits) auto(ctx context.Context) {
	all, done := s.automatic(), s.callback()
	if len(all) == 0 {
		return
	}
	answered := make(chan struct{})
	e := &envelope{s: s, all: all, auto: true}
	s.c.cl.CommitOffsets(e.context(ctx), all.offsets(), e.answered(func(c *Consumer, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		defer close(answered)
		done(c, req, resp, err)
	}))
	<-answered
}

// last commits on revoke. As in kgo the callback hears of it also if there was
// nothing to commit.
func (s *commits) last(ctx context.Context) {
	all, done := s.automatic(), s.callback()
	if len(all) == 0 {
		done(s.c, kmsg.NewPtrOffsetCommitRequest(), kmsg.NewPtrOffsetCommitResponse(), nil)
		return
	}
	s.sync(ctx, all, done)
}

// async commits for the caller and does not wait.
func (s *commits) async(ctx context.Context, all claims, done commitFunc) {
	answered := s.ask()
	e := &envelope{s: s, all: all}
	s.c.cl.CommitOffsets(e.context(ctx), all.offsets(), e.answered(func(c *Consumer, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		defer answered()
		done(c, req, resp, err)
	}))
}

func (all claims) offsets() map[string]map[int32]kgo.EpochOffset {
	offsets := make(map[string]map[int32]kgo.EpochOffset)
	for k, cl := range all {
		if offsets[k.topic] == nil {
			offsets[k.topic] = make(map[int32]kgo.EpochOffset)
		}
		offsets[k.topic][k.partition] = cl.at
	}
	return offsets
}

func (s *commits) wait(ctx context.Context, all claims) (err error) {
	s.sync(ctx, all, func(_ *Consumer, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, failed error) {
		if err = failed; err == nil {
			err = firstCommitError(resp)
		}
	})
	return err
}

func (all claims) orNil() map[string]map[int32]kgo.EpochOffset {
	if len(all) == 0 {
		return nil
	}
	return all.offsets()
}

// heard notes how a commit went. What a commit of the caller's own brought to an
// end says nothing.
func (s *commits) heard(req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
	if err == nil {
		err = firstCommitError(resp)
	}
	switch {
	case err == nil && len(req.Topics) > 0:
		s.ails.ended()
	case err != nil && !isCancelled(err):
		s.ails.failed(err, time.Now())
	}
}

// settled ends the streak of failed commits when nothing is left to commit, as
// after the partitions have gone to others.
func (s *commits) settled() {
	if streak := s.ails.look(); streak.on() && len(s.uncommitted()) == 0 {
		s.ails.ended()
	}
}
