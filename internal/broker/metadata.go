package broker

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// minReliableEpochs is the Metadata version of Kafka 2.4. Older brokers can report a
// stale leader epoch after a reassignment, which the leader rejects (KAFKA-9212).
const minReliableEpochs = 9

// Cluster is a Metadata response.
type Cluster struct {
	ID      string           // empty if the response has none
	Brokers []int32          // the live ones
	Topics  map[string]Topic // has an entry for each topic that was requested by name
}

// Topic is the leaders of a topic's partitions, or the reason why they are unknown.
type Topic struct {
	ID       [16]byte   // zero if the cluster has none
	Leaders  []Leader   // by partition; empty if and only if Err is set
	Replicas []Replicas // parallel to Leaders
	Err      error
}

// Replicas is the brokers that hold a partition.
type Replicas struct{ All, InSync []int32 }

// Leader is the leader of a partition.
type Leader struct {
	ID    int32 // -1 if there is none
	Epoch int32 // -1 if it is unknown or unreliable, which makes the leader skip its check
}

// Metadata describes the brokers and the named topics. It never creates a topic, and it
// bypasses kgo's cache.
func Metadata(ctx context.Context, to kmsg.Requestor, topics ...string) (Cluster, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{} // nil would select all
	requested := make(map[string]bool, len(topics))
	for _, name := range topics {
		if !requested[name] {
			requested[name] = true
			req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
		}
	}
	cluster, err := requestMetadata(ctx, to, req)
	if err != nil {
		return Cluster{}, err
	}
	for name := range requested {
		if _, ok := cluster.Topics[name]; !ok {
			cluster.Topics[name] = Topic{Err: ErrOmitted}
		}
	}
	return cluster, nil
}

// AnyMetadata is like [Metadata], from any of a client's brokers that responds.
func AnyMetadata(ctx context.Context, client kmsg.Requestor, topics ...string) (Cluster, error) {
	return Hedge(ctx, func(ctx context.Context) (Cluster, error) { return Metadata(ctx, client, topics...) })
}

// AllMetadata is like [AnyMetadata], for all topics that the user may describe.
func AllMetadata(ctx context.Context, client kmsg.Requestor) (Cluster, error) {
	return Hedge(ctx, func(ctx context.Context) (Cluster, error) {
		return requestMetadata(ctx, client, kmsg.NewPtrMetadataRequest())
	})
}

func requestMetadata(ctx context.Context, to kmsg.Requestor, req *kmsg.MetadataRequest) (Cluster, error) {
	resp, err := req.RequestWith(ctx, to)
	if err != nil {
		return Cluster{}, err
	}
	DropUnreliableEpochs(resp)
	cluster := Cluster{Topics: make(map[string]Topic, len(resp.Topics))}
	if resp.ClusterID != nil {
		cluster.ID = *resp.ClusterID
	}
	for _, b := range resp.Brokers {
		cluster.Brokers = append(cluster.Brokers, b.NodeID)
	}
	for _, t := range resp.Topics {
		if t.Topic != nil {
			cluster.Topics[*t.Topic] = newTopic(t)
		}
	}
	return cluster, nil
}

// DropUnreliableEpochs sets the leader epochs to -1 if a broker before Kafka 2.4 sent them.
func DropUnreliableEpochs(resp *kmsg.MetadataResponse) {
	if resp.Version >= minReliableEpochs {
		return
	}
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			t.Partitions[i].LeaderEpoch = -1
		}
	}
}

// newTopic fails if the partition numbers have a gap, because their count is then unknown.
func newTopic(meta kmsg.MetadataResponseTopic) Topic {
	if err := kerr.ErrorForCode(meta.ErrorCode); err != nil {
		return Topic{Err: err}
	}
	listed := make(map[int32]*kmsg.MetadataResponseTopicPartition, len(meta.Partitions))
	for i, p := range meta.Partitions {
		listed[p.Partition] = &meta.Partitions[i]
	}
	leaders := make([]Leader, max(1, len(listed)))
	replicas := make([]Replicas, len(leaders))
	for i := range leaders {
		p, ok := listed[int32(i)]
		if !ok {
			return Topic{Err: fmt.Errorf("partition %d is %w", i, ErrOmitted)}
		}
		leaders[i] = Leader{ID: p.Leader, Epoch: p.LeaderEpoch}
		replicas[i] = Replicas{All: p.Replicas, InSync: p.ISR}
	}
	return Topic{ID: meta.TopicID, Leaders: leaders, Replicas: replicas}
}
