package partition

import (
	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/rcconsumer/internal/cursor"
)

// This file handles responses without records. cursor/tail.go decides when they show the end of a partition.

// blank reports whether a response without an error has neither records nor end offsets. KoP responds so at
// the log's end, and AutoMQ when a read has run out of time. ListOffsets then supplies the end offsets, which
// tell the two apart.
func (pr *Response) blank() bool {
	return len(pr.Part.RecordBatches) == 0 && pr.Part.HighWatermark < 0 && pr.Part.PreferredReadReplica < 0
}

// idleForm says how the broker has last shown that the partition is at the log's end.
type idleForm uint8

const (
	notIdle idleForm = iota
	idleWithOffsets
	idleBlank
)

// recordIdleFormLocked outdates the end offsets if a blank response must not wait for their periodic refresh: none
// are known, or this broker does send them while it is idle, so a stall may have begun.
func (p *State) recordIdleFormLocked(pr *Response) {
	switch {
	case pr.blank():
		if p.pos.end() < 0 || p.idleForm == idleWithOffsets {
			p.setOutdatedLocked(true)
		}
		p.idleForm = idleBlank
	case pr.Target.Offset == pr.Part.HighWatermark:
		p.idleForm = idleWithOffsets
	case p.idleForm == idleBlank: // idleWithOffsets stays, because a stall often follows records
		p.idleForm = notIdle
	}
}

// mayBeIdleLocked reports whether the known end offsets allow a blank response: no record waits at the fetch
// offset, and it is not beyond the log.
func (p *State) mayBeIdleLocked() bool {
	end := p.pos.end()
	if p.cursor.Wait().LooksAhead() {
		end = p.pos.HighWatermark
	}
	beyondLog := p.logHasShrunk || (p.pos.HighWatermark >= 0 && p.cursor.Offset() > p.pos.HighWatermark)
	return max(p.cursor.Offset(), p.cursor.CompactedTo()) >= end && !beyondLog
}

// handleEmptyLocked handles a partition response with no records and no error. It
// returns false if other partitions may have filled the response.
func (p *State) handleEmptyLocked(pr *Response) (served bool) {
	if p.cursor.Wait().LooksAhead() {
		return p.handleEmptyLookAheadLocked(pr)
	}

	e := cursor.Empty{
		End: pr.end(p.env.ReadUncommitted), HighWatermark: pr.Part.HighWatermark,
		Redirected: pr.Part.PreferredReadReplica >= 0, Probe: pr.Probe, Throttled: pr.Throttled,
		Displaced: !pr.First && pr.TotalBytes > 0, Full: int64(pr.TotalBytes) >= pr.MaxBytes/2,
	}
	effect := p.cursor.OnEmpty(e, pr.Received)
	switch {
	case effect == cursor.Compacted:
		p.reachTailLocked(pr)
	case effect == cursor.CheckTail:
		p.events.LookupDue = true
	case max(pr.Target.Offset, p.cursor.CompactedTo()) >= e.End:
		p.reachEndLocked(pr) // starts the look-ahead for a marker beyond the LSO
	}
	if pr.Target.fromFollower {
		p.compareFollowerLocked(e.End, pr.Received)
	}
	return effect != cursor.Unserved
}

// handlePeekLocked uses only the first offset of the response. Its records may be beyond the LSO, and it has no
// aborted transactions.
func (p *State) handlePeekLocked(pr *Response) FetchResult {
	p.stats.FetchedBytes += int64(len(pr.Part.RecordBatches))
	first, _, err := batchdecode.NextUnchecked(pr.Part.RecordBatches)
	if err != nil && pr.Throttled {
		p.cursor.OnThrottled(pr.Received)
		return FetchResult{}
	}
	if p.cursor.OnPeek(first.BaseOffset()) == cursor.Compacted {
		p.reachTailLocked(pr)
	}
	// A series has only two peeks, so the other partitions need not wait for a backoff.
	return FetchResult{Progressed: true, Served: true}
}

// reachTailLocked follows the proof that no record is left between the fetch offset and the end offset.
func (p *State) reachTailLocked(pr *Response) {
	// The marker of a waiting batch may be beyond the LSO. Without this, the look-ahead for it would never start.
	p.reachEndLocked(pr)
	p.events.Moved = true

	// The fetch offset will never reach a pending stop in the tail, so polls would never get its error.
	if limit, limited := p.cursor.Limit(); limited && limit <= p.cursor.CompactedTo() {
		p.cursor.Stop() // no record is left before the limit
		p.repeatStopErrorLocked()
	}
}
