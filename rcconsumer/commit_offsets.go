package rcconsumer

import (
	"cmp"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/committrack"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// pendingOffset is one partition's offset in a commit that has not completed.
type pendingOffset struct {
	p     *partition // nil if the partition is not being consumed
	at    kgo.EpochOffset
	moves int  // Tracker.Moves when the offset was selected
	exact bool // chosen by the application, so it may rewind the group

	topicID topicid.ID // the topic that the offset belongs to; zero if unknown
	derived bool       // taken from the position or the mark, not from an argument
	// optional is set if the offset only passes markers, aborted data and deleted records,
	// so that kgo would not commit it.
	optional bool
}

// pendingOffsets holds the offsets of one commit.
type pendingOffsets map[partitionKey]pendingOffset

// allOptional reports whether kgo would commit none of the offsets.
func (pending pendingOffsets) allOptional() bool {
	for _, po := range pending {
		if !po.optional {
			return false
		}
	}
	return true
}

// filter returns the offsets that keep selects.
func (pending pendingOffsets) filter(keep func(partitionKey, pendingOffset) bool) pendingOffsets {
	kept := make(pendingOffsets)
	for k, po := range pending {
		if keep(k, po) {
			kept[k] = po
		}
	}
	return kept
}

// topics returns the topic of each offset.
func (pending pendingOffsets) topics() (topics []string) {
	for k := range pending {
		topics = append(topics, k.topic)
	}
	return topics
}

// recordSent records the offset that a request has for a partition. If the application's
// pre-commit function has changed it, it is no longer optional.
func (pending pendingOffsets) recordSent(k partitionKey, offset int64) {
	if po := pending[k]; po.optional && po.at.Offset != offset {
		po.optional = false
		pending[k] = po
	}
}

// gather calls pick for each partition, with the partition locked, and collects
// the offsets.
func (cm *committer) gather(pick func(*partition) (kgo.EpochOffset, bool)) pendingOffsets {
	pending := make(pendingOffsets)
	for _, p := range cm.c.allPartitions() {
		p.lockPassive()
		if at, ok := pick(p); ok {
			pending[p.key()] = pendingOffset{
				p: p, at: at, moves: p.group.tracker.Moves(), topicID: p.commitTopicIDLocked(), derived: true,
				optional: p.group.tracker.AcknowledgesNothing(at, p.positionOffsetLocked()),
			}
		}
		p.unlock()
	}
	return pending
}

func (cm *committer) autoCommitOffsets() pendingOffsets {
	return cm.gather((*partition).autoCommitOffsetLocked)
}

// uncommittedStarts returns the start offsets that [CommitStartOffset] has yet to commit.
func (cm *committer) uncommittedStarts() pendingOffsets {
	return cm.gather(func(p *partition) (kgo.EpochOffset, bool) { return p.group.tracker.UncommittedStart() })
}

// uncommittedResets returns the positions after the forward resets that only the periodic
// commit would record.
func (cm *committer) uncommittedResets() pendingOffsets {
	return cm.gather(func(p *partition) (kgo.EpochOffset, bool) {
		at, ok := p.trailingCommitLocked()
		return at, ok && p.group.tracker.UncommittedReset()
	})
}

// uncommitted returns the offsets that acknowledge all returned records.
func (cm *committer) uncommitted() pendingOffsets {
	return cm.gather(func(p *partition) (kgo.EpochOffset, bool) {
		at := p.commitPositionLocked()
		return at, p.needsCommitLocked(at)
	})
}

// confirmUncommitted is like uncommitted, but also records that the application
// is committing the offsets.
func (cm *committer) confirmUncommitted() pendingOffsets {
	return cm.gather(func(p *partition) (kgo.EpochOffset, bool) {
		at := p.commitPositionLocked()
		p.group.tracker.Confirm(at)
		return at, p.needsCommitLocked(at)
	})
}

// marked returns the offsets that acknowledge all marked records.
func (cm *committer) marked() pendingOffsets { return cm.gather((*partition).markedOffsetLocked) }

// explicitOffsets converts offsets that the application supplied.
func (cm *committer) explicitOffsets(offsets map[string]map[int32]kgo.EpochOffset) pendingOffsets {
	pending := make(pendingOffsets)
	for topic, ps := range offsets {
		for id, at := range ps {
			po := pendingOffset{p: cm.c.partition(topic, id), at: at, exact: true}
			if po.p != nil {
				po.p.lock()
				po.moves = po.p.group.tracker.Moves()
				po.topicID = po.p.commitTopicIDLocked()
				po.optional = po.p.needsCommitLocked(at) && po.p.group.tracker.AcknowledgesNothing(at, po.p.positionOffsetLocked())
				po.p.unlock()
			} else {
				po.topicID = cm.c.origins.explain(partitionKey{topic: topic, partition: id}, at.Offset)
			}
			pending[partitionKey{topic: topic, partition: id}] = po
		}
	}
	return pending
}

// offsetsForRecords returns the offsets that acknowledge records. It leaves out records
// of a deleted topic and reports them in stale.
func (cm *committer) offsetsForRecords(rs []*kgo.Record) (pending pendingOffsets, stale error) {
	pending = make(pendingOffsets)
	for r := range highestPerLog(rs) {
		po, err := cm.offsetForRecord(r)
		k := partitionKey{topic: r.Topic, partition: r.Partition}
		if err != nil {
			stale = err
		} else if other, ok := pending[k]; !ok || po.at.Offset >= other.at.Offset {
			pending[k] = po
		}
	}
	return pending, stale
}

func (cm *committer) offsetForRecord(r *kgo.Record) (pendingOffset, error) {
	p := cm.c.partition(r.Topic, r.Partition)
	if p == nil {
		at, id := cm.c.origins.commitOffset(r)
		id = cmp.Or(id, cm.c.origins.explain(partitionKey{topic: r.Topic, partition: r.Partition}, at.Offset))
		return pendingOffset{at: at, exact: true, topicID: id}, nil
	}
	p.lock()
	defer p.unlock()
	at, ok := p.commitOffsetLocked(r)
	if !ok {
		return pendingOffset{}, p.key().recreatedError()
	}
	return pendingOffset{p: p, at: p.extendCommitLocked(at), moves: p.group.tracker.Moves(), topicID: p.commitTopicIDLocked()}, nil
}

// logOldMark reports a mark that was ignored, because marking returns no error.
func (cm *committer) logOldMark(p *partition, offset int64) {
	err := p.key().recreatedError()
	cm.mu.Lock()
	allowed := cm.oldMarks.Allow(err, time.Now())
	cm.mu.Unlock()
	if allowed {
		cm.c.report.log(kgo.LogLevelWarn, "ignoring a marked offset of a deleted topic", "topic", p.topic, "partition", p.id, "offset", offset, "err", err)
	}
}

// commitPositionLocked returns the offset that acknowledges all returned records.
func (p *partition) commitPositionLocked() kgo.EpochOffset {
	if p.cfg.commitRecordsOnly {
		return p.group.tracker.Returned()
	}
	return p.positionOffsetLocked()
}

// needsCommitLocked reports whether at should be committed. With
// CommitThroughMarkers(false), the target of an offset reset is not committed,
// because it acknowledges no record.
func (p *partition) needsCommitLocked(at kgo.EpochOffset) bool {
	if p.cfg.commitRecordsOnly && p.group.tracker.IsImplicitStart(at) {
		return false
	}
	return p.group.tracker.NeedsCommit(at)
}

func (p *partition) autoCommitOffsetLocked() (at kgo.EpochOffset, ok bool) {
	switch p.cfg.commitMode {
	case commitTransactional, commitMarksManual:
		return committrack.NoOffset, false
	case commitManual:
		return p.trailingCommitLocked()
	case commitMarks:
		if at, ok = p.markedOffsetLocked(); !ok {
			return p.trailingCommitLocked()
		}
		return at, ok
	case commitPlain:
		if at, ok = p.group.tracker.BeforePoll(); ok {
			return at, p.needsCommitLocked(at)
		}
	default:
	}
	at = p.commitPositionLocked()
	return at, p.needsCommitLocked(at) && !p.group.tracker.Skipped()
}

func (p *partition) markedOffsetLocked() (at kgo.EpochOffset, ok bool) {
	mark, marked := p.group.tracker.Mark()
	if !marked {
		return committrack.NoOffset, false
	}
	at = p.extendCommitLocked(mark)
	return at, p.needsCommitLocked(at)
}

// extendCommitLocked advances at past markers, aborted data and compacted
// offsets, if CommitThroughMarkers allows it.
func (p *partition) extendCommitLocked(at kgo.EpochOffset) kgo.EpochOffset {
	if p.cfg.commitRecordsOnly {
		return at
	}
	return p.group.tracker.Extend(at, p.commitPositionLocked())
}

// trailingCommitLocked returns the position if all returned records are
// committed and the position has since passed markers, aborted data or deleted records.
func (p *partition) trailingCommitLocked() (at kgo.EpochOffset, ok bool) {
	at = p.commitPositionLocked()
	return at, !p.cfg.commitRecordsOnly && p.group.tracker.AllCommitted() && at.Offset > p.group.tracker.Committed().Offset
}
