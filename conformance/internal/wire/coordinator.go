package wire

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// Coordinator types in FindCoordinator requests.
const (
	GroupCoordinator int8 = 0
	TxnCoordinator   int8 = 1
)

// GroupOffset is the OffsetFetch result for one partition.
type GroupOffset struct {
	Offset int64 // NoOffset if none is committed
	Code   int16
}

// NoOffset means that a partition has no committed offset.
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

// Is reports whether o has the given offset and no error. GROUP_ID_NOT_FOUND
// matches [NoOffset].
func (o GroupOffset) Is(offset int64) bool {
	noGroup := offset == NoOffset && o.Code == kerr.GroupIDNotFound.Code
	return o.Offset == offset && (o.Code == 0 || noGroup)
}

// Unstable reports whether a transactional offset commit is pending
// (UNSTABLE_OFFSET_COMMIT).
func (o GroupOffset) Unstable() bool { return o.Code == kerr.UnstableOffsetCommit.Code }

// GroupOffsets is the OffsetFetch result for one group.
type GroupOffsets struct {
	Code       int16 // group-level error code
	Partitions map[model.Partition]GroupOffset
}

// Lookup returns the result for p. A group-level error applies to every
// partition.
func (f GroupOffsets) Lookup(p model.Partition) (o GroupOffset, ok bool) {
	if f.Code != 0 {
		return GroupOffset{NoOffset, f.Code}, true
	}
	o, ok = f.Partitions[p]
	return o, ok
}

// ParseOffsetFetch converts a single-group OffsetFetch response of any version.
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
