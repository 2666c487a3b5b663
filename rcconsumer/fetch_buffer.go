package rcconsumer

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// dropLocked forgets everything queued, errors and jumps included, and makes
// answers on their way worthless. What was handed out stays handed out: Next
// does not move.
func (p *partition) dropLocked() {
	p.gen++
	p.audit.Clear()
	for _, q := range p.queue {
		p.discardLocked(q)
	}
	p.queue, p.queued = nil, 0
}

// discardLocked frees everything that a piece holds.
func (p *partition) discardLocked(q *piece) { p.report.discardRecords(q.discard(p.budget)) }

// roomLocked reports whether more may be fetched for the partition: one answer
// is handed out while the next one arrives.
func (p *partition) roomLocked() bool {
	return len(p.queue) == 0 || len(p.queue) == 1 && !p.queue[0].extended || p.queued < int(p.limits.partition.Load())
}

// appendLocked queues what an answer brought and moves Next as far as nothing
// is left to hand out in front of it. It reports whether Next moved.
func (p *partition) appendLocked(q *piece) (moved bool) {
	if len(q.kept) == 0 {
		q.letGo()
	}
	if n := len(p.queue); n > 0 && q.onlyError() && p.queue[n-1].onlyError() {
		before := p.queue[n-1]
		if before.end > q.end {
			q.end, q.endEpoch = before.end, before.endEpoch
		}
		p.queue[n-1] = q // the same trouble again, and nobody asked: the newest is enough
		p.queued += q.bytes - before.bytes
		return false
	}
	if n := len(p.queue); n > 0 && q.empty() && !q.jump && p.queue[n-1].err == nil && !p.queue[n-1].jump {
		last := p.queue[n-1] // markers and aborted data need no entry of their own
		last.end, last.endEpoch = q.end, q.endEpoch
		last.bytes += q.bytes
		last.extended = true
		p.queued += q.bytes
		return false
	}
	if len(p.queue) == 0 {
		p.waits = time.Now()
	}
	p.queue = append(p.queue, q)
	p.queued += q.bytes
	return p.settleLocked()
}

// settleLocked extends Next over everything invisible in front of the next
// thing to hand out, and forgets pieces that are done.
func (p *partition) settleLocked() (moved bool) {
	before := p.pos.Next
	for len(p.queue) > 0 {
		q := p.queue[0]
		if q.decoded.open() {
			break
		}
		if len(q.kept) > 0 {
			k := q.kept[0]
			epoch := k.EpochBefore
			if epoch < 0 { // a hole: the batch before came with another answer
				epoch = p.pos.NextEpoch
			}
			p.reachLocked(k.First(), epoch)
			break
		}
		p.reachLocked(q.end, q.endEpoch)
		q.letGo()
		if q.err != nil {
			break
		}
		if q.jump {
			if q.jumpTo < p.pos.Next {
				p.origins.truncate(p.key(), p.topicID, kgo.EpochOffset{Epoch: q.jumpEpoch, Offset: q.jumpTo})
				p.recordTopic = ""
			}
			p.progress.jump(p.pos.Next, kgo.EpochOffset{Epoch: q.jumpEpoch, Offset: q.jumpTo})
			p.pos.Next, p.pos.NextEpoch, p.pos.readTo = q.jumpTo, q.jumpEpoch, 0
		}
		p.queue[0] = nil
		p.queue = p.queue[1:]
		p.queued -= q.bytes
	}
	if len(p.queue) == 0 {
		p.queue = nil
	}
	return p.pos.Next != before
}

// reachLocked moves Next forward, to the end of a batch of the given leader epoch.
func (p *partition) reachLocked(offset int64, epoch int32) {
	if offset <= p.pos.Next {
		return
	}
	p.pos.Next, p.pos.NextEpoch = offset, epoch
}

// deliverableLocked reports whether a poll has something to take.
func (p *partition) deliverableLocked() bool {
	return len(p.queue) > 0 && !p.queue[0].empty()
}

// handedOutLocked books records of one batch as handed out.
func (p *partition) handedOutLocked(d *decoded, records []*kgo.Record) {
	last := records[len(records)-1]
	p.stats.addDelivered(d.batch, len(records), d.fresh)
	d.fresh = false
	p.lastTime = last.Timestamp
	if p.cfg.group != "" && !d.batch.Control { // a marker is nothing to work on
		p.progress.handOut(records[0].Offset, last.Offset, last.LeaderEpoch, d.batch.EpochBefore)
	}
	p.reachLocked(last.Offset+1, last.LeaderEpoch)
	if !d.open() {
		p.reachLocked(d.batch.Batch.LastOffset()+1, last.LeaderEpoch)
	}
}

// headLocked returns the first buffered piece, or nil.
func (p *partition) headLocked() *piece {
	if len(p.queue) == 0 {
		return nil
	}
	return p.queue[0]
}

// midBatchLocked reports whether a decoded batch has records left.
func (p *partition) midBatchLocked() bool { return len(p.queue) > 0 && p.queue[0].decoded.open() }

// lastJump is the index of the last jump that is queued, -1 if there is none.
func (p *partition) lastJump() int {
	last := -1
	for i, q := range p.queue {
		if q.jump {
			last = i
		}
	}
	return last
}

// unreadLocked is where what was fetched and not handed out begins, and the
// epoch in front of it: the position, or the target of a jump on its way.
func (p *partition) unreadLocked() (offset int64, epoch int32) {
	if last := p.lastJump(); last >= 0 {
		return p.queue[last].jumpTo, p.queue[last].jumpEpoch
	}
	return p.pos.Next, p.pos.NextEpoch
}

// dropUnreadLocked forgets what was fetched and not handed out, and returns
// where it began. A jump and what lies in front of it stay: that was found out
// about an earlier log, and nobody would hear of it again.
func (p *partition) dropUnreadLocked() (offset int64, epoch int32) {
	offset, epoch = p.unreadLocked()
	keep := p.lastJump() + 1
	for _, q := range p.queue[keep:] {
		p.queued -= q.bytes
		p.discardLocked(q)
	}
	clear(p.queue[keep:])
	p.queue = p.queue[:keep]
	p.gen++
	p.audit.Clear()
	p.probe, p.quiet, p.pos.readTo = probing{}, 0, 0
	return offset, epoch
}

// BufferedFetchRecords is how many records have been fetched and not handed
// out. Records are decoded when a poll takes them; until then they count as
// their batch's header claims, and those in front of the start offset count
// too. Aborted records and markers never count.
func (c *Consumer) BufferedFetchRecords() int64 {
	var n int64
	for _, p := range c.allPartitions() {
		p.mu.Lock()
		n += p.bufferedLocked()
		p.mu.Unlock()
	}
	return n
}

func (p *partition) bufferedLocked() (n int64) {
	for _, q := range p.queue {
		n += int64(len(q.decoded.records))
		for _, k := range q.kept {
			n += int64(max(1, k.Batch.RecordCount())) // formats 0 and 1 do not say
		}
	}
	return n
}

// BufferedFetchBytes is how much memory is held for data that has been fetched
// and not handed out, in bytes: whole answers as long as a record of them waits,
// and decoded records. It is what [BufferBytes] bounds, less what has only been
// asked for. (kgo counts keys, values and headers alone.)
func (c *Consumer) BufferedFetchBytes() int64 { return c.budget.holds() }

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
