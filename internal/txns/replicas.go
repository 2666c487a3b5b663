package txns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
)

// followers is what a partition's other replicas say about a transaction that is open on
// its leader. They differ if the leader was away while compaction removed the marker.
type followers struct {
	open, ended []int32 // in-sync brokers, in order
	unchecked   error   // why a replica is in neither
}

// EndedOn returns the in-sync followers on which a hanging transaction is not open.
func (f Finding) EndedOn() []int32 {
	if f.Verdict != Hanging {
		return nil
	}
	return f.followers.ended
}

// onNewLeader discards a comparison with the former leader.
func (fs *followers) onNewLeader() {
	if len(fs.open)+len(fs.ended) > 0 {
		*fs = followers{unchecked: errors.New("the leader has changed")}
	}
}

// note returns the end of a hanging transaction's reason.
func (fs followers) note(leader int32) string {
	switch {
	case len(fs.ended) > 0 && len(fs.open) == 0 && fs.unchecked == nil:
		return fmt.Sprintf("; only this replica, broker %d, has it open: it has ended on %s, so the leader has lost its marker", leader, nameBrokers(fs.ended))
	case len(fs.ended) > 0:
		return fmt.Sprintf("; it is open on %s, but has ended on %s, so the leader has lost its marker",
			nameBrokers(append([]int32{leader}, fs.open...)), nameBrokers(fs.ended))
	case fs.unchecked != nil:
		return fmt.Sprintf("; cannot tell whether it has ended on another replica (%v)", fs.unchecked)
	case len(fs.open) > 0:
		return "; every replica has it open"
	}
	return ""
}

func nameBrokers(ids []int32) string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = strconv.Itoa(int(id))
	}
	if len(ids) == 1 {
		return "broker " + names[0]
	}
	return "brokers " + strings.Join(names, ", ")
}

// compareReplicas sets the followers of the findings that may be hanging, unless their topic
// is known not to be compacted. The leaders must be queried afterwards, so that a
// transaction that has just ended is no difference.
func (in *Inspector) compareReplicas(ctx context.Context, found []Finding) {
	var suspects []*Finding
	for i := range found {
		if f := &found[i]; f.untracked > 0 {
			f.followers = followers{}
			suspects = append(suspects, f)
		}
	}
	if len(suspects) == 0 {
		return
	}
	storage, _ := broker.DescribeStorage(ctx, in.node(suspects[0].Leader), suspectTopics(suspects)...) // it needs another ACL
	suspects = slices.DeleteFunc(suspects, func(f *Finding) bool {
		s, known := storage[f.Topic]
		return known && !s.Compacted
	})
	if len(suspects) == 0 {
		return
	}
	byFollower := in.groupByFollower(ctx, suspects)
	states, _ := eachBroker(slices.Collect(maps.Keys(byFollower)), func(id int32) ([]followerState, error) {
		return in.queryFollower(ctx, id, byFollower[id]), nil
	})
	slices.SortFunc(states, func(a, b followerState) int { return cmp.Compare(a.id, b.id) })
	for _, s := range states {
		s.apply()
	}
}

func suspectTopics(suspects []*Finding) (topics []string) {
	for _, f := range suspects {
		topics = append(topics, f.Topic)
	}
	return topics
}

// groupByFollower returns the findings whose first offset each broker is known to have. It
// records why the other replicas are left out.
func (in *Inspector) groupByFollower(ctx context.Context, suspects []*Finding) map[int32][]*Finding {
	cluster, err := broker.Metadata(ctx, in.node(suspects[0].Leader), suspectTopics(suspects)...)
	byFollower := make(map[int32][]*Finding)
	for _, f := range suspects {
		topic := cluster.Topics[f.Topic]
		if f.Partition < 0 || int(f.Partition) >= len(topic.Replicas) {
			f.followers.unchecked = wrap(kmsg.Metadata, AnyBroker, cmp.Or(err, topic.Err, broker.ErrOmitted))
			continue
		}
		replicas := topic.Replicas[f.Partition]
		for _, id := range replicas.All {
			switch {
			case id == f.Leader:
			case !slices.Contains(replicas.InSync, id):
				f.followers.unchecked = fmt.Errorf("broker %d is not in sync", id)
			case f.StartOffset < f.LastStableOffset, f.StartOffset >= f.HighWatermark:
				f.followers.unchecked = fmt.Errorf("offset %d is deleted or not yet replicated", f.StartOffset)
			default:
				byFollower[id] = append(byFollower[id], f)
			}
		}
	}
	return byFollower
}

// followerState is one follower's producers in the partition of a finding.
type followerState struct {
	id      int32
	finding *Finding
	partitionProducers
}

func (in *Inspector) queryFollower(ctx context.Context, id int32, suspects []*Finding) (states []followerState) {
	node := &leader{id: id, send: in.node(id)} // any replica serves DescribeProducers
	for batch := range slices.Chunk(suspects, batchSize) {
		var partitions []Finding
		for i, f := range batch {
			if i == 0 || f.TopicPartition != batch[i-1].TopicPartition {
				partitions = append(partitions, *f)
			}
		}
		described, err := node.producers(ctx, partitions)
		for _, f := range batch {
			producers, ok := described[f.TopicPartition]
			if !ok {
				producers.err = cmp.Or(err, broker.ErrOmitted)
			}
			states = append(states, followerState{id, f, producers})
		}
	}
	return states
}

func (s followerState) apply() {
	f := s.finding
	isOpen := func(p kmsg.DescribeProducersResponseTopicPartitionActiveProducer) bool {
		return p.ProducerID == f.ProducerID && 0 <= p.CurrentTxnStartOffset && p.CurrentTxnStartOffset <= f.StartOffset
	}
	switch {
	case s.err != nil:
		f.followers.unchecked = wrap(kmsg.DescribeProducers, s.id, s.err)
	case slices.ContainsFunc(s.active, isOpen):
		f.followers.open = append(f.followers.open, s.id)
	default:
		f.followers.ended = append(f.followers.ended, s.id)
	}
}
