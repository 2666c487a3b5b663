package lag

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/broker"
)

// Membership is the state of a group at its coordinator.
type Membership struct {
	State   string // as the broker spells it
	Members int
}

// loadAssignments finds the members and assignments of classic, KIP-848 and Streams groups.
func loadAssignments(ctx context.Context, client *kgo.Client, groups []*group) {
	others := describeClassic(ctx, client, groups)
	for _, describe := range []func(context.Context, *kgo.Client, []*group){describeConsumer, describeStreams} {
		describe(ctx, client, others)
		for _, g := range others {
			if broker.IsUnsupported(g.err) { // the coordinator has no groups of this type
				g.err = nil
			}
		}
		others = slices.DeleteFunc(others, func(g *group) bool { return g.membership.State != "" })
	}
}

// describeClassic returns the groups that may be of another type.
func describeClassic(ctx context.Context, client *kgo.Client, groups []*group) (notClassic []*group) {
	var mu sync.Mutex
	groupRequest[*kmsg.DescribeGroupsRequest, *kmsg.DescribeGroupsResponse]{
		name: "DescribeGroups",
		build: func(groups []*group) *kmsg.DescribeGroupsRequest {
			return &kmsg.DescribeGroupsRequest{Groups: groupNames(groups)}
		},
		groups: func(req *kmsg.DescribeGroupsRequest) []string { return req.Groups },
		apply: func(resp *kmsg.DescribeGroupsResponse, update func(string, func(*group) error)) {
			mu.Lock()
			defer mu.Unlock()
			for _, described := range resp.Groups {
				update(described.Group, func(g *group) error {
					if err := kerr.ErrorForCode(described.ErrorCode); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
						return err
					}
					// Brokers describe a group of another type as missing, dead, or active without members.
					if len(described.Members) == 0 && described.State != "Empty" {
						notClassic = append(notClassic, g)
					} else {
						g.setClassic(described)
					}
					return nil
				})
			}
		},
	}.send(ctx, client, groups)
	return notClassic
}

func describeConsumer(ctx context.Context, client *kgo.Client, groups []*group) {
	groupRequest[*kmsg.ConsumerGroupDescribeRequest, *kmsg.ConsumerGroupDescribeResponse]{
		name: "no classic group of this name; ConsumerGroupDescribe",
		build: func(groups []*group) *kmsg.ConsumerGroupDescribeRequest {
			return &kmsg.ConsumerGroupDescribeRequest{Groups: groupNames(groups)}
		},
		groups: func(req *kmsg.ConsumerGroupDescribeRequest) []string { return req.Groups },
		apply: func(resp *kmsg.ConsumerGroupDescribeResponse, update func(string, func(*group) error)) {
			for _, described := range resp.Groups {
				update(described.Group, func(g *group) error {
					if described.ErrorCode == 0 && described.State != "Dead" {
						g.setConsumer(described)
					}
					return describeError(described.ErrorCode)
				})
			}
		},
	}.send(ctx, client, groups)
}

func describeStreams(ctx context.Context, client *kgo.Client, groups []*group) {
	groupRequest[*kmsg.StreamsGroupDescribeRequest, *kmsg.StreamsGroupDescribeResponse]{
		name: "no consumer group of this name; StreamsGroupDescribe",
		build: func(groups []*group) *kmsg.StreamsGroupDescribeRequest {
			return &kmsg.StreamsGroupDescribeRequest{Groups: groupNames(groups)}
		},
		groups:   func(req *kmsg.StreamsGroupDescribeRequest) []string { return req.Groups },
		unrouted: true,
		apply: func(resp *kmsg.StreamsGroupDescribeResponse, update func(string, func(*group) error)) {
			for _, described := range resp.Groups {
				update(described.Group, func(g *group) error {
					if described.ErrorCode == 0 && described.State != "Dead" {
						g.setStreams(described)
					}
					return describeError(described.ErrorCode)
				})
			}
		},
	}.send(ctx, client, groups)
}

// describeError returns nil for a code that means that the group is not of the requested type.
func describeError(code int16) error {
	if code == kerr.GroupIDNotFound.Code || code == kerr.UnsupportedVersion.Code {
		return nil
	}
	return kerr.ErrorForCode(code)
}

// assignedPartition has a topic's name, or else its ID.
type assignedPartition struct {
	topic   string
	topicID [16]byte
	index   int32
}

func (g *group) setClassic(described kmsg.DescribeGroupsResponseGroup) {
	g.membership = Membership{described.State, len(described.Members)}
	g.assigned = map[assignedPartition]bool{}
	known := len(described.Members) == 0 || described.State == "Stable" && described.ProtocolType == "consumer"
	for _, m := range described.Members {
		var assignment kmsg.ConsumerMemberAssignment
		if described.ProtocolType == "consumer" && len(m.MemberAssignment) > 0 { // it is empty during a rebalance
			known = assignment.ReadFrom(m.MemberAssignment) == nil && known
		}
		for _, t := range assignment.Topics {
			g.assign(assignedPartition{topic: t.Topic}, t.Partitions)
		}
	}
	if !known {
		g.assigned = nil
	}
}

func (g *group) setConsumer(described kmsg.ConsumerGroupDescribeResponseGroup) {
	g.membership = Membership{described.State, len(described.Members)}
	g.assigned = map[assignedPartition]bool{}
	for _, m := range described.Members {
		for _, t := range m.Assignment.TopicPartitions {
			if t.Topic != "" {
				g.assign(assignedPartition{topic: t.Topic}, t.Partitions)
				continue
			}
			g.assign(assignedPartition{topicID: t.TopicID}, t.Partitions)
			g.assignedTopics = append(g.assignedTopics, m.SubscribedTopics...)
		}
	}
}

// setStreams assigns the active tasks. A task reads one partition of each input topic of its subtopology.
func (g *group) setStreams(described kmsg.StreamsGroupDescribeResponseGroup) {
	g.membership = Membership{described.State, len(described.Members)}
	g.assigned = map[assignedPartition]bool{}
	inputs := map[string][]string{} // by subtopology
	if described.Topology != nil {
		for _, sub := range described.Topology.Subtopologies {
			topics := slices.Clone(sub.SourceTopics)
			for _, t := range sub.RepartitionSourceTopics {
				topics = append(topics, t.Topic)
			}
			inputs[sub.SubtopologyID] = topics
		}
	}
	known := true
	for _, m := range described.Members {
		for _, tasks := range m.Assignment.ActiveTasks {
			known = known && len(inputs[tasks.SubtopologyID]) > 0
			for _, topic := range inputs[tasks.SubtopologyID] {
				g.assign(assignedPartition{topic: topic}, tasks.Partitions)
			}
		}
	}
	if !known {
		g.assigned = nil
	}
}

func (g *group) assign(topic assignedPartition, partitions []int32) {
	if topic.topic != "" {
		g.assignedTopics = append(g.assignedTopics, topic.topic)
	}
	for _, topic.index = range partitions {
		g.assigned[topic] = true
	}
}

// isAssigned returns nil if the assignment is not known.
func (g *group) isAssigned(p *leader.Partition) *bool {
	if g.assigned == nil {
		return nil
	}
	return new(g.assigned[assignedPartition{topic: p.Topic, index: p.Index}] || g.assigned[assignedPartition{topicID: p.TopicID, index: p.Index}])
}
