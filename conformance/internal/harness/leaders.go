package harness

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/wire"
)

// LeaderMovePrerequisites lists the prerequisites for moving partition leadership.
var LeaderMovePrerequisites = []Prerequisite{RequiresBrokers(2), RequiresAPI(kmsg.AlterPartitionAssignments, 0), RequiresAPI(kmsg.ElectLeaders, 0), RequiresAdmin}

// adminTimeoutMillis is the timeout of reassignment and election requests.
const adminTimeoutMillis = 10_000

// MoveLeader makes a replica the preferred leader of p and triggers elections
// until it is the leader.
func (t *T) MoveLeader(p model.Partition, to int32) {
	t.setPreferredLeader(p, to)
	if !t.WaitUntil(t.Scale(ReplicaSyncTimeout), "a new leader of "+p.String(), func() bool {
		t.ElectPreferredLeader(p)
		return t.RefreshLeader(p) == to
	}) {
		t.Inconclusivef("the leader of %s is still broker %d after a preferred leader election for broker %d", p, t.Leader(p), to)
	}
}

// Replicas returns the replicas of p, leader first. It skips the scenario if
// there is only one.
func (t *T) Replicas(p model.Partition) []int32 {
	leader := t.RefreshLeader(p)
	all := slices.DeleteFunc(t.AssignedReplicas(p), func(b int32) bool { return b == leader })
	if len(all) == 0 {
		t.Notef("%s has one replica", p)
		t.Skip(ReasonFewBrokers, p.String()+" has one replica; the scenario needs 2")
	}
	return append([]int32{leader}, all...)
}

// AssignedReplicas returns the replicas of p in assignment order.
func (t *T) AssignedReplicas(p model.Partition) []int32 {
	return slices.Clone(t.partitionMetadata(p).Replicas)
}

// partitionMetadata returns the zero value if the response lacks p.
func (t *T) partitionMetadata(p model.Partition) kmsg.MetadataResponseTopicPartition {
	for _, partition := range t.TopicMetadata(p.Topic).Partitions {
		if partition.Partition == p.Index {
			return partition
		}
	}
	return kmsg.MetadataResponseTopicPartition{}
}

// setPreferredLeader moves a replica to the front of the assignment of p. The replica set
// does not change, so no data is copied.
func (t *T) setPreferredLeader(p model.Partition, first int32) {
	order := []int32{first}
	for _, b := range t.Replicas(p) {
		if b != first {
			order = append(order, b)
		}
	}
	t.StartReassignment(p, order...)
}

// StartReassignment requests new replicas for p, with the preferred leader first.
func (t *T) StartReassignment(p model.Partition, replicas ...int32) {
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Version = t.APIVersion(kmsg.AlterPartitionAssignments, AnyVersion)
	req.TimeoutMillis = adminTimeoutMillis
	partition := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition()
	partition.Partition = p.Index
	partition.Replicas = replicas
	topic := kmsg.NewAlterPartitionAssignmentsRequestTopic()
	topic.Topic = p.Topic
	topic.Partitions = append(topic.Partitions, partition)
	req.Topics = append(req.Topics, topic)
	r := t.sendToController("AlterPartitionReassignments", req, func(resp kmsg.Response) int16 {
		r := resp.(*kmsg.AlterPartitionAssignmentsResponse)
		for _, topic := range r.Topics {
			for _, partition := range topic.Partitions {
				if partition.ErrorCode != 0 {
					return partition.ErrorCode
				}
			}
		}
		return r.ErrorCode
	})
	if !r.OK() {
		r.SkipOrStop(t, "AlterPartitionReassignments for "+p.String())
	}
}

// ElectPreferredLeader triggers a preferred leader election for p. It ignores
// ELECTION_NOT_NEEDED and PREFERRED_LEADER_NOT_AVAILABLE.
func (t *T) ElectPreferredLeader(p model.Partition) {
	req := kmsg.NewPtrElectLeadersRequest()
	req.Version = t.APIVersion(kmsg.ElectLeaders, AnyVersion)
	req.TimeoutMillis = adminTimeoutMillis
	topic := kmsg.NewElectLeadersRequestTopic()
	topic.Topic = p.Topic
	topic.Partitions = []int32{p.Index}
	req.Topics = append(req.Topics, topic)
	r := t.sendToController("ElectLeaders", req, func(resp kmsg.Response) int16 {
		r := resp.(*kmsg.ElectLeadersResponse)
		for _, topic := range r.Topics {
			for _, partition := range topic.Partitions {
				if partition.ErrorCode != 0 {
					return partition.ErrorCode
				}
			}
		}
		return r.ErrorCode
	})
	if !r.OK() && !r.HasError([]*kerr.Error{kerr.ElectionNotNeeded, kerr.PreferredLeaderNotAvailable}) {
		r.SkipOrStop(t, "ElectLeaders for "+p.String())
	}
}

// sendToController sends req to the bootstrap broker, which normally forwards it to
// the controller. After NOT_CONTROLLER it retries on the controller. code
// extracts the error code from a response.
func (t *T) sendToController(op string, req kmsg.Request, code func(kmsg.Response) int16) Response {
	broker := wire.Bootstrap
	return t.Retry(op, func() Response {
		e := t.Do(broker, "admin", req)
		if e.Err != nil {
			return Response{Exchange: e, Err: e.Err}
		}
		r := Response{Exchange: e, Code: code(e.Response)}
		switch r.Code {
		case kerr.NotController.Code:
			broker = t.Controller() // retry on the controller
			r.Code = kerr.RequestTimedOut.Code
		case kerr.ReassignmentInProgress.Code:
			r.Code = kerr.RequestTimedOut.Code // retry after a backoff
		}
		return r
	})
}
