package rcconsumer

import (
	"context"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
	"example.com/readcommitted/rcconsumer/internal/partition"
)

// With kgo.DisableAutoCommit, a quiet partition gets no commit, so a restart at the end would skip its next records.
// Once the application commits in a topic, the member therefore commits the starts of that topic's other partitions.
// Another topic may be meant to start at the end each time.
//
// The starts have a request of their own, because the application's callbacks expect only its offsets.

// followsCommits reports whether the rule of this file applies.
func (c *config) followsCommits() bool {
	return c.commitMode == commitManual && c.commitStart == nil && !c.commitRecordsOnly
}

// follows reports whether it applies to a commit. A program with a pre-commit function may expect its own metadata in
// every commit of its group.
func (cm *committer) follows(ctx context.Context) bool {
	return cm.c.cfg.followsCommits() && !cm.followsAll.Load() && kgoopt.PreCommitFnOf(ctx) == nil
}

// followTopics records a commit of the application. It reports whether that is the first in any of its topics.
func (cm *committer) followTopics(ctx context.Context, pending pendingOffsets) (first bool) {
	if !cm.follows(ctx) {
		return false
	}
	for k := range pending {
		if !cm.c.groupTopics.get(k.Topic).followed {
			cm.c.groupTopics.update(k.Topic, func(t *groupTopic) { t.followed = true })
			first = true
		}
	}
	return first
}

// followAll is like followTopics, for a commit of all partitions that have advanced.
func (cm *committer) followAll(ctx context.Context) (first bool) {
	return cm.follows(ctx) && !cm.followsAll.Swap(true)
}

// commitFollowingStarts comes after the application's first synchronous commit in a topic, because the program may
// exit at once. The periodic commit retries a failure.
func (cm *committer) commitFollowingStarts(ctx context.Context) {
	if cm.failures.Load().Active() { // the application would wait for the same failure twice
		return
	}
	starts := cm.dueStarts()
	cm.commitSync(ctx, starts, cm.logFailure(starts))
}

// dueStarts returns the start offsets to commit, and the resets below a commit.
func (cm *committer) dueStarts() pendingOffsets {
	switch {
	case cm.c.cfg.commitsStart(), cm.followsAll.Load():
		return cm.gather(partition.SelectStart)
	case cm.c.cfg.followsCommits():
		return cm.gather(partition.SelectStart).filter(func(k partition.Key, _ partition.Commit) bool {
			return cm.c.groupTopics.get(k.Topic).followed
		})
	default:
		return nil
	}
}
