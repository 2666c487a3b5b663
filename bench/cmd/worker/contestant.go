package main

import (
	"context"
	"hash/maphash"
	"io"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// contestant passes the task's records to handle until ctx is done, and then commits and leaves the group.
type contestant func(ctx context.Context, t task, handle func(*kgo.Record) error) error

var goContestants = map[string]contestant{"rcworker": runWorker, "kgo": runSplitPolls}

func (t task) options(more ...kgo.Opt) []kgo.Opt {
	return append(more, kgo.SeedBrokers(t.brokers), kgo.ConsumerGroup(t.group), kgo.ConsumeTopics(t.topic))
}

func runWorker(ctx context.Context, t task, handle func(*kgo.Record) error) error {
	cfg := rcworker.Config{Concurrency: concurrency, Retries: math.MaxInt, Handle: func(_ context.Context, r *kgo.Record) error { return handle(r) }}
	if t.byPartition {
		cfg.Order = rcworker.ByPartition
	}
	w, err := rcworker.New(cfg, t.options(rcconsumer.WithSlog(slog.New(slog.NewTextHandler(io.Discard, nil))))...)
	if err != nil {
		return err
	}
	return w.Run(ctx)
}

const (
	// pollRecords is as many records as rcworker holds by default.
	pollRecords = 32_768
	// laneCount is far above the number of goroutines, so that they finish a poll at about the same time.
	laneCount = 16 * concurrency
	// retryBackoff is the first of rcworker.
	retryBackoff = 100 * time.Millisecond
)

// runSplitPolls splits each of kgo's polls into lanes, and finishes them all before the next poll.
func runSplitPolls(ctx context.Context, t task, handle func(*kgo.Record) error) error {
	client, err := kgo.NewClient(t.options(kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.BlockRebalanceOnPoll())...)
	if err != nil {
		return err
	}
	defer client.CloseAllowingRebalance()
	size := pollRecords
	if t.byPartition {
		size = 0 // no limit, because a limited poll has only some of the partitions
	}
	seed := maphash.MakeSeed()
	lanes := make([][]*kgo.Record, laneCount)
	for ctx.Err() == nil {
		fetches := client.PollRecords(ctx, size)
		if err := fetches.Err(); err != nil && ctx.Err() == nil {
			return err
		}
		for r := range fetches.RecordsAll() {
			lane := uint64(r.Partition)
			if !t.byPartition {
				lane = maphash.Bytes(seed, r.Key)
			}
			lanes[lane%laneCount] = append(lanes[lane%laneCount], r)
		}
		emptyLanes(lanes, handle)
		client.AllowRebalance()
	}
	return client.CommitUncommittedOffsets(context.WithoutCancel(ctx))
}

// emptyLanes handles the lanes concurrently, and the records of each in order. It retries in place.
func emptyLanes(lanes [][]*kgo.Record, handle func(*kgo.Record) error) {
	var taken atomic.Int64
	var running sync.WaitGroup
	for range concurrency {
		running.Go(func() {
			for i := taken.Add(1) - 1; i < laneCount; i = taken.Add(1) - 1 {
				for _, r := range lanes[i] {
					for handle(r) != nil {
						time.Sleep(retryBackoff)
					}
				}
				clear(lanes[i])
				lanes[i] = lanes[i][:0]
			}
		})
	}
	running.Wait()
}
