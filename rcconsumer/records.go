package rcconsumer

import (
	"context"
	"iter"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Records returns an endless sequence of records, for a loop with range. A
// record counts as handed out when it is yielded: inside the loop
// Position.Next is one past it, or behind the invisible batches that follow it
// and are fetched. A loop that ends early (break, return, panic) keeps the
// rest for the next poll or the next loop. Within a partition records come in
// offset order; partitions take turns of about 1 MB.
//
// What is not a record comes as (nil, err):
//
//   - An error of a partition, after the records in front of it, as in polls.
//     The sequence goes on if the loop does.
//   - The end of ctx: ctx.Err(), once, then the sequence ends.
//   - A closed consumer: kgo.ErrClientClosed, then the sequence ends.
//
// In a group the record yielded last counts as worked on, for auto-commit, when
// the loop asks for the next one. Under kgo.BlockRebalanceOnPoll rebalances wait
// from the first record on until AllowRebalance.
//
// With a nil context the sequence ends when nothing is buffered. Each step is a
// poll that returns at most one record: it may run beside polls and other
// loops, and the same record is yielded by one of them only. The loop sees
// pauses, seeks and Close made in its body at once. [ReturnOnProgress] has no
// effect on it.
func (c *Consumer) Records(ctx context.Context) iter.Seq2[*kgo.Record, error] {
	return func(yield func(*kgo.Record, error) bool) {
		it := recordIterator{c: c, ctx: ctx}
		defer it.close()
		for {
			r, err := it.next()
			if r == nil && err == nil || !yield(r, err) || it.done {
				return
			}
		}
	}
}

// turnBytes is about how much of one partition is yielded before another one
// has its turn, in bytes of records in memory.
const turnBytes = 1 << 20

// recordIterator is one loop over Records.
type recordIterator struct {
	c    *Consumer
	ctx  context.Context // nil: do not wait
	done bool            // what next returned is the last thing

	p             *partition  // whose turn it is; nil if nobody's
	turnRemaining int64       // of the turn, in bytes
	last          *partition  // of the record yielded last
	groupErrs     kgo.Fetches // errors of the group that are still to be yielded
}

// next is one step: a record, an error, or neither at the end.
func (it *recordIterator) next() (*kgo.Record, error) {
	it.c.suspendPollTimer()
	defer it.c.restartPollTimer()
	if it.ctx != nil && it.ctx.Err() != nil {
		it.done = true
		return nil, it.ctx.Err()
	}
	if it.p != nil && it.c.canSkipGate() {
		if r := it.c.takeOne(it.p); r != nil {
			it.c.markActivity()
			return r, nil
		}
	}
	return it.poll()
}

// poll is next where a poll is needed.
func (it *recordIterator) poll() (*kgo.Record, error) {
	it.c.polls.Add(1)
	defer func() {
		it.c.markActivity()
		it.c.flushActivity()
		it.c.polls.Add(-1)
	}()
	it.c.report.pollStart(it.ctx)
	it.endProcessing()
	for {
		changed := it.c.pollQueue.changed.Wait()
		if it.c.ctx.Err() != nil {
			it.done = true
			return nil, kgo.ErrClientClosed
		}
		if r, err := it.findGated(); r != nil || err != nil {
			return r, err
		}
		if it.ctx == nil {
			it.c.budget.RecordEmptyPoll()
			return nil, nil
		}
		if err := it.c.awaitChange(it.ctx, changed); err != nil {
			it.done = true
			return nil, err
		}
	}
}

// endProcessing notes that the record yielded last has been worked on.
func (it *recordIterator) endProcessing() {
	it.trackLast()
	it.c.endProcessing()
}

// trackLast leaves the record yielded last to the next poll.
func (it *recordIterator) trackLast() {
	if it.last != nil && it.c.group != nil {
		it.c.pollQueue.addProcessing(it.last)
	}
	it.last = nil
}

// close leaves to polls what the loop has not yielded.
func (it *recordIterator) close() {
	it.trackLast()
	it.groupErrs.EachError(it.c.injectError)
}

// findGated finds the next thing to yield while no rebalance runs.
func (it *recordIterator) findGated() (*kgo.Record, error) {
	if it.c.group == nil {
		return it.find()
	}
	if it.groupErrs = append(it.groupErrs, it.c.groupErrors()...); len(it.groupErrs) > 0 {
		err := it.groupErrs[0].Topics[0].Partitions[0].Err
		it.groupErrs = it.groupErrs[1:]
		return nil, err
	}
	if it.p == nil && it.c.pollQueue.empty() {
		return nil, nil
	}
	it.c.group.gate.enter()
	generation := it.c.group.activePolls.begin()
	r, err := it.find()
	it.c.group.activePolls.end(generation)
	it.c.group.gate.leave(r != nil)
	return r, err
}

// find looks for the next batch or error: first of the partition whose turn it
// is, then of the others.
func (it *recordIterator) find() (*kgo.Record, error) {
	if err := it.c.pollQueue.takeOneInjected(); err != nil {
		return nil, err
	}
	if it.p != nil && it.turnRemaining > 0 {
		if r, err := it.takeFirst(it.p); r != nil || err != nil {
			it.setLast(r)
			return r, err
		}
	}
	it.p = nil
	for {
		p := it.c.pollQueue.next()
		if p == nil {
			return nil, nil
		}
		it.turnRemaining = turnBytes
		if r, err := it.takeFirst(p); r != nil || err != nil {
			it.p = p
			it.setLast(r)
			return r, err
		}
	}
}

func (it *recordIterator) setLast(r *kgo.Record) {
	if r != nil {
		it.last = it.p
	}
}

// takeFirst decodes the next batch of a partition and takes its first record, or
// takes the error that comes first.
func (it *recordIterator) takeFirst(p *partition) (r *kgo.Record, err error) {
	p.mu.Lock()
	if p.polling { // another poll is at it, and offers it again when it is done
		p.mu.Unlock()
		return nil, nil
	}
	p.polling = true
	before, head := p.pos.Next, p.headLocked()
	if !it.c.pauses.IsPaused(p.topic, p.id) && it.c.decodeLocked(p) {
		if cf := p.queue[0]; cf.Decoded.HasRecords() {
			it.turnRemaining -= cf.Decoded.Bytes
			r = p.takeRecordsLocked(nil, &takeLimit{records: 1}, 1)[0]
		} else {
			err = p.takeErrorLocked(cf)
		}
	}
	p.polling = false
	more := p.deliverableLocked()
	moved := p.pos.Next != before && r == nil
	room := p.headLocked() != head
	p.mu.Unlock()
	// Other polls must see the partition too: the loop may end or block at any step.
	it.c.notifyPolls(p, more && !it.c.pauses.IsPaused(p.topic, p.id), moved)
	if room {
		it.c.bufferFreed(p)
	}
	return r, err
}

// takeOne hands out one record of the batch that is decoded, nil if none is.
func (c *Consumer) takeOne(p *partition) *kgo.Record {
	p.mu.Lock()
	if p.polling || !p.midBatchLocked() || p.pauses.IsPaused(p.topic, p.id) {
		p.mu.Unlock()
		return nil
	}
	head := p.headLocked()
	p.tracker.EndProcessing() // the record before has been worked on
	r := p.takeRecordsLocked(nil, &takeLimit{records: 1}, 1)[0]
	room := p.headLocked() != head
	p.mu.Unlock()
	if room {
		c.bufferFreed(p)
	}
	return r
}
