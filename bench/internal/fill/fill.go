// Package fill creates the benchmark's topics and writes their records.
package fill

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/bench/internal/link"
	"example.com/readcommitted/internal/broker"
)

// Writer writes to one cluster. It is safe for concurrent use on distinct topics.
type Writer struct {
	client *kgo.Client
	admin  *kadm.Client
}

// NewWriter returns a writer for a comma-separated list of brokers in a namespace.
func NewWriter(brokers string, in *link.Namespace) (*Writer, error) {
	versions := kversion.V3_4_0()                          // topics by name, and one epoch for all transactions
	versions.SetMaxKeyVersion(kmsg.ListOffsets.Int16(), 8) // the local log start offset
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(brokers, ",")...),
		kgo.Dialer(in.Dial),
		kgo.MaxVersions(versions),
		kgo.MetadataMinAge(100*time.Millisecond),
	)
	if err != nil {
		return nil, err
	}
	return &Writer{client, kadm.NewClient(client)}, nil
}

// Close closes the connections.
func (w *Writer) Close() { w.client.Close() }

// Topic is a topic whose partitions all have the same leader.
type Topic struct {
	Name   string
	Ends   []int64 // last stable offset of each partition
	leader *kgo.Broker
}

// Open creates a topic unless it exists, and waits until it is ready.
func (w *Writer) Open(ctx context.Context, name string, partitions int32) (*Topic, error) {
	return w.open(ctx, name, partitions, nil)
}

// Exists reports whether a topic exists.
func (w *Writer) Exists(ctx context.Context, name string) (bool, error) {
	topics, err := w.admin.ListTopics(ctx, name)
	return topics.Has(name), err
}

// Delete deletes a topic.
func (w *Writer) Delete(ctx context.Context, name string) error {
	_, err := w.admin.DeleteTopic(ctx, name)
	return err
}

func (w *Writer) open(ctx context.Context, name string, partitions int32, configs map[string]*string) (*Topic, error) {
	cluster, err := w.admin.BrokerMetadata(ctx)
	if err != nil {
		return nil, err
	}
	if len(cluster.Brokers) != 1 {
		return nil, fmt.Errorf("the cluster has %d brokers, want 1", len(cluster.Brokers))
	}
	if err := w.create(ctx, name, partitions, configs); err != nil {
		return nil, err
	}
	t := &Topic{Name: name, Ends: make([]int64, partitions), leader: w.client.Broker(int(cluster.Brokers[0].NodeID))}
	return t, retry(ctx, 100*time.Millisecond, func() error { return t.listEnds(ctx) })
}

// create works in steps, because the controller limits the metadata records of a request.
func (w *Writer) create(ctx context.Context, name string, partitions int32, configs map[string]*string) error {
	const step = 2500
	if _, err := w.admin.CreateTopic(ctx, min(step, partitions), 1, configs, name); err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return err
	}
	for have := int32(step); have < partitions; have += step {
		resp, err := w.admin.UpdatePartitions(ctx, int(min(have+step, partitions)), name)
		if err == nil {
			err = resp.Error()
		}
		if err != nil && !errors.Is(err, kerr.InvalidPartitions) { // the topic already has them
			return err
		}
	}
	return nil
}

func (t *Topic) listEnds(ctx context.Context) error {
	topic := kmsg.ListOffsetsRequestTopic{Topic: t.Name}
	for p := range t.Ends {
		topic.Partitions = append(topic.Partitions, kmsg.ListOffsetsRequestTopicPartition{Partition: int32(p), CurrentLeaderEpoch: -1, Timestamp: -1})
	}
	req := kmsg.ListOffsetsRequest{ReplicaID: -1, IsolationLevel: 1, Topics: []kmsg.ListOffsetsRequestTopic{topic}}
	resp, err := req.RequestWith(ctx, t.leader)
	if err != nil {
		return err
	}
	for _, p := range resp.Topics[0].Partitions {
		if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
			return err
		}
		t.Ends[p.Partition] = p.Offset
	}
	return nil
}

// produce appends one batch to each given partition.
func (t *Topic) produce(ctx context.Context, txnID *string, batches ...kmsg.ProduceRequestTopicPartition) error {
	const perRequest = 1000 // thousands of batches can exceed the limit of a request
	for some := range slices.Chunk(batches, perRequest) {
		if err := t.produceInOneRequest(ctx, txnID, some); err != nil {
			return err
		}
	}
	return nil
}

func (t *Topic) produceInOneRequest(ctx context.Context, txnID *string, batches []kmsg.ProduceRequestTopicPartition) error {
	req := kmsg.ProduceRequest{TransactionID: txnID, Acks: -1, TimeoutMillis: 30_000}
	req.Topics = []kmsg.ProduceRequestTopic{{Topic: t.Name, Partitions: batches}}
	resp, err := req.RequestWith(ctx, t.leader)
	if err != nil {
		return err
	}
	for _, p := range resp.Topics[0].Partitions {
		if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
			return fmt.Errorf("produce to %s/%d: %w", t.Name, p.Partition, err)
		}
	}
	return nil
}

// retry repeats f for up to two minutes while its error is retriable. That includes a connection that a restart has closed.
func retry(ctx context.Context, pause time.Duration, f func() error) error {
	for start := time.Now(); ; time.Sleep(pause) {
		err := f()
		again := broker.IsRetriable(err) || errors.Is(err, kerr.ConcurrentTransactions)
		if !again || ctx.Err() != nil || time.Since(start) > 2*time.Minute {
			return err
		}
	}
}
