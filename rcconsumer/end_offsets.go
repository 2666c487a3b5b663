package rcconsumer

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/notify"
)

// DefaultStableOffsetInterval is how old the ends of a partition in [Position]
// may become unless [StableOffsetInterval] says otherwise.
const DefaultStableOffsetInterval = 5 * time.Second

// activityFlushInterval is how often is noted, at least, that the caller takes records.
const activityFlushInterval = 10 * time.Second

const minStableOffsetInterval = 100 * time.Millisecond

// StableOffsetInterval bounds the age of LastStableOffset and HighWatermark in
// [Position]: they are asked for when Fetch answers do not bring them, as for a
// partition that is paused, rests after an error, waits for room in the buffer
// or is idle under a long kgo.FetchMaxWait. The default is
// [DefaultStableOffsetInterval]; New refuses less than 100 ms.
//
// It costs a leader two ListOffsets requests, one per isolation level, for all
// of its partitions together, at most every 4/5 of d while they are answered;
// after an error the next two may follow after 1/5 of d. Nothing is asked about
// partitions whose Fetch answers come often enough. A leader that is not known
// or does not answer leaves the age to grow: see Position.UpdatedAt.
// LogStartOffset is as of the last Fetch answer.
func StableOffsetInterval(d time.Duration) kgo.Opt {
	return newOption("StableOffsetInterval", func(o *ownOptions) error {
		if d < minStableOffsetInterval {
			return fmt.Errorf("StableOffsetInterval(%v): must be at least %v", d, minStableOffsetInterval)
		}
		o.stableInterval = d
		return nil
	})
}

// endOffsetRefresher keeps the ends of partitions fresh that no Fetch keeps fresh, on a
// goroutine that lives as long as the consumer and one more for each leader
// that is being asked: a silent broker must hold up nobody else.
type endOffsetRefresher struct {
	c    *Consumer
	wake chan struct{} // capacity 1

	mu      sync.Mutex
	leaders map[int32]*leaderSchedule
}

// leaderSchedule paces the questions to one leader.
type leaderSchedule struct {
	inFlight  bool // a question is on its way
	failures  int  // rounds in a row in which something failed
	notBefore time.Time
}

// refreshTarget is one partition of a question.
type refreshTarget struct {
	p          *partition
	logVersion uint64 // of the partition when it was asked for
	epoch      int32
}

func newEndOffsetRefresher(c *Consumer) *endOffsetRefresher {
	return &endOffsetRefresher{c: c, wake: make(chan struct{}, 1), leaders: make(map[int32]*leaderSchedule)}
}

// period is the time between two questions to a leader. The rest of the interval
// is for the answer to arrive, and for a second attempt.
func (r *endOffsetRefresher) period() time.Duration { return r.c.cfg.stableInterval * 4 / 5 }

// minAge is the age from which a partition joins a question that another one of
// its leader needs: a younger one can wait for the question after that.
func (r *endOffsetRefresher) minAge() time.Duration { return r.c.cfg.stableInterval - r.period() }

func (r *endOffsetRefresher) run(ctx context.Context) {
	for ctx.Err() == nil {
		r.c.flushActivity()
		due, next := r.due(time.Now())
		for leader, targets := range due {
			r.c.spawn(func(ctx context.Context) { r.refresh(ctx, leader, targets) })
		}
		notify.Sleep(ctx, min(next, activityFlushInterval), r.wake)
	}
}

// refreshCandidates is what a leader could be asked.
type refreshCandidates struct {
	oldest  time.Time       // when the partition was seen that was not heard of for longest
	targets []refreshTarget // partitions that are old enough to be part of a question
}

// byLeader sorts the partitions by their leaders.
func (r *endOffsetRefresher) byLeader(now time.Time) map[int32]*refreshCandidates {
	all := make(map[int32]*refreshCandidates)
	for _, p := range r.c.allPartitions() {
		p.mu.Lock()
		leader, seen := p.leader, later(p.pos.UpdatedAt, p.startedAt)
		target := refreshTarget{p: p, logVersion: p.logVersion, epoch: p.leaderEpoch}
		p.mu.Unlock()
		if leader == noLeader {
			continue
		}
		l := all[leader]
		if l == nil {
			l = &refreshCandidates{oldest: seen}
			all[leader] = l
		}
		if seen.Before(l.oldest) {
			l.oldest = seen
		}
		if now.Sub(seen) >= r.minAge() {
			l.targets = append(l.targets, target)
		}
	}
	return all
}

// due returns what is to be asked now, by leader, and when there may be more.
func (r *endOffsetRefresher) due(now time.Time) (due map[int32][]refreshTarget, next time.Duration) {
	next = r.period() // a partition that is not here yet is not due before
	due = make(map[int32][]refreshTarget)
	all := r.byLeader(now)
	r.mu.Lock()
	defer r.mu.Unlock()
	for leader, l := range all {
		state := r.leaders[leader]
		if state == nil {
			state = new(leaderSchedule)
			r.leaders[leader] = state
		}
		at := later(l.oldest.Add(r.period()), state.notBefore)
		at = later(at, now.Add(r.c.listThrottles.Remaining(leader, now)))
		switch {
		case state.inFlight: // wakes the loop when it is done
		case at.After(now):
			next = min(next, at.Sub(now))
		default:
			state.inFlight = true
			due[leader] = l.targets
		}
	}
	return due, next
}

// refresh asks one leader for both ends and notes what it says.
func (r *endOffsetRefresher) refresh(ctx context.Context, leader int32, targets []refreshTarget) {
	sentAt := time.Now()
	lso, hwm, err := r.listEndOffsets(ctx, leader, targets)
	if err == nil {
		for _, target := range targets {
			err = cmp.Or(r.c.applyEndOffsets(target, sentAt, lso[target.p.key()], hwm[target.p.key()]), err)
		}
	}
	if ctx.Err() == nil && err != nil {
		r.c.report.log(kgo.LogLevelDebug, "the ends of partitions could not be asked for", "broker", leader, "err", err)
		if isRetriable(err) {
			r.c.meta.refresh() // the leader may have moved, and nobody fetches what is paused
		}
	}
	r.done(leader, sentAt, err)
}

// listEndOffsets asks one leader. The last stable offset comes first, so that it is
// never above the high watermark of the same round.
func (r *endOffsetRefresher) listEndOffsets(ctx context.Context, leader int32, targets []refreshTarget) (lso, hwm listResults, err error) {
	queries := make([]listQuery, 0, len(targets))
	for _, target := range targets {
		queries = append(queries, listQuery{key: target.p.key(), epoch: target.epoch, timestamp: timestampEnd})
	}
	if lso, err = r.c.listOffsetsBackground(ctx, leader, isolationCommitted, queries); err == nil {
		hwm, err = r.c.listOffsetsBackground(ctx, leader, isolationUncommitted, queries)
	}
	return lso, hwm, err
}

// done lets the leader be asked again.
func (r *endOffsetRefresher) done(leader int32, sentAt time.Time, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.leaders[leader]
	l.inFlight = false
	l.failures++
	pause := backoff.Exponential(l.failures, r.minAge(), r.period())
	if err == nil {
		l.failures, pause = 0, r.period()
	}
	l.notBefore = sentAt.Add(pause)
	notify.Signal(r.wake)
}

// applyEndOffsets notes what a leader said, unless what is known of the log changed
// meanwhile.
func (c *Consumer) applyEndOffsets(target refreshTarget, sentAt time.Time, lso, hwm listedOffset) error {
	for _, l := range []listedOffset{lso, hwm} {
		if l.err != nil {
			return l.err
		}
	}
	p := target.p
	var ev pendingEvents
	p.mu.Lock()
	if p.logVersion == target.logVersion {
		before, updatedAt := p.positionLocked().CaughtUp(), p.pos.UpdatedAt
		ev.lsoChanged = p.updateEndOffsetsLocked(target.epoch, -1, lso.offset, hwm.offset)
		p.pos.UpdatedAt = later(updatedAt, sentAt) // the answers are as old as the questions may be
		ev.moved = !before && p.positionLocked().CaughtUp()
	}
	p.mu.Unlock()
	c.dispatch(p, &ev)
	return nil
}
