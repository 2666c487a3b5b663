package rcconsumer

import (
	"cmp"
	"context"
	"math"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// CommitUncommittedOffsets commits everything handed out and waits: up to
// [Position.Next] of every partition that has something new. It returns the
// first error. Without a group it returns an error.
//
// What was handed out last must have been worked on: this is for a loop that
// polls, works and commits. Of partitions that have been revoked since, and after
// LeaveGroup, there is nothing to commit, which is no error; CommitRecords says
// that its records could not be committed. In all commits a nil context is one that ends with
// Close.
func (c *Consumer) CommitUncommittedOffsets(ctx context.Context) error {
	if c.group == nil {
		return c.cl.CommitUncommittedOffsets(ctx)
	}
	return c.group.committer.commitAndWait(ctx, c.group.committer.confirmUncommitted())
}

// CommitMarkedOffsets commits what was marked and waits; it returns the first
// error. Without kgo.AutoCommitMarks it does nothing.
func (c *Consumer) CommitMarkedOffsets(ctx context.Context) error {
	if !c.usesMarks() {
		return nil
	}
	return c.group.committer.commitAndWait(ctx, c.group.committer.marked())
}

// CommitRecords commits the given records and all earlier records of their
// partitions, waits, and returns the first error. The commit also passes the
// markers and aborted data that follow the last record. Records below the
// committed offset change nothing.
//
// A partition that this member no longer owns is refused with
// REBALANCE_IN_PROGRESS. Records of a topic that has since been recreated are
// refused with UNKNOWN_TOPIC_ID, and records lost to a log truncation commit the
// truncation offset. Both checks need the Topic string of the polled record: a
// record built with another string is taken to belong to the current log.
func (c *Consumer) CommitRecords(ctx context.Context, rs ...*kgo.Record) error {
	if c.group == nil {
		return c.cl.CommitRecords(ctx, rs...)
	}
	pending, stale := c.group.committer.offsetsForRecords(rs)
	return cmp.Or(c.group.committer.commitAndWait(ctx, pending), stale)
}

// CommitOffsetsSync commits exactly these offsets, waits, and calls onDone
// before it returns. Partitions of consumed topics that are not this member's
// are not sent; their answer is REBALANCE_IN_PROGRESS. Errors are as with
// kgo.Client.CommitOffsetsSync. onDone may be nil and must not commit.
func (c *Consumer) CommitOffsetsSync(
	ctx context.Context, offsets map[string]map[int32]kgo.EpochOffset,
	onDone func(*Consumer, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error),
) {
	done := orNoop(onDone)
	if c.group == nil || countOffsets(offsets) == 0 {
		c.cl.CommitOffsetsSync(ctx, nil, c.kgoCommitCallback(done))
		return
	}
	c.group.committer.commitSync(ctx, c.group.committer.explicit(offsets), done)
}

// CommitOffsets is [Consumer.CommitOffsetsSync] without the wait for the
// answer. Commits reach the group in the order in which they were called.
func (c *Consumer) CommitOffsets(
	ctx context.Context, offsets map[string]map[int32]kgo.EpochOffset,
	onDone func(*Consumer, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error),
) {
	done := orNoop(onDone)
	if c.group == nil || countOffsets(offsets) == 0 {
		c.cl.CommitOffsets(ctx, nil, c.kgoCommitCallback(done))
		return
	}
	c.group.committer.commitAsync(ctx, c.group.committer.explicit(offsets), done)
}

func orNoop(fn commitFunc) commitFunc {
	if fn != nil {
		return fn
	}
	return func(*Consumer, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error) {}
}

func (c *Consumer) kgoCommitCallback(fn commitFunc) func(*kgo.Client, *kmsg.OffsetCommitRequest, *kmsg.OffsetCommitResponse, error) {
	return func(_ *kgo.Client, req *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		fn(c, req, resp, err)
	}
}

func countOffsets(offsets map[string]map[int32]kgo.EpochOffset) (n int) {
	for _, ps := range offsets {
		n += len(ps)
	}
	return n
}

// usesMarks reports whether records are marked for commits.
func (c *Consumer) usesMarks() bool {
	return c.group != nil && c.cfg.commitMode.usesMarks()
}

// MarkCommitRecords marks records for the next commit, under
// kgo.AutoCommitMarks; it does nothing otherwise. A mark covers all records of
// its partition in front of it. Marks never go back, and a record that was
// handed out before a seek or in an earlier assignment, beyond what has been
// handed out since, marks nothing. Neither does a record of a topic that has
// since been recreated.
func (c *Consumer) MarkCommitRecords(rs ...*kgo.Record) {
	if !c.usesMarks() {
		return
	}
	for r := range highestPerLog(rs) {
		if p := c.partition(r.Topic, r.Partition); p != nil {
			p.markRecord(r)
		}
	}
}

// MarkCommitOffsets marks offsets for the next commit, as
// [Consumer.MarkCommitRecords] does for records. An offset is the next one to
// read; it may lie ahead of what was handed out. As in kgo a partition of which
// nothing was read cannot be marked unless the group had a commit for it or
// SetOffsets moved it.
func (c *Consumer) MarkCommitOffsets(offsets map[string]map[int32]kgo.EpochOffset) {
	if !c.usesMarks() {
		return
	}
	for topic, ps := range offsets {
		for id, at := range ps {
			if p := c.partition(topic, id); p != nil {
				p.markOffset(at)
			}
		}
	}
}

// markRecord marks the offset after r, unless it is ahead of the position.
func (p *partition) markRecord(r *kgo.Record) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if at, topicID := p.commitOffsetLocked(r); topicID == noTopicID || topicID == p.topicID {
		p.tracker.SetMark(at, p.pos.Next)
	}
}

// markOffset marks an offset, which may be ahead of the position.
func (p *partition) markOffset(at kgo.EpochOffset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.tracker.CanMark(p.pos.Next) {
		p.tracker.SetMark(at, math.MaxInt64)
	}
}

// UncommittedOffsets returns what [Consumer.CommitUncommittedOffsets] would
// commit now; nil if there is nothing.
func (c *Consumer) UncommittedOffsets() map[string]map[int32]kgo.EpochOffset {
	if c.group == nil {
		return nil
	}
	return c.group.committer.uncommitted().orNil()
}

// MarkedOffsets returns what [Consumer.CommitMarkedOffsets] would commit now;
// nil if there is nothing, or without kgo.AutoCommitMarks.
func (c *Consumer) MarkedOffsets() map[string]map[int32]kgo.EpochOffset {
	if !c.usesMarks() {
		return nil
	}
	return c.group.committer.marked().orNil()
}

// CommittedOffsets returns what the group holds of the partitions that are
// read, as fetched when they were assigned or committed since; nil if there is
// nothing. Commits of other programs are not seen.
func (c *Consumer) CommittedOffsets() map[string]map[int32]kgo.EpochOffset {
	if c.group == nil {
		return nil
	}
	return c.group.committer.gather(func(p *partition) (kgo.EpochOffset, bool) {
		return p.tracker.Committed(), p.tracker.Committed().Offset >= 0
	}).orNil()
}
