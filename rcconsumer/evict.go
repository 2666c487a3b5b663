package rcconsumer

import "slices"

// Buffered data is given up only under memory pressure. A decoded batch goes back
// to its compressed form, and the data of a paused partition is fetched again.

// pollable reports whether a poll would take something from the partition.
func (p *partition) pollable() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.deliverableLocked() && !p.pauses.paused(p.topic, p.id)
}

// onlyPausedBuffered reports whether polls cannot free any of the buffer.
func (c *Consumer) onlyPausedBuffered() bool {
	return !c.pauses.none() && !slices.ContainsFunc(c.allPartitions(), (*partition).pollable)
}

// reserveEvicting frees the memory of paused partitions until the budget admits
// a request. It returns nil if that does not help.
func (b *broker) reserveEvicting(want int64) *lease {
	partitions := b.c.allPartitions()
	for _, free := range []func(*partition){(*partition).dropDecodedLocked, (*partition).evictLocked} {
		for _, p := range partitions {
			p.mu.Lock()
			if b.c.pauses.paused(p.topic, p.id) {
				free(p)
			}
			p.mu.Unlock()
			if l, needsRoom := b.c.budget.reserve(b.wake, want, b.expected); !needsRoom {
				return l
			}
		}
	}
	return nil
}

// evictLocked drops the buffered records and rewinds the fetch offset to the first
// of them. Errors and resets that precede it stay. So does a later report of
// data loss, because the log may look intact when it is fetched again.
func (p *partition) evictLocked() {
	first := slices.IndexFunc(p.queue, (*piece).holds)
	if first < 0 {
		return
	}
	dropped := p.queue[first:]
	p.queue = slices.Clone(p.queue[:first])
	from, epoch := p.unreadLocked()
	for _, q := range dropped {
		p.discardLocked(q)
		p.queued -= q.bytes
		if !q.jump || q.err == nil {
			continue
		}
		if q.jumpTo < from {
			from, epoch = q.jumpTo, q.jumpEpoch
		}
		q.end, q.jumpTo, q.jumpEpoch = -1, from, epoch
		p.queue = append(p.queue, q)
	}
	p.gen++
	p.audit.Clear()
	p.phase, p.probe, p.pos.readTo = fetching, probing{}, 0
	p.fetchFromLocked(from, epoch)
}

// trimDecoded drops partly returned batches until the buffer is within its limit.
// Several exist only after pauses, concurrent polls or abandoned loops.
func (c *Consumer) trimDecoded() {
	if !c.budget.tooMuchDecoded() {
		return
	}
	for _, p := range c.allPartitions() {
		p.mu.Lock()
		p.dropDecodedLocked()
		p.mu.Unlock()
		if !c.budget.tooMuchDecoded() {
			return
		}
	}
}

// dropDecodedLocked frees the decoded batch. A later poll decodes its rest again.
func (p *partition) dropDecodedLocked() {
	if p.polling || !p.midBatchLocked() {
		return
	}
	q := p.queue[0]
	d := q.decoded
	d.batch.From = max(d.batch.From, p.pos.Next)
	q.kept, q.decoded, q.resumed = slices.Insert(q.kept, 0, d.batch), decoded{}, !d.fresh
	p.budget.addDecoded(-d.bytes)
	p.report.discardRecords(d.records)
}
