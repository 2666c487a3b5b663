package rckafkago

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/rcconsumer"
)

// commitRetry is the pause between the attempts of a commit.
const commitRetry = 50 * time.Millisecond

var errNeedsGroup = errors.New("unavailable when GroupID is not set")

// group is the state of a group member. All of kafka-go's balancers are eager, so each
// rebalance revokes and assigns every partition.
type group struct {
	monitor *monitor
	topics  []string

	mu       sync.Mutex
	assigned map[string][]int32 // nil during a rebalance
	returned []kafka.Message    // by ReadMessage, after their commits failed
}

func (g *group) onAssigned(_ context.Context, _ *rcconsumer.Consumer, assigned map[string][]int32) {
	g.monitor.update(func() { g.monitor.stats.Rebalances++ })
	g.mu.Lock()
	defer g.mu.Unlock()
	g.assigned = map[string][]int32{}
	for topic, partitions := range assigned {
		g.assigned[topic] = slices.Clone(partitions)
	}
}

func (g *group) onRevoked(ctx context.Context, c *rcconsumer.Consumer, revoked map[string][]int32) {
	if err := c.CommitMarkedOffsets(ctx); err != nil {
		g.monitor.failed(fmt.Errorf("committing before a rebalance: %w", err))
	}
	g.onLost(ctx, c, revoked)
}

func (g *group) onLost(context.Context, *rcconsumer.Consumer, map[string][]int32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.assigned = nil
}

// moved reports whether a rebalance has ended without this member getting the partition.
func (g *group) moved(topic string, partition int32) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.assigned != nil && slices.Contains(g.topics, topic) && !slices.Contains(g.assigned[topic], partition)
}

// putBack keeps a message for takeBack. Otherwise the next commit would pass it.
func (g *group) putBack(m kafka.Message) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.returned = append(g.returned, m)
}

func (g *group) takeBack() (m kafka.Message, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if ok = len(g.returned) > 0; ok {
		m = g.returned[0]
		g.returned = g.returned[1:]
	}
	return m, ok
}

// CommitMessages commits the messages and all earlier ones of their partitions, together with the
// markers and aborted records that follow. With a CommitInterval it returns at once.
//
// A commit never goes back. It waits for the end of a rebalance or an outage, and skips a partition
// that another member has taken over, which reads the message again. It returns io.ErrClosedPipe
// after Close.
func (r *Reader) CommitMessages(ctx context.Context, msgs ...kafka.Message) error {
	if r.group == nil {
		return errNeedsGroup
	}
	if r.config.CommitInterval == 0 {
		return r.commit(ctx, msgs)
	}
	r.marking.Lock()
	defer r.marking.Unlock()
	if r.open.Err() != nil {
		return io.ErrClosedPipe
	}
	for i := range msgs {
		r.mark = recordOf(&msgs[i])
		r.consumer.MarkCommitRecords(&r.mark)
	}
	return nil
}

// recordOf returns a record with the fields that a commit needs.
func recordOf(m *kafka.Message) kgo.Record {
	return kgo.Record{Topic: m.Topic, Partition: int32(m.Partition), Offset: m.Offset, LeaderEpoch: -1}
}

func (r *Reader) commit(ctx context.Context, msgs []kafka.Message) error {
	records := make([]*kgo.Record, len(msgs))
	for i := range msgs {
		records[i] = new(recordOf(&msgs[i]))
	}
	for r.open.Err() == nil {
		records = slices.DeleteFunc(records, func(record *kgo.Record) bool {
			moved := r.group.moved(record.Topic, record.Partition)
			if moved {
				r.monitor.failed(fmt.Errorf("not committing offset %d of %s/%d: the partition is not assigned", record.Offset, record.Topic, record.Partition))
			}
			return moved
		})
		switch err := r.consumer.CommitRecords(ctx, records...); {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case r.open.Err() == nil && !isRebalance(err):
			r.monitor.failed(fmt.Errorf("committing: %w", err))
			if !isOutage(err) {
				return toKafkaError(err)
			}
		}
		select {
		case <-time.After(commitRetry):
		case <-ctx.Done():
			return ctx.Err()
		case <-r.open.Done():
		}
	}
	return io.ErrClosedPipe
}

func isOutage(err error) bool {
	return broker.IsRetriable(err) && !isMissingTopic(toKafkaError(err))
}

func isRebalance(err error) bool {
	return errors.Is(err, kerr.RebalanceInProgress) || errors.Is(err, kerr.IllegalGeneration) || errors.Is(err, kerr.UnknownMemberID)
}
