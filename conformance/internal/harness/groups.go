package harness

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// Group is a consumer group owned by one scenario. It starts empty, because
// committing offsets does not require members.
type Group struct {
	T    *T
	Name string
}

// NewGroup returns a group with a unique name. It sends no request.
func (t *T) NewGroup() *Group {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.names++
	return &Group{T: t, Name: fmt.Sprintf("%s%s-g%d", t.Options().Prefix, t.label(), t.names)}
}

func (g *Group) coordinator() int32 { return g.T.Coordinator(g.Name, wire.GroupCoordinator) }

// lane names the group's dedicated connection.
func (g *Group) lane() string { return "group " + g.Name }

// Version limits of the offset APIs. Later versions use topic IDs instead of
// names, and OffsetFetch v0 reads offsets from ZooKeeper.
const (
	maxOffsetCommitVersion = 9
	maxOffsetFetchVersion  = 9
	MinOffsetFetchVersion  = 1
	RequireStableVersion   = 7 // first OffsetFetch version with RequireStable (KIP-447)
	maxTxnOffsetCommitTV1  = 4 // later versions add the group to the transaction implicitly
	maxTxnOffsetCommitTV2  = 5
)

// Commit commits an offset outside any transaction.
func (g *Group) Commit(p model.Partition, offset int64) {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version = g.T.APIVersion(kmsg.OffsetCommit, maxOffsetCommitVersion)
	req.Group = g.Name
	partition := kmsg.NewOffsetCommitRequestTopicPartition()
	partition.Partition = p.Index
	partition.Offset = offset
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
			g.T.Inconclusivef("OffsetCommit for %s: the response omits the partition", p)
		}
		return Response{Exchange: e, Code: resp.Topics[0].Partitions[0].ErrorCode}
	})
	if !r.OK() {
		r.Stop(g.T, "OffsetCommit of "+g.Name)
	}
}

// SupportsRequireStable reports whether OffsetFetch supports RequireStable.
func (t *T) SupportsRequireStable() bool {
	return t.Features().Supports(kmsg.OffsetFetch, RequireStableVersion)
}

// Offset fetches the group's committed offset for one partition.
func (g *Group) Offset(p model.Partition, stable bool) wire.GroupOffset {
	return g.Offsets(stable, p)[0]
}

// Offsets fetches the group's committed offsets for partitions of one topic in a
// single request, retrying on throttling and retriable errors. stable sets
// RequireStable.
func (g *Group) Offsets(stable bool, ps ...model.Partition) []wire.GroupOffset {
	t := g.T
	req := g.offsetFetchRequest(stable, ps)
	out := make([]wire.GroupOffset, len(ps))
	if !t.WaitUntil(t.Scale(SettleTimeout), "an OffsetFetch response", func() bool {
		e := t.DoUnthrottled(g.coordinator(), g.lane(), req)
		found := wire.ParseOffsetFetch(e.Response.(*kmsg.OffsetFetchResponse))
		for i, p := range ps {
			o, ok := found.Lookup(p)
			if !ok {
				t.Inconclusivef("OffsetFetch of %s: the response omits %s", g.Name, p)
			}
			if skipReasonOf(o.Code) != "" {
				t.StopRejected("OffsetFetch of "+g.Name, kmsg.NewPtrOffsetFetchRequest(), o.Code)
			}
			if wire.IsRetriable(o.Code) {
				return false
			}
			out[i] = o
		}
		return true
	}) {
		t.InconclusiveCausef(CauseUnavailable, "OffsetFetch of %s: the coordinator is unavailable", g.Name)
	}
	return out
}

func (g *Group) offsetFetchRequest(stable bool, ps []model.Partition) *kmsg.OffsetFetchRequest {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version = g.T.APIVersion(kmsg.OffsetFetch, maxOffsetFetchVersion)
	req.RequireStable = stable
	var indexes []int32
	for _, p := range ps {
		indexes = append(indexes, p.Index)
	}
	if req.Version < 8 {
		req.Group = g.Name
		topic := kmsg.NewOffsetFetchRequestTopic()
		topic.Topic = ps[0].Topic
		topic.Partitions = indexes
		req.Topics = append(req.Topics, topic)
		return req
	}
	group := kmsg.NewOffsetFetchRequestGroup()
	group.Group = g.Name
	topic := kmsg.NewOffsetFetchRequestGroupTopic()
	topic.Topic = ps[0].Topic
	topic.Partitions = indexes
	group.Topics = append(group.Topics, topic)
	req.Groups = append(req.Groups, group)
	return req
}

// CommitOffset commits a group offset as part of the transaction.
func (w *Producer) CommitOffset(g *Group, p model.Partition, offset int64) {
	if r := w.TryCommitOffset(g, p, offset, nil); !r.OK() {
		r.Stop(w.T, "TxnOffsetCommit of "+g.Name)
	}
}

// TryCommitOffset is like CommitOffset but returns the response, even on error.
// If member is nil, the request has no member ID or generation.
func (w *Producer) TryCommitOffset(g *Group, p model.Partition, offset int64, member *Member) Response {
	req := w.txnOffsetCommitRequest(g, p, offset)
	if member != nil {
		req.Generation = member.Generation
		req.MemberID = member.ID
		req.InstanceID = member.InstanceID
	}
	if req.Version <= maxTxnOffsetCommitTV1 && !w.groups[g] {
		w.addOffsets(g)
	}
	w.MarkTxnStarted()
	r := w.T.Retry("TxnOffsetCommit", func() Response {
		e := w.T.Do(g.coordinator(), w.lane(), req)
		if e.Err != nil {
			return Response{Exchange: e, Err: e.Err}
		}
		resp := e.Response.(*kmsg.TxnOffsetCommitResponse)
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
			w.T.Inconclusivef("TxnOffsetCommit for %s: the response omits the partition", p)
		}
		return Response{Exchange: e, Code: resp.Topics[0].Partitions[0].ErrorCode}
	})
	w.groups[g] = w.groups[g] || r.OK()
	return r
}

func (w *Producer) txnOffsetCommitRequest(g *Group, p model.Partition, offset int64) *kmsg.TxnOffsetCommitRequest {
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.Version = w.T.APIVersion(kmsg.TxnOffsetCommit, maxTxnOffsetCommitTV1)
	if w.TxnVersion >= TV2 {
		req.Version = w.T.APIVersion(kmsg.TxnOffsetCommit, maxTxnOffsetCommitTV2)
	}
	req.TransactionalID = w.TransactionalID
	req.Group = g.Name
	req.ProducerID = w.ID
	req.ProducerEpoch = w.Epoch
	partition := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	partition.Partition = p.Index
	partition.Offset = offset
	topic := kmsg.NewTxnOffsetCommitRequestTopic()
	topic.Topic = p.Topic
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	return req
}

// addOffsets adds a group to the transaction (TV1).
func (w *Producer) addOffsets(g *Group) {
	req := kmsg.NewPtrAddOffsetsToTxnRequest()
	req.Version = w.T.APIVersion(kmsg.AddOffsetsToTxn, 4)
	req.TransactionalID = w.TransactionalID
	req.Group = g.Name
	req.ProducerID = w.ID
	req.ProducerEpoch = w.Epoch
	w.MarkTxnStarted()
	r := w.T.Retry("AddOffsetsToTxn", func() Response {
		e := w.T.Do(w.Coordinator(), w.lane(), req)
		if e.Err != nil {
			return Response{Exchange: e, Err: e.Err}
		}
		return Response{Exchange: e, Code: e.Response.(*kmsg.AddOffsetsToTxnResponse).ErrorCode}
	})
	if !r.OK() {
		r.Stop(w.T, "AddOffsetsToTxn of "+g.Name)
	}
	w.groups[g] = true
}

// WithinTxnTimeout reports whether the open transaction is too recent to have
// timed out.
func (w *Producer) WithinTxnTimeout() bool { return !w.T.Overdue(time.Now(), w.expiry()) }

// Member is a group member in a specific generation.
type Member struct {
	Group      *Group
	ID         string
	Generation int32
	InstanceID *string // nil unless the member is static
}

// sessionTimeout is the shortest group session timeout that brokers allow by
// default.
const sessionTimeout = 6 * time.Second

// JoinStatic joins an otherwise empty group as a static member subscribed to p's
// topic, and completes the rebalance. It replaces any member with the same
// instance ID.
func (g *Group) JoinStatic(instance string, p model.Partition) *Member {
	req := g.joinRequest(instance, p)
	r := g.T.Retry("JoinGroup", func() Response {
		e := g.T.Do(g.coordinator(), g.lane(), req)
		if e.Err != nil {
			return Response{Exchange: e, Err: e.Err}
		}
		return Response{Exchange: e, Code: e.Response.(*kmsg.JoinGroupResponse).ErrorCode}
	})
	if !r.OK() {
		r.Stop(g.T, "JoinGroup of "+g.Name)
	}
	resp := r.Exchange.Response.(*kmsg.JoinGroupResponse)
	m := &Member{Group: g, ID: resp.MemberID, Generation: resp.Generation, InstanceID: &instance}
	m.sync(resp, p)
	return m
}

func (g *Group) joinRequest(instance string, p model.Partition) *kmsg.JoinGroupRequest {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version = g.T.APIVersion(kmsg.JoinGroup, 9)
	req.Group = g.Name
	req.InstanceID = &instance
	req.ProtocolType = "consumer"
	req.SessionTimeoutMillis = int32(sessionTimeout.Milliseconds())
	req.RebalanceTimeoutMillis = req.SessionTimeoutMillis
	subscription := kmsg.NewConsumerMemberMetadata()
	subscription.Topics = []string{p.Topic}
	protocol := kmsg.NewJoinGroupRequestProtocol()
	protocol.Name = "range"
	protocol.Metadata = subscription.AppendTo(nil)
	req.Protocols = append(req.Protocols, protocol)
	return req
}

// sync sends SyncGroup. As the only member, and so the leader, m assigns p to
// itself.
func (m *Member) sync(joined *kmsg.JoinGroupResponse, p model.Partition) {
	req := kmsg.NewPtrSyncGroupRequest()
	req.Version = m.Group.T.APIVersion(kmsg.SyncGroup, 5)
	req.Group = m.Group.Name
	req.Generation = m.Generation
	req.MemberID = m.ID
	req.InstanceID = m.InstanceID
	kind := "consumer"
	req.ProtocolType = &kind
	req.Protocol = joined.Protocol
	if joined.LeaderID == m.ID {
		assignment := kmsg.NewConsumerMemberAssignment()
		topic := kmsg.NewConsumerMemberAssignmentTopic()
		topic.Topic = p.Topic
		topic.Partitions = []int32{p.Index}
		assignment.Topics = append(assignment.Topics, topic)
		assigned := kmsg.NewSyncGroupRequestGroupAssignment()
		assigned.MemberID = m.ID
		assigned.MemberAssignment = assignment.AppendTo(nil)
		req.GroupAssignment = append(req.GroupAssignment, assigned)
	}
	r := m.Group.T.Retry("SyncGroup", func() Response {
		e := m.Group.T.Do(m.Group.coordinator(), m.Group.lane(), req)
		if e.Err != nil {
			return Response{Exchange: e, Err: e.Err}
		}
		return Response{Exchange: e, Code: e.Response.(*kmsg.SyncGroupResponse).ErrorCode}
	})
	if !r.OK() {
		r.Stop(m.Group.T, "SyncGroup of "+m.Group.Name)
	}
}

// Leave removes the member so that the group can be deleted. It works after the
// scenario has stopped, so it can be deferred. It ignores errors because the
// member's session expires anyway.
func (m *Member) Leave() {
	t := m.Group.T
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Version = t.Features().MaxVersion(kmsg.LeaveGroup, 5)
	if req.Version < 0 {
		return
	}
	req.Group = m.Group.Name
	req.MemberID = m.ID
	leaving := kmsg.NewLeaveGroupRequestMember()
	leaving.MemberID = m.ID
	leaving.InstanceID = m.InstanceID
	req.Members = append(req.Members, leaving)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), sessionTimeout)
	defer cancel()
	_ = t.run.Admin.SendToCoordinator(ctx, m.Group.Name, wire.GroupCoordinator, req, func(resp kmsg.Response) int16 {
		return resp.(*kmsg.LeaveGroupResponse).ErrorCode
	})
}
