package rcconsumer

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/rcconsumer/internal/partition"
)

// Shutdown commits, leaves the group and closes the consumer. Unlike [Consumer.Close], it returns the
// error of that commit, and returns when ctx is done. The records since the previous commit may then be
// repeated, and the close goes on in the background; Close waits for it.
//
// It commits the offsets that auto-commit would: the marked records with kgo.AutoCommitMarks, and by
// default the records of all polls but the latest. With manual commits or transactions, it commits no
// record. It calls AllowRebalance after the commit, and does not flush produced records. Its result
// does not cover deleted topics, partitions that were lost before, or an earlier call's commit.
//
// Do not pass the context that has ended the poll loop. Like Close, Shutdown must not be called from a
// hook or group callback.
func (c *Consumer) Shutdown(ctx context.Context) error {
	if ctx == nil {
		ctx = context.Background()
	}
	pending := c.finalOffsets()
	committed, closed := make(chan finalCommit, 1), make(chan struct{})
	go func() {
		defer close(closed)
		if len(pending) > 0 {
			committed <- c.commitFinally(ctx, pending)
		}
		c.AllowRebalance()
		if c.group != nil && c.ctx.Err() == nil {
			_ = c.LeaveGroupContext(ctx) // Close logs a failure, which only delays the next rebalance
		}
		c.Close()
	}()
	var closeErr error
	select {
	case <-closed:
	case <-ctx.Done():
		closeErr = ctx.Err()
		c.cancel() // ends the commits of the last revocation
	}

	commit := finalCommit{pending, closeErr}
	if len(committed) > 0 {
		commit = <-committed
	}
	switch {
	case commit.err != nil && !commit.needed.allCommitted(): // a revocation commits them too
		return fmt.Errorf("the final commit: %w", commit.err)
	case closeErr != nil:
		return fmt.Errorf("leaving the group and closing: %w", closeErr)
	default:
		return nil
	}
}

// finalCommit is the result of Shutdown's commit.
type finalCommit struct {
	needed pendingOffsets // omits those of deleted topics, whose records cannot be repeated
	err    error
}

func (c *Consumer) commitFinally(ctx context.Context, pending pendingOffsets) finalCommit {
	err := c.group.committer.commitAndWait(ctx, pending)
	if !hasErrorCode(err, kerr.UnknownTopicID, kerr.UnknownTopicOrPartition) {
		return finalCommit{pending, err}
	}
	// The coordinator may be stale, but a leader has known the topic.
	verdicts := make(map[string]topicVerdicts)
	return finalCommit{pending.filter(func(k partition.Key, po partition.Commit) bool {
		if _, asked := verdicts[k.Topic]; !asked {
			verdicts[k.Topic], _ = c.verifyTopicIDs(ctx, po.Partition.Snapshot().Leader, []string{k.Topic}) // an error proves nothing
		}
		vs := verdicts[k.Topic]
		return !vs.deleted(k.Topic, po.TopicID) || vs[k.Topic].fallback
	}), err}
}

// finalOffsets returns the offsets that Shutdown must commit, or nil.
func (c *Consumer) finalOffsets() pendingOffsets {
	if c.group == nil || !c.cfg.commitMode.isAutomatic() {
		return nil
	}
	if pending := c.group.committer.autoCommitOffsets(); !pending.allOptional() { // leaving commits optional ones, if that is quick
		return pending
	}
	return nil
}

// allCommitted reports whether the group has all offsets that are not optional.
func (pending pendingOffsets) allCommitted() bool {
	for _, po := range pending {
		if c, _ := po.Partition.SelectCommit(partition.SelectCommitted); !po.Optional && !c.Covers(po) {
			return false
		}
	}
	return true
}
