package partition

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/cursor"
	"example.com/readcommitted/rcconsumer/internal/fetchbuf"
	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

// The position, pos.Next, changes only in this file:
//
//   - A poll moves it past the records that it returns (advanceToLocked).
//   - It passes the markers, aborted batches and gaps that precede the next buffered record (advanceLocked).
//   - An offset reset moves it once polls have returned the records that were buffered before (advanceLocked).
//   - A seek, a start offset or the rollback of a transaction sets it at once (seekLocked).
//   - A seek back over only markers and aborted records keeps the fetch offset. The position then passes
//     them again at the next response or poll (userSeekLocked).
//   - A recreated topic makes it unknown (restartAtLocked).
//
// A Fetch response moves the fetch offset, which is in the cursor. It never moves the position past a record.

// Position is the position and the end offsets. Unknown offsets are -1. The consumer's
// Position documents the fields.
type Position struct {
	Next      int64
	NextEpoch int32

	LogStartOffset, LastStableOffset, HighWatermark int64
	Committed                                       int64

	UpdatedAt, StableSince time.Time

	ReadUncommitted bool
	// These are set only in the result of positionLocked.
	CompactedTo  int64 // compaction removed all records from Next up to this offset
	ResetPending bool  // Next may be outside the log
}

// end returns the end offset for the isolation level.
func (p Position) end() int64 {
	if p.ReadUncommitted {
		return p.HighWatermark
	}
	return p.LastStableOffset
}

// ReadableLag returns the number of offsets from Next to the end offset.
func (p Position) ReadableLag() int64 { return max(0, p.end()-max(p.Next, p.CompactedTo)) }

// HeldBack returns the number of offsets that open transactions block.
func (p Position) HeldBack() int64 {
	if p.LastStableOffset < 0 {
		return 0
	}
	return max(0, p.HighWatermark-p.LastStableOffset)
}

// CaughtUp reports whether no record is left below the end offset.
func (p Position) CaughtUp() bool {
	return !p.ResetPending && p.end() >= 0 && max(p.Next, p.CompactedTo) >= p.end()
}

// positionLocked returns the position as the application sees it.
func (p *State) positionLocked() Position {
	pos := p.pos
	if !p.queue.Deliverable() && pos.Next >= p.cursor.Offset() { // the compacted tail follows the fetch offset
		pos.CompactedTo = p.cursor.CompactedTo()
	}

	// In these states, a position at or beyond the end offset does not show that all records were read.
	beyondEnd := pos.HighWatermark >= 0 && pos.Next > pos.HighWatermark
	pos.ResetPending = p.resettingLocked() || beyondEnd || p.topicID.Suspect() || p.failures.stopped.Active()
	return pos
}

// resettingLocked reports whether an offset reset has yet to move the position.
func (p *State) resettingLocked() bool {
	return p.cursor.State() == cursor.AwaitReset || p.queue.LastReset() >= 0
}

func (p *State) positionOffsetLocked() kgo.EpochOffset {
	return kgo.EpochOffset{Epoch: p.pos.NextEpoch, Offset: p.pos.Next}
}

// advanceLocked moves the position up to the next buffered record or error. It
// removes the finished fetches and applies their offset resets.
func (p *State) advanceLocked() (moved bool) {
	before := p.pos.Next
	for cf := p.queue.Head(); cf != nil; cf = p.queue.Head() {
		if len(cf.Batches) > 0 {
			k := &cf.Batches[0]
			epoch := k.EpochBefore
			if epoch < 0 { // an offset gap; the previous batch was in another response
				epoch = p.pos.NextEpoch
			}
			p.advanceToLocked(k.First(), epoch)
			break
		}

		p.advanceToLocked(cf.End, cf.EndEpoch)
		cf.ReleaseResponse()
		if cf.Err != nil {
			// The fetch stays queued until a poll takes its error, which would otherwise be lost.
			break
		}

		if cf.Reset {
			// The application may still commit truncated records. That must not acknowledge the new ones at their
			// offsets.
			if cf.ResetOffset < p.pos.Next {
				p.env.Origins.truncate(p.Key(), p.topicID.ID(), kgo.EpochOffset{Epoch: cf.ResetEpoch, Offset: cf.ResetOffset})
			}
			p.group.reset(p.pos.Next, kgo.EpochOffset{Epoch: cf.ResetEpoch, Offset: cf.ResetOffset})
			// The reset skips records that are still in the log. Commits would pass them like a gap, which only
			// CommitStartOffset allows.
			if readable := max(p.pos.Next, cf.LogStartOffset); readable < cf.ResetOffset && !p.env.CommitsStart {
				p.group.tracker.Skip(readable)
			}
			p.pos.Next = cf.ResetOffset
			p.pos.NextEpoch = cf.ResetEpoch
			p.invisibleFrom = p.positionOffsetLocked()
			p.scheduleRewindCommitLocked()
		}
		p.queue.Pop()
	}
	return p.pos.Next != before
}

// advanceToLocked moves the position forward to offset. epoch is the leader
// epoch of the preceding batch.
func (p *State) advanceToLocked(offset int64, epoch int32) {
	if offset <= p.pos.Next {
		return
	}
	p.pos.Next = offset
	p.pos.NextEpoch = epoch
}

// startAtLocked starts consuming at spec.
func (p *State) startAtLocked(spec kgoopt.Offset) {
	p.start = spec
	if spec.At == kgoopt.AwaitGroup {
		return
	}
	if at, ok := spec.Exact(); ok {
		p.seekLocked(at, spec.Epoch)
		p.offsetSource = chosen
		if spec.Stored {
			p.offsetSource = resumed
		}
		p.group.tracker.Start(p.positionOffsetLocked())
		p.cursor.RequireValidation() // the log may have been truncated since the epoch was stored
		return
	}
	p.awaitResetLocked(resetStrategy{spec: spec})
}

func (p *State) restartAtLocked(spec kgoopt.Offset, from int64) {
	p.pos.Next = -1
	p.pos.NextEpoch = -1
	p.startAtLocked(spec)
	if p.cursor.State() == cursor.AwaitReset {
		p.events.LookupDue = true
		p.reset.recreated = true
		p.reset.from = from
	} else {
		p.events.Reset = &ResetEvent{From: from, To: p.cursor.Offset()}
	}
}

// Seek implements SetOffsets; see seekLocked for what it discards. Its target becomes the mark. A seek
// before Initialize takes effect then, and one that changes no record keeps the buffer. The caller must
// wake the fetcher and the lookups, once it has moved all its partitions.
func (p *State) Seek(to kgo.EpochOffset) {
	p.lock()
	defer p.unlock()
	p.userSeekLocked(to)
}

func (p *State) userSeekLocked(to kgo.EpochOffset) {
	// The group's offset has not arrived. Initialize must still record it, and does nothing once the cursor has
	// moved.
	if p.cursor.State() == cursor.Initializing {
		p.group.deferSeek(to)
		return
	}

	// Epoch 0 is probably an omitted field. Its validation would report a truncation at the end of that epoch, and
	// rewind.
	if to.Epoch == 0 && p.leaderEpoch != 0 && to != p.positionOffsetLocked() {
		to.Epoch = -1
	}
	p.start = kgoopt.Offset{At: to.Offset, Epoch: -1, Stored: true}
	p.classifySeekLocked(to.Offset)
	p.wait.recentLSOs = nil // also if the seek changes no record, because the program may just have written one

	if p.continuesAtLocked(to) {
		p.group.leave(p.pos.Next)
		p.pos.Next = to.Offset
		p.pos.NextEpoch = to.Epoch
	} else {
		p.seekLocked(to.Offset, to.Epoch)
		p.cursor.RequireValidation()
		// The marker that disproves a list may never be linked to its batches, and each later read would skip them again.
		if p.cursor.Wait().DroppedByList() {
			p.cursor.ForgetOutcomes()
		}
	}

	p.group.tracker.Move(to, true)
	p.group.annotation.set(nil)
}

// continuesAtLocked reports whether a seek would only fetch the same records again. A program that seeks
// to its stored offset before each poll must not restart a read that takes longer than a poll.
func (p *State) continuesAtLocked(to kgo.EpochOffset) bool {
	mayHaveBacklog := p.pos.end() < 0 || p.cursor.ExpectsData(p.pos.end())
	failing := p.failures.fetch.Active() || p.failures.list.Active() || p.failures.decode.Active()
	reading := p.queue.Deliverable() || p.cursor.Wait().Pending() || (mayHaveBacklog && !failing)

	// Only a real seek ends a stop, discards queued errors and resets, and fetches misjudged batches again.
	return p.cursor.State() == cursor.Fetching && !p.failures.stopped.Active() && reading && !p.misjudged && p.leadsToPositionLocked(to) &&
		!slices.ContainsFunc(p.queue.All(), func(cf *fetchbuf.CompletedFetch) bool { return cf.Err != nil || cf.Reset })
}

// leadsToPositionLocked reports whether no record lies between an offset and the position, and its
// epoch needs no validation of its own.
func (p *State) leadsToPositionLocked(from kgo.EpochOffset) bool {
	validEpoch := from.Epoch == -1 || from.Epoch == p.pos.NextEpoch || from == p.invisibleFrom
	invisible := p.invisibleFrom.Offset <= from.Offset && from.Offset <= p.pos.Next
	return from == p.positionOffsetLocked() || (invisible && validEpoch && !p.cursor.Unvalidated())
}

// seekLocked moves the position and the fetch offset. It discards the buffered records, errors and
// resets, the responses in flight and those that read-ahead has cached, the backoff, a stop, and
// the failures of lookups and decoding. It keeps the end offsets, the leader and a pause.
func (p *State) seekLocked(at int64, epoch int32) {
	if p.closed {
		return
	}

	p.clearBufferLocked()
	p.cursor.SeekTo(at, epoch)
	p.group.leave(p.pos.Next)
	p.pos.NextEpoch = p.cursor.Epoch()
	p.pos.Next = at
	p.invisibleFrom = p.positionOffsetLocked()

	p.misjudged = false
	p.wait.turn.account.Restart()
	p.wait.turn.firstOffset = at
	p.wait.recentLSOs = nil
	p.lastTimestamp = time.Time{}
	p.retry = retryState{}
	p.failures.list.Reset()
	p.failures.decode.Reset()
	p.failures.stopped.Reset()

	// SeekTo has restarted the cursor. After a seek in a revoke callback, polls would return another member's
	// records.
	if p.group.revoked() {
		p.cursor.Stop()
	}
}
