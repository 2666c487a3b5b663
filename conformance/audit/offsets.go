package audit

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
)

// listOffset returns the leader's earliest or latest offset.
func (s *source) listOffset(ctx context.Context, isolation int8, timestamp int64) (offset int64, err error) {
	err = s.retryYielding(ctx, "ListOffsets", func(ctx context.Context) error {
		query := broker.OffsetQuery{TopicPartition: s.key(), LeaderEpoch: s.epoch, Timestamp: timestamp}
		listed, _, _ := broker.ListOffsets(ctx, s.toLeader(), isolation, []broker.OffsetQuery{query}) // the result has the request's error
		offset = listed[0].Offset
		return listed[0].Err
	})
	return offset, err
}

// fetchAtEnd returns a response with the target's log start offset, LSO and high watermark. A
// follower does not list them for consumers.
func (s *source) fetchAtEnd(ctx context.Context) (*response, error) {
	for attempt := 0; ; attempt++ {
		high, err := s.listOffset(ctx, model.ReadUncommitted, broker.Latest)
		if err != nil {
			return nil, err
		}
		r, err := s.fetch(ctx, fetchSpec{model.ReadCommitted, high, oneBatch}, allowEmpty)
		switch {
		case !errors.Is(err, kerr.OffsetOutOfRange):
			return r, err
		case attempt == maxRereads:
			return nil, fmt.Errorf("the replica's log does not reach the high watermark %d", high)
		}
		if !contexts.Sleep(ctx, retryBackoff) {
			return nil, ctx.Err()
		}
	}
}

// startOffset returns the target's log start offset. Each replica applies retention on its own.
func (s *source) startOffset(ctx context.Context) (int64, error) {
	if !s.target().follower {
		return s.listOffset(ctx, model.ReadUncommitted, broker.Earliest)
	}
	r, err := s.fetchAtEnd(ctx)
	if err != nil {
		return 0, err
	}
	return r.LogStartOffset, nil
}

// stableOffset returns the target's LSO, and the request that reported it.
func (s *source) stableOffset(ctx context.Context) (lso int64, request string, err error) {
	if !s.target().follower {
		lso, err = s.listOffset(ctx, model.ReadCommitted, broker.Latest)
		return lso, "ListOffsets at read_committed", err
	}
	r, err := s.fetchAtEnd(ctx)
	if err != nil {
		return 0, "", err
	}
	return r.stable(), fmt.Sprintf("Fetch at %d", r.FetchOffset), nil
}

// stable returns the offset below which a response declares every transaction ended. Kafka can
// report an LSO that skips a transaction if the high watermark advances during the request. Such
// an LSO exceeds the high watermark of the same response.
func (r *response) stable() int64 { return min(r.LastStableOffset, r.HighWatermark) }
