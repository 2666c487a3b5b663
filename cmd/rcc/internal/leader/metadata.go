package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// OffsetsTopic holds the commits of consumer groups.
const OffsetsTopic = "__consumer_offsets"

// Topics holds topics by name. It is filled by raw requests, because kadm
// abandons a whole response at the first authorization error.
type Topics map[string]Topic

// Topic is the partitions of a topic, or the reason why they are unknown.
type Topic struct {
	Partitions []*Partition // by index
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

// fail records the error of a request that took some time.
func (p *Partition) fail(err error, took time.Duration) {
	p.Err = err
	p.stalled += took
}

// Describe returns an entry for each name, without offsets. It never creates a topic,
// and does not wait for a missing one.
func (c *Client) Describe(ctx context.Context, names ...string) Topics {
	described, began := Topics{}, time.Now()
	for backoff := minBackoff; len(names) > 0; backoff = min(2*backoff, maxBackoff) {
		var again []string
		for name, t := range c.describeOnce(ctx, names) {
			if described[name] = t; isRetriable(t.Err) && !errors.Is(t.Err, kerr.UnknownTopicOrPartition) {
				again = append(again, name)
			}
		}
		if names = again; len(names) > 0 && (time.Since(began) >= c.RetryTimeout || !cli.Sleep(ctx, backoff)) {
			break
		}
	}
	return described
}

// ListTopics returns the names of the topics that the user may describe.
func (c *Client) ListTopics(ctx context.Context) (names []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, c.Kgo)
	if err != nil {
		return nil, cli.WrapRequestError("Metadata", err)
	}
	for _, t := range resp.Topics {
		if t.Topic != nil {
			names = append(names, *t.Topic)
		}
	}
	return names, nil
}

// describeOnce needs at least one name, because an empty request selects all topics.
func (c *Client) describeOnce(ctx context.Context, names []string) Topics {
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, c.Kgo)
	described := Topics{}
	for _, name := range names {
		described[name] = Topic{Err: cli.WrapRequestError("Metadata", cmp.Or(err, ErrOmitted))}
	}
	if err != nil {
		return described
	}
	for _, t := range resp.Topics {
		if t.Topic != nil && described[*t.Topic].Err != nil && (t.ErrorCode != 0 || len(t.Partitions) > 0) {
			described[*t.Topic] = newTopic(t, resp.Version)
		}
	}
	return described
}

func newTopic(meta kmsg.MetadataResponseTopic, version int16) Topic {
	if err := kerr.ErrorForCode(meta.ErrorCode); err != nil {
		return Topic{Err: cli.WrapRequestError("Metadata", err)}
	}
	t := Topic{Partitions: make([]*Partition, len(meta.Partitions))}
	for _, m := range meta.Partitions {
		if version < 9 { // such brokers can report a stale epoch during a reassignment
			m.LeaderEpoch = -1
		}
		if m.Partition >= 0 && int(m.Partition) < len(t.Partitions) {
			t.Partitions[m.Partition] = &Partition{Topic: *meta.Topic, TopicID: meta.TopicID, Index: m.Partition, Leader: m.Leader, LeaderEpoch: m.LeaderEpoch}
		}
	}
	if i := slices.Index(t.Partitions, nil); i >= 0 {
		return Topic{Err: cli.WrapRequestError("Metadata", fmt.Errorf("partition %d is %w", i, ErrOmitted))}
	}
	return t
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
			p.Leader, p.LeaderEpoch = now.Leader, now.LeaderEpoch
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

// key identifies a partition in a response.
type key struct {
	topic string
	index int32
}
