package rckafkago_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

const (
	diffGroup    = "g"
	diffReaderID = "reader"
	diffBrokers  = 3
	// diffBatchSize is the most messages in a batch. Two such batches exceed diffSmallMaxBytes.
	diffBatchSize     = 10
	diffSmallMaxBytes = 2000
)

// diffEpoch is the time of offset 0. Each later offset adds a millisecond.
var diffEpoch = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// diffBalancer is the range balancer for kfake, which lists partitions in random order.
type diffBalancer struct{ kafka.RangeGroupBalancer }

func (b diffBalancer) AssignGroups(members []kafka.GroupMember, partitions []kafka.Partition) kafka.GroupMemberAssignments {
	slices.SortFunc(partitions, func(a, b kafka.Partition) int { return a.ID - b.ID })
	return b.RangeGroupBalancer.AssignGroups(members, partitions)
}

// diffEnv is the cluster of one run, with a producer and another member, which outages do not
// affect. The group's coordinator leads no partition.
type diffEnv struct {
	*kafkatest.Cluster
	t        *testing.T
	program  *diffProgram
	ends     map[diffPartition]int64
	peer     *kafka.ConsumerGroup // nil unless the other member is in the group
	peerLeft time.Time
}

func newDiffEnv(t *testing.T, c *kafkatest.Cluster, p *diffProgram) *diffEnv {
	e := &diffEnv{Cluster: c, t: t, program: p, ends: map[diffPartition]int64{}}
	counts := map[string]int32{}
	for _, partition := range p.partitions {
		counts[partition.topic]++
	}
	for topic, count := range counts {
		require.NoError(t, c.Fake().CreateTopic(topic, count, map[string]string{"retention.ms": "-1"}))
	}
	for _, partition := range p.partitions {
		require.NoError(t, c.Fake().MoveTopicPartition(partition.topic, int32(partition.index), e.leader(partition)))
	}
	acceptLogins(c.Fake())
	e.produce(p.backlog)
	return e
}

func (e *diffEnv) coordinator() int32 { return e.Fake().CoordinatorFor(diffGroup) }

func (e *diffEnv) leader(p diffPartition) int32 {
	return (e.coordinator() + 1 + int32(slices.Index(e.program.partitions, p)%(diffBrokers-1))) % diffBrokers
}

func diffValue(p diffPartition, offset int64) string { return fmt.Sprintf("%v@%0100d", p, offset) }

// produce appends count messages to each partition that the program reads.
func (e *diffEnv) produce(count int) {
	for _, p := range e.program.readable() {
		for left := count; left > 0; left -= diffBatchSize {
			values := make([]string, min(left, diffBatchSize))
			for i := range values {
				values[i] = diffValue(p, e.ends[p]+int64(i))
			}
			batch := kafkatest.Values(values...)
			batch.Timestamp = diffEpoch.UnixMilli() + e.ends[p]
			e.ends[p] = e.Produce(e.t, p.topic, int32(p.index), batch) + int64(len(values))
		}
	}
}

// produceLarge appends messages with keys of the given size.
func (e *diffEnv) produceLarge(p diffPartition, count, keyBytes int) {
	for range count {
		batch := kafkatest.Values(diffValue(p, e.ends[p]))
		batch.Records[0].Key = make([]byte, keyBytes)
		batch.Timestamp = diffEpoch.UnixMilli() + e.ends[p]
		e.ends[p] = e.Produce(e.t, p.topic, int32(p.index), batch) + 1
	}
}

// committed returns the group's offsets.
func (e *diffEnv) committed() map[diffPartition]int64 {
	offsets := map[diffPartition]int64{}
	if info := e.Fake().GroupInfo(diffGroup); info != nil {
		for topic, commits := range info.Commits {
			for index, commit := range commits {
				offsets[diffPartition{topic, int(index)}] = commit.Offset
			}
		}
	}
	return offsets
}

// join adds the other member, which holds its partitions and neither reads nor commits.
func (e *diffEnv) join() {
	peer, err := kafka.NewConsumerGroup(kafka.ConsumerGroupConfig{
		ID: diffGroup, Brokers: e.Addrs(), Topics: e.program.topics(), GroupBalancers: []kafka.GroupBalancer{diffBalancer{}},
		Dialer: &kafka.Dialer{ClientID: e.program.peerID, DialFunc: e.Dial},
	})
	require.NoError(e.t, err)
	e.peer = peer
	go func() {
		for {
			if _, err := peer.Next(e.t.Context()); errors.Is(err, kafka.ErrGroupClosed) || e.t.Context().Err() != nil {
				return
			}
		}
	}()
}

// leave removes the other member, if it is in the group.
func (e *diffEnv) leave() {
	if e.peer != nil {
		e.peer.Close()
		e.peer = nil
		e.peerLeft = time.Now()
	}
}

// isStable reports whether the reader and the other member, if any, have their assignments.
func (e *diffEnv) isStable() bool {
	members := 1
	if e.peer != nil {
		members++
	}
	info := e.Fake().GroupInfo(diffGroup)
	return info != nil && info.State == "Stable" && len(info.Members) == members
}
