package rcworker_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// docs/worker.md shows these recipes, and recipes_test.go runs them.

func billAfter(delay time.Duration) rcworker.Config {
	handle := func(ctx context.Context, r *kgo.Record) error {
		if time.Since(r.Timestamp) < delay {
			return rcworker.KeyFailure(errors.New("not due yet")) // not an outage
		}
		return bill(ctx, r)
	}
	return rcworker.Config{Handle: handle, Concurrency: 64, Order: rcworker.ByPartition, Retries: math.MaxInt, DeadLetterTopic: "orders.dead"}
}

func catchUp(ctx context.Context, w *rcworker.Worker, topic string) error {
	ctx, stop := context.WithCancel(ctx)
	result := make(chan error, 1)
	go func() {
		result <- w.Run(ctx)
		stop()
	}()
	err := awaitCommits(ctx, w.Consumer(), topic)
	stop()
	return errors.Join(<-result, err)
}

func awaitCommits(ctx context.Context, c *rcconsumer.Consumer, topic string) error {
	ends, err := kadm.NewClient(c.Kgo()).ListCommittedOffsets(ctx, topic) // the last stable offsets
	if err := errors.Join(err, ends.Error()); err != nil {
		return err
	}
	for partition, end := range ends[topic] {
		for {
			p, _ := c.Position(topic, partition)
			done := max(p.Committed, p.LogStartOffset)
			reached := done >= end.Offset || p.CaughtUp() && done == p.Next // compaction can remove the end
			if reached && done <= p.HighWatermark {                         // a higher commit predates a truncation
				break
			}
			select {
			case <-ctx.Done():
				return fmt.Errorf("partition %d has not caught up: %w", partition, ctx.Err())
			case <-time.After(time.Second):
			}
		}
	}
	return nil
}

// Ledger stands for the service's state of one partition.
type Ledger interface {
	Post(context.Context, *kgo.Record) error
}

func withLedgers(newLedger func() Ledger) (rcworker.Config, []kgo.Opt) {
	var ledgers sync.Map
	add := func(_ context.Context, _ *rcconsumer.Consumer, partitions map[string][]int32) {
		for _, p := range partitions["orders"] {
			ledgers.Store(p, newLedger())
		}
	}
	drop := func(_ context.Context, _ *rcconsumer.Consumer, partitions map[string][]int32) {
		for _, p := range partitions["orders"] {
			ledgers.Delete(p)
		}
	}
	handle := func(ctx context.Context, r *kgo.Record) error {
		ledger, _ := ledgers.Load(r.Partition)
		if ctx.Err() != nil { // it ends before drop runs
			return ctx.Err()
		}
		return ledger.(Ledger).Post(ctx, r)
	}
	return rcworker.Config{Handle: handle, Concurrency: 64, Order: rcworker.ByPartition, Retries: math.MaxInt},
		[]kgo.Opt{rcconsumer.OnPartitionsAssigned(add), rcconsumer.OnPartitionsRevoked(drop), rcconsumer.OnPartitionsLost(drop)}
}
