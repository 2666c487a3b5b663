package lag

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// loadAssignments finds the assigned topics of classic and KIP-848 groups.
func loadAssignments(ctx context.Context, client *kgo.Client, groups []*group) {
	var mu sync.Mutex
	var notClassic []*group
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
					// Brokers describe a KIP-848 group as missing, dead, or active without members.
					if len(described.Members) == 0 && described.State != "Empty" {
						notClassic = append(notClassic, g)
					}
					g.assigned = classicTopics(described)
					return nil
				})
			}
		},
	}.send(ctx, client, groups)

	groupRequest[*kmsg.ConsumerGroupDescribeRequest, *kmsg.ConsumerGroupDescribeResponse]{
		name: "no classic group of this name; ConsumerGroupDescribe",
		build: func(groups []*group) *kmsg.ConsumerGroupDescribeRequest {
			return &kmsg.ConsumerGroupDescribeRequest{Groups: groupNames(groups)}
		},
		groups: func(req *kmsg.ConsumerGroupDescribeRequest) []string { return req.Groups },
		apply: func(resp *kmsg.ConsumerGroupDescribeResponse, update func(string, func(*group) error)) {
			for _, described := range resp.Groups {
				update(described.Group, func(g *group) error {
					g.assigned = consumerTopics(described)
					if described.ErrorCode == kerr.GroupIDNotFound.Code || described.ErrorCode == kerr.UnsupportedVersion.Code {
						return nil
					}
					return kerr.ErrorForCode(described.ErrorCode)
				})
			}
		},
	}.send(ctx, client, notClassic)
}

func classicTopics(g kmsg.DescribeGroupsResponseGroup) (topics []string) {
	for _, m := range g.Members {
		var assignment kmsg.ConsumerMemberAssignment
		if g.ProtocolType == "consumer" {
			_ = assignment.ReadFrom(m.MemberAssignment) // it is empty during a rebalance
		}
		for _, t := range assignment.Topics {
			topics = append(topics, t.Topic)
		}
	}
	return slices.DeleteFunc(topics, func(topic string) bool { return topic == "" })
}

func consumerTopics(g kmsg.ConsumerGroupDescribeResponseGroup) (topics []string) {
	for _, m := range g.Members {
		for _, t := range m.Assignment.TopicPartitions {
			if t.Topic == "" { // the broker sent only the topic ID
				topics = append(topics, m.SubscribedTopics...)
			} else {
				topics = append(topics, t.Topic)
			}
		}
	}
	return topics
}
