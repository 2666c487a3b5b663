package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
)

// OffsetsTopic holds the commits of consumer groups.
const OffsetsTopic = "__consumer_offsets"

// Topics holds topics by name. It is filled by raw requests, because kadm
// abandons a whole response at the first authorization error.
type Topics map[string]Topic

// Topic is the partitions of a topic, or the reason why they are unknown.
type Topic struct {
	Partitions []*Partition // by index
	Brokers    []int32      // of the whole cluster, in the same response
	Err        error
}

// Partition returns the partition with an index, or nil.
func (t Topic) Partition(index int32) *Partition {
	if index < 0 || int(index) >= len(t.Partitions) {
		return nil
	}
	return t.Partitions[index]
}

// Partition is the leader and the offsets of a partition.
type Partition struct {
	Topic               string
	TopicID             [16]byte // zero if the cluster has none
	Index               int32
	Leader, LeaderEpoch int32 // -1 if unknown
	LogStart, LSO, HW   int64
	Err                 error

	stalled time.Duration // in failed requests and backoffs since the last progress
}

func (p *Partition) String() string { return fmt.Sprintf("%s/%d", p.Topic, p.Index) }

func (p *Partition) key() broker.TopicPartition {
	return broker.TopicPartition{Topic: p.Topic, Partition: p.Index}
}

// fail records the error of a request that took some time.
func (p *Partition) fail(err error, took time.Duration) {
	p.Err = err
	p.stalled += took
}

// Describe returns an entry for each name, without offsets. It never creates a topic,
// and does not wait for a missing one.
func (c *Client) Describe(ctx context.Context, names ...string) Topics {
	described := Topics{}
	began := time.Now()
	for backoff := minBackoff; len(names) > 0; backoff = min(2*backoff, maxBackoff) {
		var again []string
		for name, t := range c.describeOnce(ctx, names) {
			described[name] = t
			if isRetriable(t.Err) && !errors.Is(t.Err, kerr.UnknownTopicOrPartition) {
				again = append(again, name)
			}
		}
		names = again
		if len(names) > 0 && (time.Since(began) >= c.RetryTimeout || !contexts.Sleep(ctx, backoff)) {
			break
		}
	}
	return described
}

// ListTopics returns the names of the topics that the user may describe.
func (c *Client) ListTopics(ctx context.Context) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(c.Kgo))
	defer cancel()
	cluster, err := broker.AllMetadata(ctx, c.Kgo)
	return slices.Sorted(maps.Keys(cluster.Topics)), cli.WrapRequestError("Metadata", err)
}

func (c *Client) describeOnce(ctx context.Context, names []string) Topics {
	ctx, cancel := context.WithTimeout(ctx, cli.Timeout(c.Kgo))
	defer cancel()
	cluster, err := broker.AnyMetadata(ctx, c.Kgo, names...)
	described := Topics{}
	for _, name := range names {
		meta := cluster.Topics[name]
		topic := Topic{Brokers: cluster.Brokers, Err: cli.WrapRequestError("Metadata", cmp.Or(err, meta.Err))}
		for i, l := range meta.Leaders {
			topic.Partitions = append(topic.Partitions, &Partition{Topic: name, TopicID: meta.ID, Index: int32(i), Leader: l.ID, LeaderEpoch: l.Epoch})
		}
		described[name] = topic
	}
	return described
}

// Refresh looks up the leaders of partitions again, and clears their errors unless the
// lookup shows that they cannot be read. If it fails otherwise, the leaders stay.
func (c *Client) Refresh(ctx context.Context, partitions []*Partition) {
	if len(partitions) == 0 {
		return
	}
	described := c.describeOnce(ctx, topicNames(partitions))
	for _, p := range partitions {
		topic := described[p.Topic]
		p.Err = nil
		switch now := topic.Partition(p.Index); {
		case ctx.Err() != nil:
			p.Err = ctx.Err()
		case topic.Err != nil && !isRetriable(topic.Err):
			p.Err = topic.Err
		case topic.Err != nil:
		case topic.Partitions[0].TopicID != p.TopicID:
			p.Err = ErrRecreated
		case now != nil:
			p.Leader = now.Leader
			p.LeaderEpoch = now.LeaderEpoch
		}
	}
}

func topicNames(partitions []*Partition) []string {
	names := make([]string, len(partitions))
	for i, p := range partitions {
		names[i] = p.Topic
	}
	return cli.Unique(names)
}
