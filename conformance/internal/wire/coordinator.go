package wire

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// Kinds of coordinators.
const (
	GroupCoordinator int8 = 0
	TxnCoordinator   int8 = 1
)

// GroupOffset is what a coordinator says of a group's offset in one partition.
type GroupOffset struct {
	Offset int64 // -1: none
	Code   int16
}

// NoOffset is the offset of a partition that has none.
const NoOffset int64 = -1

func (o GroupOffset) String() string {
	switch {
	case o.Code != 0:
		return fmt.Sprintf("%s, offset %d", ErrorName(o.Code), o.Offset)
	case o.Offset == NoOffset:
		return "no offset"
	}
	return fmt.Sprintf("offset %d", o.Offset)
}

// Is reports whether the answer is this offset, and no error. A group that does
// not exist has none.
func (o GroupOffset) Is(offset int64) bool {
	return o.Offset == offset && (o.Code == 0 || offset == NoOffset && o.Code == kerr.GroupIDNotFound.Code)
}

// Unstable reports whether the answer is that a transaction is pending.
func (o GroupOffset) Unstable() bool { return o.Code == kerr.UnstableOffsetCommit.Code }

// GroupOffsets are the offsets in an answer about one group.
type GroupOffsets struct {
	Code       int16 // of the whole group
	Partitions map[model.Partition]GroupOffset
}

// Lookup is what is said of a partition; an error of the whole group is one of
// each of its partitions.
func (f GroupOffsets) Lookup(p model.Partition) (o GroupOffset, ok bool) {
	if f.Code != 0 {
		return GroupOffset{NoOffset, f.Code}, true
	}
	o, ok = f.Partitions[p]
	return o, ok
}

// ParseOffsetFetch reads an answer of any version.
func ParseOffsetFetch(resp *kmsg.OffsetFetchResponse) GroupOffsets {
	f := GroupOffsets{resp.ErrorCode, map[model.Partition]GroupOffset{}}
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			f.Partitions[model.Partition{Topic: topic.Topic, Index: p.Partition}] = GroupOffset{p.Offset, p.ErrorCode}
		}
	}
	if len(resp.Groups) == 1 {
		f.Code = resp.Groups[0].ErrorCode
		for _, topic := range resp.Groups[0].Topics {
			for _, p := range topic.Partitions {
				f.Partitions[model.Partition{Topic: topic.Topic, Index: p.Partition}] = GroupOffset{p.Offset, p.ErrorCode}
			}
		}
	}
	return f
}
