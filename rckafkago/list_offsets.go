package rckafkago

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/internal/broker"
)

const listBackoff = 250 * time.Millisecond

// listOffset returns the offset for a timestamp, kafka.FirstOffset or kafka.LastOffset. It
// follows a leader that moves, for as long as an election may take.
func (r *Reader) listOffset(ctx context.Context, timestamp int64) (int64, error) {
	clock := r.monitor.clock
	began := clock.now()
	for r.open.Err() == nil {
		var offset int64
		leader, err := r.findLeader(ctx)
		found := err == nil
		if found {
			offset, err = r.listOffsetAt(ctx, leader, timestamp)
		}
		var limit time.Duration
		switch {
		case broker.IsRejectedLogin(err) && r.monitor.loggedIn.Load(): // it may be part of a rotation, and kgo does not retry it
			limit = electionTime
		case !broker.IsRetriable(err), !found && isMissingTopic(err):
		case found, clock.sinceSuspension() <= clock.since(began): // kgo's retries count the time asleep
			limit = electionTime
		case r.monitor.optional.mayCrowdOut():
			limit = yieldTime
		}
		if clock.since(began) >= limit {
			return offset, toKafkaError(err)
		}
		select {
		case <-time.After(listBackoff):
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-r.open.Done():
		}
	}
	return 0, io.ErrClosedPipe
}

// findLeader leaves its retries to kgo. A partition without a leader is no error.
func (r *Reader) findLeader(ctx context.Context) (broker.Leader, error) {
	cluster, err := broker.AnyMetadata(ctx, r.consumer.Kgo(), r.config.Topic)
	topic := cluster.Topics[r.config.Topic]
	switch {
	case err != nil:
		return broker.Leader{}, err
	case errors.Is(topic.Err, kerr.LeaderNotAvailable):
		return broker.Leader{ID: -1, Epoch: -1}, nil
	case r.config.Partition >= len(topic.Leaders):
		return broker.Leader{}, cmp.Or[error](topic.Err, kerr.UnknownTopicOrPartition)
	default:
		return topic.Leaders[r.config.Partition], nil
	}
}

func (r *Reader) listOffsetAt(ctx context.Context, leader broker.Leader, timestamp int64) (int64, error) {
	if leader.ID < 0 {
		return 0, kerr.LeaderNotAvailable
	}
	isolation := broker.ReadUncommitted // a search by time must also see open transactions
	if timestamp == kafka.LastOffset {
		isolation = broker.ReadCommitted
	}
	query := broker.OffsetQuery{
		TopicPartition: broker.TopicPartition{Topic: r.config.Topic, Partition: int32(r.config.Partition)},
		LeaderEpoch:    leader.Epoch,
		Timestamp:      timestamp,
	}
	listed, _, _ := broker.ListOffsets(ctx, r.consumer.Kgo().Broker(int(leader.ID)), isolation, []broker.OffsetQuery{query})
	return listed[0].Offset, listed[0].Err // it is also that of the request
}
