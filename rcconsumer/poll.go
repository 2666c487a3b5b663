package rcconsumer

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// handOut is what polls take from: partitions with something to hand out, in
// the order in which they got it, and errors that belong to no partition.
type handOut struct {
	mu       sync.Mutex
	ready    []*partition
	injected []kgo.Fetch
	moved    bool         // a position moved since the last poll that cared
	taken    []*partition // by the latest poll, of a group's
	midBatch *partition   // the latest poll ended inside one of its batches
	changed  bell         // rings when there is something new for polls
}

// addLocked appends a partition to ready and reports whether it was missing.
func (h *handOut) addLocked(p *partition) bool {
	if p.ready {
		return false
	}
	p.ready = true
	h.ready = append(h.ready, p)
	return true
}

// offer tells polls that a partition has something, or that its position moved.
func (c *Consumer) offer(p *partition, ready, moved bool) {
	if !ready && !moved {
		return
	}
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	c.out.moved = c.out.moved || moved
	if ready && c.out.addLocked(p) || moved {
		c.out.changed.ring()
	}
}

// maxInjected bounds errors that nobody polls for; the oldest go first.
const maxInjected = 100

// inject hands an error to the next poll, once however often it came until then.
func (c *Consumer) inject(topic string, partition int32, err error) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	if c.out.waitsLocked(topic, partition, err) {
		return
	}
	if len(c.out.injected) >= maxInjected {
		c.out.injected = c.out.injected[1:]
	}
	c.out.injected = append(c.out.injected, kgo.Fetch{Topics: []kgo.FetchTopic{{
		Topic:      topic,
		Partitions: []kgo.FetchPartition{{Partition: partition, Err: err}},
	}}})
	c.out.changed.ring()
}

// requestFailed returns the error of a whole request from polls, every few
// seconds, if authentication or authorization failed.
func (c *Consumer) requestFailed(err error) {
	if !isLogin(err) && !isDenied(err) {
		return
	}
	if now := time.Now(); now.Sub(c.failureReported.get(c.watch.began)) >= tellAgainAfter {
		c.failureReported.set(c.watch.began, now)
		c.inject("", -1, err)
	}
}

// waitsLocked reports whether the same error waits for a poll already.
func (h *handOut) waitsLocked(topic string, partition int32, err error) bool {
	return slices.ContainsFunc(h.injected, func(f kgo.Fetch) bool {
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
	c.pollBegins()
	defer c.pollEnds()
	c.polled()
	if ctx != nil && ctx.Err() != nil {
		return kgo.NewErrFetch(ctx.Err())
	}
	for {
		changed := c.out.changed.wait()
		if c.ctx.Err() != nil {
			return kgo.NewErrFetch(kgo.ErrClientClosed)
		}
		if errs := c.groupErrors(); len(errs) > 0 {
			return errs
		}
		fetches := c.takeAllowed(maxRecords)
		moved := c.out.takeMoved() // whatever is returned, the caller sees positions as they are by then
		if len(fetches) > 0 || moved && c.cfg.returnOnProgress {
			return fetches
		}
		if ctx == nil {
			c.budget.noteEmptyPoll()
			return nil
		}
		if err := c.awaitChange(ctx, changed); err != nil {
			return kgo.NewErrFetch(err)
		}
	}
}

// awaitChange blocks a poll until it should look again, or until ctx ends.
func (c *Consumer) awaitChange(ctx context.Context, changed <-chan struct{}) error {
	c.budget.addWaitingPolls(1)
	defer c.budget.addWaitingPolls(-1)
	select {
	case <-changed:
	case <-c.drainSoon():
	case <-c.ctx.Done():
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// forget ends that polls look at a partition.
func (h *handOut) forget(p *partition) {
	h.mu.Lock()
	defer h.mu.Unlock()
	p.ready = false
	h.ready = slices.DeleteFunc(h.ready, func(q *partition) bool { return q == p })
}

// dropErrors drops errors of partitions that nobody reads any more.
func (h *handOut) dropErrors(of func(topic string, partition int32) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.injected = slices.DeleteFunc(h.injected, func(f kgo.Fetch) bool {
		ts := f.Topics
		return len(ts) == 1 && len(ts[0].Partitions) == 1 && of(ts[0].Topic, ts[0].Partitions[0].Partition)
	})
}

func (h *handOut) takeMoved() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	moved := h.moved
	h.moved = false
	return moved
}

func (h *handOut) takeInjected() []kgo.Fetch {
	h.mu.Lock()
	defer h.mu.Unlock()
	injected := h.injected
	h.injected = nil
	return injected
}

// next takes a partition out of the list.
func (h *handOut) next() *partition {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.ready) == 0 {
		return nil
	}
	p := h.ready[0]
	h.ready[0], p.ready = nil, false
	h.ready = h.ready[1:]
	return p
}

func (h *handOut) swapMidBatch(p *partition) (previous *partition) {
	h.mu.Lock()
	defer h.mu.Unlock()
	previous, h.midBatch = h.midBatch, p
	return previous
}

// polled notes that a poll has begun: what the one before it returned counts as
// worked on.
func (c *Consumer) polled() {
	if c.group == nil {
		return
	}
	c.out.mu.Lock()
	taken := c.out.taken
	c.out.taken = nil
	c.out.mu.Unlock()
	for _, p := range taken {
		p.mu.Lock()
		p.progress.polled()
		p.mu.Unlock()
	}
}

// pollBegins and pollEnds tell [MaxPollInterval] and [Consumer.Health] that the
// caller is alive.
func (c *Consumer) pollBegins() {
	c.polls.Add(1)
	c.guardBegins()
}

func (c *Consumer) pollEnds() {
	c.guardEnds()
	c.pollEnded.set(c.watch.began, time.Now())
	c.polls.Add(-1)
}

func (c *Consumer) guardBegins() {
	if c.group != nil {
		c.group.guard.begins()
	}
}

func (c *Consumer) guardEnds() {
	if c.group != nil {
		c.group.guard.ends()
	}
}

// stir tells Health alone that the caller took a record. Noted is when with
// noteStir: to look at the clock for each record would cost too much.
func (c *Consumer) stir() {
	if !c.stirred.Load() {
		c.stirred.Store(true)
	}
}

func (c *Consumer) noteStir() {
	if c.stirred.Swap(false) {
		c.pollEnded.set(c.watch.began, time.Now())
	}
}

// groupErrors are what there is to tell of the group.
func (c *Consumer) groupErrors() kgo.Fetches {
	if c.group == nil || !c.group.isReady() { // callbacks wait for New's hooks, and kgo's polls for callbacks
		return nil
	}
	if late := c.group.guard.tooLate(); late != nil {
		return kgo.NewErrFetch(late)
	}
	return c.group.gate.drain()
}

// drainSoon fires when it is time for groupErrors again; never without a group.
func (c *Consumer) drainSoon() <-chan time.Time {
	if c.group == nil {
		return nil
	}
	return time.After(drainEvery)
}

// takeAllowed takes what is buffered while no rebalance runs.
func (c *Consumer) takeAllowed(maxRecords int) kgo.Fetches {
	if c.group == nil {
		return c.take(maxRecords)
	}
	if c.out.empty() {
		return nil
	}
	c.group.gate.enter()
	taking := c.group.taking.begin()
	fetches := c.take(maxRecords)
	c.group.taking.end(taking)
	c.group.gate.leave(!fetches.Empty())
	return fetches
}

func (h *handOut) empty() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.ready) == 0 && len(h.injected) == 0
}

// tookFrom notes that a poll returns records of a group's partition.
func (h *handOut) tookFrom(p *partition) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.taken = append(h.taken, p)
}

// mayGoOn reports whether a loop may take one more record without asking
// whether a rebalance wants to run.
func (c *Consumer) mayGoOn() bool {
	return c.group == nil || !c.cfg.blockOnPoll || c.group.gate.holds()
}

// takeOneInjected takes the oldest error that belongs to no partition's queue.
func (h *handOut) takeOneInjected() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.injected) == 0 {
		return nil
	}
	err := h.injected[0].Topics[0].Partitions[0].Err
	h.injected = h.injected[1:]
	return err
}
