package rckafkago

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A reader commits 45, fetches that message, and is suspended until its group is empty. An operator resets the
// group to 0. If the reader rejoined and committed 46, the next owner would never replay 0 to 45, because no later
// commit goes back. So after a reset, only a message that has been returned again may be committed.

var errGroupReset = errors.New("the group's offset was reset after the message was read")

// groupOffset is what the reader last knew of a partition's committed offset.
type groupOffset struct {
	committed int64  // -1 if the group had none
	memberID  string // with which the reader last fetched it
	reset     int64  // group.resets at the partition's latest reset, or 0
}

// wasResetTo reports whether a fetched offset shows a reset. Only an empty group can be reset, so the reader must
// have lost its member ID. An offset where there was none may be a reset too, and a dropped commit loses nothing.
func (o groupOffset) wasResetTo(fetched int64, memberID string) bool {
	return memberID != o.memberID && (fetched < o.committed || o.committed < 0 && fetched >= 0)
}

// onOffsetsFetched looks for resets before the assigned partitions start. It changes no offset.
func (g *group) onOffsetsFetched(_ context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for topic, partitions := range g.assigned {
		for _, partition := range partitions {
			k, fetched := topicPartition{topic, int(partition)}, int64(-1)
			if start, ok := offsets[topic][partition]; ok {
				fetched = max(fetched, start.EpochOffset().Offset)
			}
			last, known := g.offsets[k]
			if known && last.wasResetTo(fetched, g.memberID) {
				last.reset = g.resets.Add(1)
				delete(g.ends, k)
			}
			g.offsets[k] = groupOffset{committed: fetched, memberID: g.memberID, reset: last.reset}
		}
	}
	return offsets, nil
}

// recordCommittedLocked is for the end of an assignment.
func (g *group) recordCommittedLocked(committed map[string]map[int32]kgo.EpochOffset) {
	for k, last := range g.offsets {
		if at, ok := committed[k.topic][int32(k.partition)]; ok {
			last.committed = at.Offset
			g.offsets[k] = last
		}
	}
}

// checkResets returns errGroupReset if an ack is of a message from before a reset. It returns REBALANCE_IN_PROGRESS
// while that is unknown, as the consumer does until it has fetched the partition's offset.
func (g *group) checkResets(a ack) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	last, known := g.offsets[a.topicPartition]
	switch {
	case a.resets < last.reset, last.reset > 0 && a.offset >= g.ends[a.topicPartition].polled:
		return errGroupReset
	case known && (g.assigned == nil || last.memberID != g.memberID):
		return kerr.RebalanceInProgress
	default:
		return nil
	}
}
