package conformance

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// Group is a consumer group of the trial's own. It has no members unless a
// script lets one join: offsets need none.
type Group struct {
	T    *T
	Name string
}

// NewGroup is a new consumer group. The cluster hears of it by its first request.
func (t *T) NewGroup() *Group {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.names++
	return &Group{T: t, Name: fmt.Sprintf("%s%s-g%d", t.Options().Prefix(), t.label(), t.names)}
}

// coordinator is the broker that keeps the group's offsets.
func (g *Group) coordinator() int32 { return g.T.Coordinator(g.Name, GroupCoordinator) }

// lane keeps the group's requests on a connection of its own.
func (g *Group) lane() string { return "group " + g.Name }

// Versions of requests about offsets: above these, a topic ID stands for the
// name; below, offsets were not Kafka's own.
const (
	commitLimit           = 9
	offsetsLimit          = 9
	MinOffsetFetchVersion = 1
	RequireStableVersion  = 7 // from here on, only stable offsets may be asked for (KIP-447)
	txnCommitLimit1       = 4 // TV1; from the next one on, brokers add the group by themselves
	txnCommitLimit2       = 5
)

// Commit commits an offset outside any transaction.
func (g *Group) Commit(p model.Partition, offset int64) {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version = g.T.APIVersion(kmsg.OffsetCommit, commitLimit)
	req.Group = g.Name
	partition := kmsg.NewOffsetCommitRequestTopicPartition()
	partition.Partition, partition.Offset = p.Index, offset
	topic := kmsg.NewOffsetCommitRequestTopic()
	topic.Topic = p.Topic
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	r := g.T.Retry("OffsetCommit", func() Response {
		e := g.T.Do(g.coordinator(), g.lane(), req)
		if e.Err != nil {
			return Response{Exchange: e, Err: e.Err}
		}
		resp := e.Response.(*kmsg.OffsetCommitResponse)
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
			g.T.Inconclusivef("commit an offset of %s: an answer without the partition", p)
		}
		return Response{Exchange: e, Code: resp.Topics[0].Partitions[0].ErrorCode}
	})
	if !r.OK() {
		r.Stop(g.T, "OffsetCommit of "+g.Name)
	}
}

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

// SupportsRequireStable reports whether the cluster can be asked for stable offsets only.
func (t *T) SupportsRequireStable() bool {
	return t.Features().Supports(kmsg.OffsetFetch, RequireStableVersion)
}

// Offset asks for the group's offset in one partition.
func (g *Group) Offset(p model.Partition, stable bool) GroupOffset { return g.Offsets(stable, p)[0] }

// Offsets asks for the group's offsets in partitions of one topic, in one
// request, again if the answer is throttled or passes. stable asks for none
// that a transaction may change still.
func (g *Group) Offsets(stable bool, ps ...model.Partition) []GroupOffset {
	t := g.T
	req := g.offsetsRequest(stable, ps)
	out := make([]GroupOffset, len(ps))
	if !t.WaitUntil(t.Scale(SettleTimeout), "an answer to OffsetFetch", func() bool {
		e := t.DoUnthrottled(g.coordinator(), g.lane(), req)
		found := ParseOffsetFetch(e.Response.(*kmsg.OffsetFetchResponse))
		for i, p := range ps {
			o, ok := found.Lookup(p)
			if !ok {
				t.Inconclusivef("offset fetch of %s: an answer without %s", g.Name, p)
			}
			if refusal(o.Code) != "" {
				t.StopRejected("OffsetFetch of "+g.Name, kmsg.NewPtrOffsetFetchRequest(), o.Code)
			}
			if IsRetriable(o.Code) {
				return false
			}
			out[i] = o
		}
		return true
	}) {
		t.InconclusiveCausef(CauseUnavailable, "offset fetch of %s: no coordinator answers", g.Name)
	}
	return out
}

func (g *Group) offsetsRequest(stable bool, ps []model.Partition) *kmsg.OffsetFetchRequest {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version = g.T.APIVersion(kmsg.OffsetFetch, offsetsLimit)
	req.RequireStable = stable
	var indexes []int32
	for _, p := range ps {
		indexes = append(indexes, p.Index)
	}
	if req.Version < 8 {
		req.Group = g.Name
		topic := kmsg.NewOffsetFetchRequestTopic()
		topic.Topic, topic.Partitions = ps[0].Topic, indexes
		req.Topics = append(req.Topics, topic)
		return req
	}
	of := kmsg.NewOffsetFetchRequestGroup()
	of.Group = g.Name
	topic := kmsg.NewOffsetFetchRequestGroupTopic()
	topic.Topic, topic.Partitions = ps[0].Topic, indexes
	of.Topics = append(of.Topics, topic)
	req.Groups = append(req.Groups, of)
	return req
}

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
