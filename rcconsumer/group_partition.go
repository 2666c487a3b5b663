package rcconsumer

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/committrack"
)

// ownership is a member's hold on a partition. It never returns to partitionOwned.
type ownership uint8

const (
	partitionOwned ownership = iota
	// partitionRevoked keeps the cursor stopped and returns no record. Offsets can be committed until
	// the partition is closed.
	partitionRevoked
	// partitionLost rejects commits too.
	partitionLost
)

// groupPartition is the state of a partition that matters only in a group. It is guarded by
// partition.mu.
type groupPartition struct {
	ownership ownership
	tracker   committrack.Tracker
	// metadata belongs to the group's committed offset.
	metadata string
	// ownCommit is the latest commit of this assignment; zero if none.
	ownCommit groupCommit
	// recordTopic caches origins.topicName for the current log; empty if not yet needed.
	recordTopic string
	// highestNext is the highest position before any seek or reset.
	highestNext int64
	// pendingSeek is the target of a SetOffsets call in cursor.Initializing. It overrides the
	// group's offset.
	pendingSeek *kgo.EpochOffset
}

func newGroupPartition() groupPartition {
	return groupPartition{tracker: committrack.New(committrack.NoOffset)}
}

// initialize records the group's commit. resumes is set if the partition starts at its offset. If
// kgo.AdjustFetchOffsetsFn chose another, the next commit may be lower.
func (g *groupPartition) initialize(commit groupCommit, resumes bool) {
	g.metadata = commit.metadata
	if resumes || g.pendingSeek != nil {
		g.tracker.SetCommitted(commit.at)
	}
}

// deferSeek records a seek that precedes initialize.
func (g *groupPartition) deferSeek(to kgo.EpochOffset) { g.pendingSeek = &to }

// committed records a commit that was selected after the given number of moves.
func (g *groupPartition) committed(at kgo.EpochOffset, metadata *string, moves int) {
	g.tracker.RecordCommit(at, moves)
	g.ownCommit = newGroupCommit(at, metadata)
	g.metadata = g.ownCommit.metadata
}

// leave records that a seek or reset moves the position away from next.
func (g *groupPartition) leave(next int64) { g.highestNext = g.reached(next) }

// reached returns the highest position of this assignment, given the current one.
func (g *groupPartition) reached(next int64) int64 { return max(g.highestNext, next) }

// reset records an automatic offset reset. One that goes back begins another log.
func (g *groupPartition) reset(next int64, to kgo.EpochOffset) {
	if to.Offset < next {
		g.recordTopic = ""
	}
	g.tracker.Reset(next, to)
	g.leave(next)
}

func (g *groupPartition) revoke(lost bool) {
	g.ownership = partitionRevoked
	if lost {
		g.ownership = partitionLost
	}
}

// revoked reports whether the partition is revoked or lost.
func (g *groupPartition) revoked() bool { return g.ownership != partitionOwned }

func (g *groupPartition) lost() bool { return g.ownership == partitionLost }
