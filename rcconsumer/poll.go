package rcconsumer

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/notify"
)

// pollQueue is what polls take from: partitions with something to hand out, in
// the order in which they got it, and errors that belong to no partition.
type pollQueue struct {
	mu         sync.Mutex
	ready      []*partition
	injected   []kgo.Fetch
	moved      bool               // a position moved since the last poll that cared
	processing []*partition       // by the latest poll, of a group's
	midBatch   *partition         // the latest poll ended inside one of its batches
	changed    notify.Broadcaster // rings when there is something new for polls
}

// addLocked appends a partition to ready and reports whether it was missing.
func (q *pollQueue) addLocked(p *partition) bool {
	if p.ready {
		return false
	}
	p.ready = true
	q.ready = append(q.ready, p)
	return true
}

// notifyPolls tells polls that a partition has something, or that its position moved.
func (c *Consumer) notifyPolls(p *partition, ready, moved bool) {
	if !ready && !moved {
		return
	}
	c.pollQueue.mu.Lock()
	defer c.pollQueue.mu.Unlock()
	c.pollQueue.moved = c.pollQueue.moved || moved
	if ready && c.pollQueue.addLocked(p) || moved {
		c.pollQueue.changed.Broadcast()
	}
}

// maxInjected bounds errors that nobody polls for; the oldest go first.
const maxInjected = 100

// injectError hands an error to the next poll, once however often it came until then.
func (c *Consumer) injectError(topic string, partition int32, err error) {
	c.pollQueue.mu.Lock()
	defer c.pollQueue.mu.Unlock()
	if c.pollQueue.hasErrorLocked(topic, partition, err) {
		return
	}
	if len(c.pollQueue.injected) >= maxInjected {
		c.pollQueue.injected = c.pollQueue.injected[1:]
	}
	c.pollQueue.injected = append(c.pollQueue.injected, kgo.Fetch{Topics: []kgo.FetchTopic{{
		Topic:      topic,
		Partitions: []kgo.FetchPartition{{Partition: partition, Err: err}},
	}}})
	c.pollQueue.changed.Broadcast()
}

// reportAuthFailure returns the error of a whole request from polls, every few
// seconds, if authentication or authorization failed.
func (c *Consumer) reportAuthFailure(err error) {
	if !isAuthenticationError(err) && !isAuthorizationError(err) {
		return
	}
	if now := time.Now(); now.Sub(c.authFailureReported.Get(c.monitor.Start)) >= repeatErrorAfter {
		c.authFailureReported.Set(c.monitor.Start, now)
		c.injectError("", -1, err)
	}
}

// hasErrorLocked reports whether the same error waits for a poll already.
func (q *pollQueue) hasErrorLocked(topic string, partition int32, err error) bool {
	return slices.ContainsFunc(q.injected, func(f kgo.Fetch) bool {
		t := &f.Topics[0]
		return t.Topic == topic && t.Partitions[0].Partition == partition && t.Partitions[0].Err.Error() == err.Error()
	})
}

// PollFetches waits until there are records or errors and returns all that is
// buffered; it is PollRecords(ctx, 0).
func (c *Consumer) PollFetches(ctx context.Context) kgo.Fetches { return c.PollRecords(ctx, 0) }

// PollRecords waits until there are records or errors and returns at most
// maxRecords records; if maxRecords <= 0 all that are buffered, but not more at
// once than some 16 MB or [BufferBytes], whichever is less: the rest comes with
// the next poll, and the first records need not wait until all are decoded.
// With a nil context it does not wait. Records of one partition come in offset
// order.
//
// The end of ctx and a closed consumer are told as in kgo: by a fetch with
// topic "" and partition -1 whose error is ctx.Err() or kgo.ErrClientClosed.
// An error of a partition comes after all records in front of it, in a poll
// that returns no record of that partition. Errors of a group come as kgo has
// them, such as a *kgo.ErrGroupSession for topic "" and partition 0. A waiting
// poll hears of them within a quarter of a second.
//
// Under kgo.BlockRebalanceOnPoll a poll that returns records holds rebalances
// back until AllowRebalance, and a poll waits while a rebalance runs, whatever
// its context says, as in kgo. Unlike there, a poll that returns no records
// holds nothing back.
func (c *Consumer) PollRecords(ctx context.Context, maxRecords int) kgo.Fetches {
	c.report.pollStart(ctx)
	c.beginPoll()
	defer c.endPoll()
	c.endProcessing()
	if ctx != nil && ctx.Err() != nil {
		return kgo.NewErrFetch(ctx.Err())
	}
	for {
		changed := c.pollQueue.changed.Wait()
		if c.ctx.Err() != nil {
			return kgo.NewErrFetch(kgo.ErrClientClosed)
		}
		if errs := c.groupErrors(); len(errs) > 0 {
			return errs
		}
		fetches := c.takeGated(maxRecords)
		moved := c.pollQueue.takeMoved() // whatever is returned, the caller sees positions as they are by then
		if len(fetches) > 0 || moved && c.cfg.returnOnProgress {
			return fetches
		}
		if ctx == nil {
			c.budget.RecordEmptyPoll()
			return nil
		}
		if err := c.awaitChange(ctx, changed); err != nil {
			return kgo.NewErrFetch(err)
		}
	}
}

// awaitChange blocks a poll until it should look again, or until ctx ends.
func (c *Consumer) awaitChange(ctx context.Context, changed <-chan struct{}) error {
	c.budget.AddWaitingPolls(1)
	defer c.budget.AddWaitingPolls(-1)
	select {
	case <-changed:
	case <-c.groupErrorTimer():
	case <-c.ctx.Done():
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// remove ends that polls look at a partition.
func (q *pollQueue) remove(p *partition) {
	q.mu.Lock()
	defer q.mu.Unlock()
	p.ready = false
	q.ready = slices.DeleteFunc(q.ready, func(q *partition) bool { return q == p })
}

// dropErrors drops errors of partitions that nobody reads any more.
func (q *pollQueue) dropErrors(match func(topic string, partition int32) bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.injected = slices.DeleteFunc(q.injected, func(f kgo.Fetch) bool {
		ts := f.Topics
		return len(ts) == 1 && len(ts[0].Partitions) == 1 && match(ts[0].Topic, ts[0].Partitions[0].Partition)
	})
}

func (q *pollQueue) takeMoved() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	moved := q.moved
	q.moved = false
	return moved
}

func (q *pollQueue) takeInjected() []kgo.Fetch {
	q.mu.Lock()
	defer q.mu.Unlock()
	injected := q.injected
	q.injected = nil
	return injected
}

// next takes a partition out of the list.
func (q *pollQueue) next() *partition {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.ready) == 0 {
		return nil
	}
	p := q.ready[0]
	q.ready[0], p.ready = nil, false
	q.ready = q.ready[1:]
	return p
}

func (q *pollQueue) swapMidBatch(p *partition) (previous *partition) {
	q.mu.Lock()
	defer q.mu.Unlock()
	previous, q.midBatch = q.midBatch, p
	return previous
}

// endProcessing notes that a poll has begun: what the one before it returned counts as
// worked on.
func (c *Consumer) endProcessing() {
	if c.group == nil {
		return
	}
	c.pollQueue.mu.Lock()
	taken := c.pollQueue.processing
	c.pollQueue.processing = nil
	c.pollQueue.mu.Unlock()
	for _, p := range taken {
		p.mu.Lock()
		p.tracker.EndProcessing()
		p.mu.Unlock()
	}
}

// beginPoll and pollEnds tell [MaxPollInterval] and [Consumer.Health] that the
// caller is alive.
func (c *Consumer) beginPoll() {
	c.polls.Add(1)
	c.suspendPollTimer()
}

func (c *Consumer) endPoll() {
	c.restartPollTimer()
	c.pollEnded.Set(c.monitor.Start, time.Now())
	c.polls.Add(-1)
}

func (c *Consumer) suspendPollTimer() {
	if c.group != nil {
		c.group.pollTimer.beginPoll()
	}
}

func (c *Consumer) restartPollTimer() {
	if c.group != nil {
		c.group.pollTimer.endPoll()
	}
}

// markActivity tells Health alone that the caller took a record. Noted is when with
// noteStir: to look at the clock for each record would cost too much.
func (c *Consumer) markActivity() {
	if !c.recordConsumed.Load() {
		c.recordConsumed.Store(true)
	}
}

func (c *Consumer) flushActivity() {
	if c.recordConsumed.Swap(false) {
		c.pollEnded.Set(c.monitor.Start, time.Now())
	}
}

// groupErrors are what there is to tell of the group.
func (c *Consumer) groupErrors() kgo.Fetches {
	if c.group == nil || !c.group.isReady() { // callbacks wait for New's hooks, and kgo's polls for callbacks
		return nil
	}
	if late := c.group.pollTimer.takeError(); late != nil {
		return kgo.NewErrFetch(late)
	}
	return c.group.gate.drainErrors()
}

// groupErrorTimer fires when it is time for groupErrors again; never without a group.
func (c *Consumer) groupErrorTimer() <-chan time.Time {
	if c.group == nil {
		return nil
	}
	return time.After(groupErrorInterval)
}

// takeGated takes what is buffered while no rebalance runs.
func (c *Consumer) takeGated(maxRecords int) kgo.Fetches {
	if c.group == nil {
		return c.take(maxRecords)
	}
	if c.pollQueue.empty() {
		return nil
	}
	c.group.gate.enter()
	generation := c.group.activePolls.begin()
	fetches := c.take(maxRecords)
	c.group.activePolls.end(generation)
	c.group.gate.leave(!fetches.Empty())
	return fetches
}

func (q *pollQueue) empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.ready) == 0 && len(q.injected) == 0
}

// addProcessing notes that a poll returns records of a group's partition.
func (q *pollQueue) addProcessing(p *partition) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.processing = append(q.processing, p)
}

// canSkipGate reports whether a loop may take one more record without asking
// whether a rebalance wants to run.
func (c *Consumer) canSkipGate() bool {
	return c.group == nil || !c.cfg.blockOnPoll || c.group.gate.isHeld()
}

// takeOneInjected takes the oldest error that belongs to no partition's queue.
func (q *pollQueue) takeOneInjected() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.injected) == 0 {
		return nil
	}
	err := q.injected[0].Topics[0].Partitions[0].Err
	q.injected = q.injected[1:]
	return err
}
