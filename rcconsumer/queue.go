package rcconsumer

import (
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

// discardRecords disposes of decoded records that no poll returns. As in kgo,
// hooks get them on another goroutine, and may keep or recycle them.
func (r *reporter) discardRecords(records []*kgo.Record) {
	if len(records) > 0 && r.listen {
		r.aside.Go(func() { r.unbuffered(records, false) })
		return
	}
	for _, rec := range records {
		rec.Recycle()
	}
}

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
