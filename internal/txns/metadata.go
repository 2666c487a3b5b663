package txns

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
)

// metadata describes the topics of scope. A nil scope is all topics, and an empty one
// only the brokers.
func (in *Inspector) metadata(ctx context.Context, scope []TopicPartition) (cluster broker.Cluster, err error) {
	topics := make([]string, len(scope))
	for i, tp := range scope {
		topics[i] = tp.Topic
	}
	if scope == nil {
		cluster, err = broker.AllMetadata(ctx, in.bounded(in.Client.Request))
	} else {
		cluster, err = broker.AnyMetadata(ctx, in.bounded(in.Client.Request), topics...)
	}
	if err == nil && len(cluster.Brokers) == 0 {
		err = errNoBrokers
	}
	return cluster, wrap(kmsg.Metadata, AnyBroker, err)
}

var errNoBrokers = fmt.Errorf("the brokers are %w", broker.ErrOmitted)

// brokers returns the IDs of the live brokers, at least one.
func (in *Inspector) brokers(ctx context.Context) ([]int32, error) {
	cluster, err := in.metadata(ctx, []TopicPartition{})
	return cluster.Brokers, err
}

// ledPartition is a partition and the epoch of its leader.
type ledPartition struct {
	TopicPartition
	leaderEpoch int32
}

// groupByLeader returns the partitions of scope for each leader, in order, and a finding
// for each that has no leader.
func groupByLeader(cluster broker.Cluster, scope []TopicPartition) (led map[int32][]ledPartition, failed []Finding) {
	led = make(map[int32][]ledPartition)
	for _, tp := range expand(cluster, scope) {
		var err error
		switch topic := cluster.Topics[tp.Topic]; {
		case topic.Err != nil:
			err = topic.Err
		case tp.Partition < 0 || int(tp.Partition) >= len(topic.Leaders):
			err = kerr.UnknownTopicOrPartition
		case topic.Leaders[tp.Partition].ID < 0:
			err = kerr.LeaderNotAvailable
		default:
			leader := topic.Leaders[tp.Partition]
			led[leader.ID] = append(led[leader.ID], ledPartition{tp, leader.Epoch})
			continue
		}
		failed = append(failed, newFinding(tp, -1).failed(wrap(kmsg.Metadata, AnyBroker, err)))
	}
	return led, failed
}

// expand returns the distinct partitions of scope, in order. A whole topic stays one entry
// if its partitions are unknown.
func expand(cluster broker.Cluster, scope []TopicPartition) (partitions []TopicPartition) {
	if scope == nil {
		for name := range cluster.Topics {
			scope = append(scope, TopicPartition{name, AllPartitions})
		}
	}
	for _, tp := range scope {
		topic := cluster.Topics[tp.Topic]
		if tp.Partition != AllPartitions || topic.Err != nil {
			partitions = append(partitions, tp)
			continue
		}
		for i := range topic.Leaders {
			partitions = append(partitions, TopicPartition{tp.Topic, int32(i)})
		}
	}
	slices.SortFunc(partitions, TopicPartition.Compare)
	return slices.Compact(partitions)
}
