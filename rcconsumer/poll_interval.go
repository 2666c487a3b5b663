package rcconsumer

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/notify"
)

// MaxPollInterval takes the partitions of a group member away if it has not
// polled for d, so that other members read them: kgo goes on to beat for an
// application that hangs. It is off by default. New refuses it without a group,
// and d below a second.
//
// The time runs from the return of a poll to the next one, at first from the
// first assignment. A poll that waits is never too late. When the time is over
// [OnPartitionsLost] is called instead of [OnPartitionsRevoked], what is
// buffered is dropped, records that were handed out cannot be committed any
// more, and kgo.BlockRebalanceOnPoll holds nothing up. The next poll returns a
// [*PollIntervalError] for topic "" and partition -1 and joins in again: reading
// goes on at the group's commits, with what the group assigns by then.
//
// With kgo.ConsumeRegex the member leaves the group for good instead, because
// kgo would find the topics again at once; all polls return the error then.
//
// It is max.poll.interval.ms of Kafka's Java client.
func MaxPollInterval(d time.Duration) kgo.Opt {
	return newOption("MaxPollInterval", func(o *ownOptions) error {
		if d < time.Second {
			return fmt.Errorf("MaxPollInterval(%v): must be at least a second", d)
		}
		o.maxPollInterval = d
		return nil
	})
}

// PollIntervalError is handed out by a poll that came later than
// [MaxPollInterval] allows, for topic "" and partition -1.
type PollIntervalError struct {
	Interval time.Duration // allowed
	Since    time.Time     // when the poll before it returned, or of the first assignment
	Left     bool          // the member has left the group: make another Consumer
}

func (e *PollIntervalError) Error() string {
	outcome := "the group's partitions went to other members"
	if e.Left {
		outcome = "the member has left its group and does not come back"
	}
	return fmt.Sprintf("no poll for more than %v since %s: %s", e.Interval, e.Since.Format(time.RFC3339), outcome)
}

// pollTimer watches that the caller polls. Its methods do nothing while limit
// is 0.
type pollTimer struct {
	g     *group
	limit time.Duration

	mu            sync.Mutex
	polls         int             // in progress
	lastPoll      time.Time       // when the last poll returned; zero before the first assignment
	lost          []*partition    // from the caller
	droppedTopics map[string]bool // topics given up until the caller polls; nil if none are
	pendingErr    *PollIntervalError
	resumed       bool // the caller has polled since

	overdue atomic.Pointer[PollIntervalError] // until the caller is back
}

// beginPoll notes that a poll begins.
func (t *pollTimer) beginPoll() {
	if t.limit == 0 {
		return
	}
	t.mu.Lock()
	t.polls++
	t.resumed = t.droppedTopics != nil && !t.leavesGroup()
	t.mu.Unlock()
	t.maybeRejoin()
}

// endPoll notes that a poll returns.
func (t *pollTimer) endPoll() {
	if t.limit == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.polls--
	t.lastPoll = time.Now()
}

// takeError is what a poll that came too late has to tell before all else.
func (t *pollTimer) takeError() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.pendingErr == nil {
		return nil
	}
	late := t.pendingErr
	if !late.Left {
		t.pendingErr = nil
	}
	return late
}

// start notes an assignment: from the first one on the caller has to poll.
func (t *pollTimer) start() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lastPoll.IsZero() {
		t.lastPoll = time.Now()
	}
}

// dropped reports whether the topic was given up and may be read by another
// member.
func (t *pollTimer) dropped(topic string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.droppedTopics[topic]
}

// expired reports whether partitions are taken from a caller that does not poll.
func (t *pollTimer) expired() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.droppedTopics != nil
}

// run looks at the clock.
func (t *pollTimer) run(ctx context.Context) {
	for ctx.Err() == nil {
		notify.Sleep(ctx, t.check(time.Now()), nil)
	}
}

// check acts if the caller is stuck, and returns when to look again.
func (t *pollTimer) check(now time.Time) time.Duration {
	t.mu.Lock()
	since, due := t.lastPoll, t.lastPoll.Add(t.limit)
	running := !since.IsZero() && t.polls == 0 && t.droppedTopics == nil
	t.mu.Unlock()
	switch {
	case !running:
		return t.limit / 2
	case due.After(now):
		return due.Sub(now)
	}
	if ps := t.g.c.allPartitions(); len(ps) > 0 { // nobody misses a member that has nothing
		t.expire(since, ps)
	}
	return min(t.limit, time.Second)
}

// expire gives the group's partitions up. kgo then calls what ends the
// reading, as in any other rebalance; nothing is handed out or committed from
// now on.
func (t *pollTimer) expire(since time.Time, ps []*partition) {
	c := t.g.c
	topics := slices.Concat(c.cl.GetConsumeTopics(), c.assignedTopics())
	t.mu.Lock()
	if t.polls > 0 || !t.lastPoll.Equal(since) { // in the last moment
		t.mu.Unlock()
		return
	}
	t.droppedTopics = make(map[string]bool)
	for _, topic := range topics {
		t.droppedTopics[topic] = true
	}
	t.lost, t.resumed = ps, false
	t.pendingErr = &PollIntervalError{Interval: t.limit, Since: since, Left: t.leavesGroup()}
	t.overdue.Store(t.pendingErr)
	t.mu.Unlock()
	if t.leavesGroup() {
		t.g.recordLeaving(c.ctx)
	}
	c.report.log(kgo.LogLevelError, "nobody polls; the group's partitions go to other members",
		"group", c.cfg.group, "last_poll", since, "allowed", t.limit)
	for _, p := range ps {
		p.revoke(true)
	}
	c.clientWG.Go(func() {
		if !t.leavesGroup() {
			c.cl.PurgeTopicsFromConsuming(topics...)
		}
		t.g.gate.allow() // not before: a rebalance that waits would assign partitions once more
		if t.leavesGroup() {
			_ = c.cl.LeaveGroupContext(c.cl.Context()) // kgo logs why
			t.g.recordLeft()
		}
	})
}

// maybeRejoin takes the subscription up again, once the caller has polled and kgo
// has taken note of the loss: before that, it would see nothing new.
func (t *pollTimer) maybeRejoin() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.resumed || slices.ContainsFunc(t.lost, (*partition).isOpen) {
		return
	}
	for topic := range t.droppedTopics {
		if t.g.isWanted(topic) {
			t.g.c.cl.AddConsumeTopics(topic)
		}
	}
	t.droppedTopics, t.lost, t.resumed = nil, nil, false
	t.overdue.Store(nil)
}

// leavesGroup reports whether a member that gives its partitions up leaves the group:
// of a pattern kgo takes no topic back for long.
func (t *pollTimer) leavesGroup() bool { return t.g.c.cfg.regex }

func (p *partition) isOpen() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.closed
}
