package conformance

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// Member is a member of a group, in one generation of it.
type Member struct {
	G          *Group
	ID         string
	Generation int32
	InstanceID *string // of a static member; nil: it is none
}

// sessionTimeout is for how long a member that says nothing stays in its group.
// Brokers allow no shorter one by default.
const sessionTimeout = 6 * time.Second

// JoinStatic makes a static member join the group, which has no other members, for
// the partitions of a topic, and waits until the generation is complete. One
// that joins as an instance that is there already replaces it.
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
	m := &Member{G: g, ID: resp.MemberID, Generation: resp.Generation, InstanceID: &instance}
	m.sync(resp, p)
	return m
}

func (g *Group) joinRequest(instance string, p model.Partition) *kmsg.JoinGroupRequest {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version = g.T.APIVersion(kmsg.JoinGroup, 9)
	req.Group, req.InstanceID, req.ProtocolType = g.Name, &instance, "consumer"
	req.SessionTimeoutMillis = int32(sessionTimeout.Milliseconds())
	req.RebalanceTimeoutMillis = req.SessionTimeoutMillis
	wants := kmsg.NewConsumerMemberMetadata()
	wants.Topics = []string{p.Topic}
	protocol := kmsg.NewJoinGroupRequestProtocol()
	protocol.Name, protocol.Metadata = "range", wants.AppendTo(nil)
	req.Protocols = append(req.Protocols, protocol)
	return req
}

// sync takes the partition, as the only member and so the leader of the group.
func (m *Member) sync(joined *kmsg.JoinGroupResponse, p model.Partition) {
	req := kmsg.NewPtrSyncGroupRequest()
	req.Version = m.G.T.APIVersion(kmsg.SyncGroup, 5)
	req.Group, req.Generation, req.MemberID, req.InstanceID = m.G.Name, m.Generation, m.ID, m.InstanceID
	kind := "consumer"
	req.ProtocolType, req.Protocol = &kind, joined.Protocol
	if joined.LeaderID == m.ID {
		gets := kmsg.NewConsumerMemberAssignment()
		topic := kmsg.NewConsumerMemberAssignmentTopic()
		topic.Topic, topic.Partitions = p.Topic, []int32{p.Index}
		gets.Topics = append(gets.Topics, topic)
		assigned := kmsg.NewSyncGroupRequestGroupAssignment()
		assigned.MemberID, assigned.MemberAssignment = m.ID, gets.AppendTo(nil)
		req.GroupAssignment = append(req.GroupAssignment, assigned)
	}
	r := m.G.T.Retry("SyncGroup", func() Response {
		e := m.G.T.Do(m.G.coordinator(), m.G.lane(), req)
		if e.Err != nil {
			return Response{Exchange: e, Err: e.Err}
		}
		return Response{Exchange: e, Code: e.Response.(*kmsg.SyncGroupResponse).ErrorCode}
	})
	if !r.OK() {
		r.Stop(m.G.T, "SyncGroup of "+m.G.Name)
	}
}

// Leave takes the instance out of the group, so that the group can be deleted.
// It may be deferred: it does what it can in a script that was stopped, too. If
// that is nothing, the session of the member ends by itself.
func (m *Member) Leave() {
	t := m.G.T
	req := kmsg.NewPtrLeaveGroupRequest()
	if req.Version = t.Features().MaxVersion(kmsg.LeaveGroup, 5); req.Version < 0 {
		return
	}
	req.Group, req.MemberID = m.G.Name, m.ID
	leaving := kmsg.NewLeaveGroupRequestMember()
	leaving.MemberID, leaving.InstanceID = m.ID, m.InstanceID
	req.Members = append(req.Members, leaving)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), sessionTimeout)
	defer cancel()
	_ = t.run.Admin.SendToCoordinator(ctx, m.G.Name, GroupCoordinator, req, func(resp kmsg.Response) int16 {
		return resp.(*kmsg.LeaveGroupResponse).ErrorCode
	})
}
