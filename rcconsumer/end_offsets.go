package rcconsumer

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/rcconsumer/internal/backoff"
	"example.com/readcommitted/rcconsumer/internal/fetchsched"
	"example.com/readcommitted/rcconsumer/internal/notify"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// DefaultStableOffsetInterval is the default of [StableOffsetInterval].
const DefaultStableOffsetInterval = 5 * time.Second

// activityFlushInterval is the longest time between calls of pollActivity.flush.
const activityFlushInterval = 10 * time.Second

const minStableOffsetInterval = 100 * time.Millisecond

// StableOffsetInterval sets the maximum age of LastStableOffset and
// HighWatermark in [Position]. The consumer refreshes them with ListOffsets when
// Fetch responses are too rare, as for a partition that is paused, stopped,
// waiting for buffer space, or idle under a long kgo.FetchMaxWait. The default
// is [DefaultStableOffsetInterval], and the minimum is 100 ms.
//
// A refresh takes two ListOffsets requests per leader, one for each isolation
// level, and a Metadata request if no Fetch has confirmed the topic ID, which is
// always so before Fetch v13. It runs at most every 4/5 of d, and may be retried after 1/5 of d. If
// the leader is unknown or slow to respond, the offsets can be older than d; see
// Position.UpdatedAt. LogStartOffset is not refreshed and comes from the last
// Fetch response.
//
// While a full buffer or a recent pause keeps a partition without a backlog out of
// Fetch requests, its end offset is also listed up to 40 times a second, for [Position.CaughtUp].
func StableOffsetInterval(d time.Duration) kgo.Opt {
	return newOption(func(o *ownOptions) error {
		if d < minStableOffsetInterval {
			return fmt.Errorf("StableOffsetInterval(%v): must be at least %v", d, minStableOffsetInterval)
		}
		o.stableInterval = d
		return nil
	})
}

// endOffsetRefresher refreshes the LSO and high watermark of partitions that
// have no recent Fetch response. It queries each leader in a separate goroutine,
// so that an unresponsive broker does not delay the others.
type endOffsetRefresher struct {
	c    *Consumer
	wake chan struct{} // capacity 1

	mu      sync.Mutex
	leaders map[int32]*leaderSchedule
}

// leaderSchedule paces the refreshes at one leader.
type leaderSchedule struct {
	inFlight  bool
	failures  int // consecutive failed refreshes
	notBefore time.Time

	verifying bool // topic IDs
	verifyAt  time.Time
}

func newEndOffsetRefresher(c *Consumer) *endOffsetRefresher {
	return &endOffsetRefresher{c: c, wake: make(chan struct{}, 1), leaders: make(map[int32]*leaderSchedule)}
}

// period returns the time between refreshes at a leader. The rest of
// StableOffsetInterval allows for the response and a retry.
func (r *endOffsetRefresher) period() time.Duration { return r.c.cfg.stableInterval * 4 / 5 }

// minAge returns the age at which a partition is included in its leader's
// refresh. Fresher partitions can wait for the next one.
func (r *endOffsetRefresher) minAge() time.Duration { return r.c.cfg.stableInterval - r.period() }

func (r *endOffsetRefresher) run(ctx context.Context) {
	for ctx.Err() == nil {
		r.c.activity.flush()
		due, next := r.due(time.Now())
		for leader, targets := range due {
			r.c.spawn(func(ctx context.Context) { r.refresh(ctx, leader, targets) })
		}
		contexts.SleepUnless(ctx, min(next, activityFlushInterval), r.wake)
	}
}

// refreshCandidates summarizes the partitions of one leader.
type refreshCandidates struct {
	oldest  time.Time                   // update time of the stalest partition
	targets []partition.EndOffsetsQuery // partitions that have reached minAge
}

// byLeader groups the partitions by leader.
func (r *endOffsetRefresher) byLeader(now time.Time) map[int32]*refreshCandidates {
	all := make(map[int32]*refreshCandidates)
	confirmedSince := now.Add(-r.minAge()/2 - min(r.c.cfg.maxWait, fetchsched.MaxLongPoll))
	for _, p := range r.c.allPartitions() {
		target := p.EndOffsetsQuery(confirmedSince, now.Add(-outageRefreshInterval))
		leader, seen := target.Leader, target.SeenAt
		if leader == partition.NoLeader {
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

// due returns the refreshes to start, by leader, and the delay until more are
// due.
func (r *endOffsetRefresher) due(now time.Time) (due map[int32][]partition.EndOffsetsQuery, next time.Duration) {
	next = r.period() // a partition added meanwhile cannot be due sooner
	due = make(map[int32][]partition.EndOffsetsQuery)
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
		case state.inFlight: // done wakes the loop
		case at.After(now):
			next = min(next, at.Sub(now))
		default:
			state.inFlight = true
			due[leader] = l.targets
		}
	}
	return due, next
}

// refresh lists and applies the end offsets of one leader's partitions.
func (r *endOffsetRefresher) refresh(ctx context.Context, leader int32, targets []partition.EndOffsetsQuery) {
	sentAt := time.Now()
	lso, hwm, err := r.listEndOffsets(ctx, leader, targets)
	if err == nil {
		shrunk := slices.ContainsFunc(targets, func(target partition.EndOffsetsQuery) bool {
			listed := hwm[target.Partition.Key()]
			return listed.Err == nil && listed.Offset < target.End
		})
		defer r.verifyTopicIDs(ctx, leader, targets, shrunk)
	}
	var firstErr error
	for _, target := range targets {
		stable, high := lso[target.Partition.Key()], hwm[target.Partition.Key()]
		failure := cmp.Or(err, stable.Err, high.Err)
		if failure == nil {
			target.Partition.ApplyEndOffsets(target, sentAt, stable.Offset, high.Offset)
		} else if partition.IsRetriable(failure) {
			target.Partition.ObserveListError(failure)
			r.c.meta.refreshFailing(target.UpdatedAt) // no Fetch detects a leader change of a paused partition
		}
		firstErr = cmp.Or(firstErr, failure)
	}
	if ctx.Err() == nil && firstErr != nil {
		r.c.report.log(kgo.LogLevelDebug, "ListOffsets for end offsets failed", "broker", leader, "err", firstErr)
	}
	r.done(leader, sentAt, cmp.Or(err, firstErr))
}

// verifyPause is the pause after a verification of topic IDs, as a multiple of its
// duration. A slow Metadata response delays the ListOffsets requests on its connection.
const verifyPause = 10

// verifyTopicIDs verifies the topic IDs of targets, unless the leader is slow to do so and no log
// has shrunk.
func (r *endOffsetRefresher) verifyTopicIDs(ctx context.Context, leader int32, targets []partition.EndOffsetsQuery, shrunk bool) {
	var topics []string
	for _, target := range targets {
		if target.VerifyID {
			topics = append(topics, target.Partition.Key().Topic)
		}
	}
	began := time.Now()
	r.mu.Lock()
	l := r.leaders[leader]
	due := !l.verifying && (shrunk || !began.Before(l.verifyAt))
	l.verifying = l.verifying || due
	r.mu.Unlock()
	if !due {
		return
	}
	if err := r.verifyAtLeader(ctx, leader, topics); err != nil && ctx.Err() == nil {
		r.c.meta.refreshWithin(outageRefreshInterval)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	l.verifying = false
	l.verifyAt = began.Add(min(verifyPause*time.Since(began), partition.MaxVerifyPause, r.c.cfg.metadataMaxAge))
}

// verifyAtLeader tries only the leader, and yields to offset resets if that throttles.
func (r *endOffsetRefresher) verifyAtLeader(ctx context.Context, leader int32, topics []string) error {
	if len(topics) == 0 {
		return nil
	}
	// Wait first, because a confirmation dates from the call of verifyTopicIDsWith.
	defer r.c.listThrottles.Acquire(ctx, leader, false)()
	_, err := r.c.verifyTopicIDsWith(topics, func(topics []string) (*kmsg.MetadataResponse, error) {
		resp, err := newMetadataRequest(topics).RequestWith(ctx, r.c.cl.Broker(int(leader)))
		if err != nil {
			return nil, err
		}
		r.c.listThrottles.Record(leader, time.Duration(resp.ThrottleMillis)*time.Millisecond)
		return resp, nil
	})
	return err
}

// listEndOffsets requests the LSO before the high watermark, so that the LSO is
// never the higher of the two.
func (r *endOffsetRefresher) listEndOffsets(ctx context.Context, leader int32, targets []partition.EndOffsetsQuery) (lso, hwm listResults, err error) {
	queries := latestOffsetsOf(targets)
	if lso, err = r.c.listOffsetsBackground(ctx, leader, isolationCommitted, queries); err == nil {
		hwm, err = r.c.listOffsetsBackground(ctx, leader, isolationUncommitted, queries)
	}
	return lso, hwm, err
}

func latestOffsetsOf(targets []partition.EndOffsetsQuery) []listQuery {
	queries := make([]listQuery, 0, len(targets))
	for _, target := range targets {
		queries = append(queries, listQuery{key: target.Partition.Key(), epoch: target.Epoch, timestamp: broker.Latest})
	}
	return queries
}

// done schedules the leader's next refresh.
func (r *endOffsetRefresher) done(leader int32, sentAt time.Time, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.leaders[leader]
	l.inFlight = false
	l.failures++
	pause := backoff.Exponential(l.failures, r.minAge(), r.period())
	if err == nil {
		l.failures = 0
		pause = r.period()
	}
	l.notBefore = sentAt.Add(pause)
	notify.Signal(r.wake)
}
