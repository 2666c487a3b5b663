package rckafkago

import (
	"maps"
	"slices"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// balancer lets kgo use a balancer of kafka-go.
type balancer struct {
	kafka.GroupBalancer
	monitor *monitor
}

func (balancer) IsCooperative() bool { return false }

// JoinGroupMetadata returns version 0, because a kafka-go leader rejects the fields of later ones.
func (b balancer) JoinGroupMetadata(topics []string, _ map[string][]int32, _ int32) []byte {
	b.monitor.beforeJoin.Store(false)
	data, err := b.UserData()
	if err != nil {
		b.monitor.failed("joining without the user data of balancer "+b.ProtocolName(), err)
	}
	return (&kmsg.ConsumerMemberMetadata{Topics: topics, UserData: data}).AppendTo(nil)
}

func (balancer) ParseSyncAssignment(assignment []byte) (map[string][]int32, error) {
	if len(assignment) == 0 { // the leader's balancer has left this member out
		return map[string][]int32{}, nil
	}
	return kgo.ParseConsumerSyncAssignment(assignment)
}

func (b balancer) MemberBalancer(members []kmsg.JoinGroupResponseMember) (kgo.GroupMemberBalancer, map[string]struct{}, error) {
	group, err := kgo.NewConsumerBalancer(b, members)
	return group, group.MemberTopics(), err
}

func (b balancer) Balance(group *kgo.ConsumerBalancer, partitionCounts map[string]int32) kgo.IntoSyncAssignment {
	var members []kafka.GroupMember
	group.EachMember(func(member *kmsg.JoinGroupResponseMember, meta *kmsg.ConsumerMemberMetadata) {
		members = append(members, kafka.GroupMember{ID: member.MemberID, Topics: meta.Topics, UserData: meta.UserData})
	})
	assignments := b.AssignGroups(members, describePartitions(group.Info(), partitionCounts))
	plan := group.NewPlan()
	group.EachMember(func(member *kmsg.JoinGroupResponseMember, _ *kmsg.ConsumerMemberMetadata) {
		for topic, partitions := range assignments[member.MemberID] {
			for _, p := range partitions {
				plan.AddPartition(member, topic, int32(p))
			}
		}
	})
	return plan
}

func describePartitions(info kgo.BalanceInfo, counts map[string]int32) (all []kafka.Partition) {
	topics := info.Topics()
	known := info.Brokers()
	brokers := func(ids ...int32) (described []kafka.Broker) {
		for _, id := range ids {
			b := kafka.Broker{ID: int(id), Host: known[id].Host, Port: int(known[id].Port)}
			if rack := known[id].Rack; rack != nil {
				b.Rack = *rack
			}
			described = append(described, b)
		}
		return described
	}
	for _, topic := range slices.Sorted(maps.Keys(counts)) {
		partitions := make([]kafka.Partition, counts[topic])
		for i := range partitions {
			partitions[i] = kafka.Partition{Topic: topic, ID: i}
		}
		for _, meta := range topics[topic].Partitions {
			if meta.Partition >= 0 && meta.Partition < counts[topic] {
				p := &partitions[meta.Partition]
				p.Leader = brokers(meta.Leader)[0]
				p.Replicas = brokers(meta.Replicas...)
				p.Isr = brokers(meta.ISR...)
			}
		}
		all = append(all, partitions...)
	}
	return all
}
