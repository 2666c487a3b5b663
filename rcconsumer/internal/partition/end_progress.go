package partition

import "example.com/readcommitted/rcconsumer/internal/topicid"

// EndProgress describes a partition to a loop that reads it up to an end offset.
type EndProgress struct {
	TopicID topicid.ID
	// AtEnd is set if polls have returned all records below that offset.
	AtEnd    bool
	Position Position
	Paused   bool
	Closed   bool
	// Stop is the error of a hold or a stop, once polls have returned all records before it.
	Stop error
	// Jump is the latest event that has moved the position past records that are still in the log, or into a recreated
	// topic. No poll returns an error for those. It is nil if there has been none since ClearJump.
	Jump *Loss
}

// ProgressTo returns the progress towards a high watermark that was listed under a leader epoch.
func (p *State) ProgressTo(end int64, leaderEpoch int32) EndProgress {
	p.lockPassive()
	defer p.unlock()
	pos := p.positionLocked()
	progress := EndProgress{TopicID: p.topicID.ID(), Position: pos, Paused: p.paused(), Closed: p.closed, Stop: p.reachedHoldLocked(), Jump: p.lastJump}
	if progress.Stop == nil && !p.queue.Deliverable() {
		progress.Stop = p.failures.stopped.Load().Err
	}

	// A position above the end may have read on. But it may also be a start offset beyond the log, or in a part that the
	// current leader has lost. Only end offsets from that leader tell these apart.
	hasReadOn := p.endOffsetsEpoch >= leaderEpoch && pos.Next <= pos.HighWatermark
	validated := p.leaderEpoch >= leaderEpoch && !p.mustValidateLocked()
	inLog := (pos.Next <= end || hasReadOn) && validated
	progress.AtEnd = max(pos.Next, pos.CompactedTo) >= end && pos.Next >= 0 && inLog && !p.resettingLocked() && !p.topicID.Suspect()
	return progress
}

// ClearJump records that the application has been told of a jump.
func (p *State) ClearJump(reported *Loss) {
	p.lockPassive()
	defer p.unlock()
	if p.lastJump == reported {
		p.lastJump = nil
	}
}

// recordJumpLocked precedes the dispatch of a loss.
func (p *State) recordJumpLocked(loss *Loss) {
	if loss != nil && (loss.Cause == LossSkipped || loss.Cause == LossTopicRecreated) {
		p.lastJump = loss
	}
}
