package main

import (
	"context"
	"io"
	"log/slog"
	"math"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// contestant passes the task's records to handle until ctx is done, and then commits and leaves the group.
type contestant func(ctx context.Context, t task, handle func(*kgo.Record) error) error

// batchContestant is rcworker with HandleBatch.
const batchContestant = "batch"

var goContestants = map[string]contestant{
	"rcworker": workerWith(rcworker.Config{}), isolatedContestant: workerWith(rcworker.Config{IsolateKeys: true}),
	batchContestant: runBatches, "kgo": runSplitPolls,
}

func (t task) options(more ...kgo.Opt) []kgo.Opt {
	return append(more, kgo.SeedBrokers(t.brokers), kgo.ConsumerGroup(t.group), kgo.ConsumeTopics(t.topic))
}

func discardLog() kgo.Opt { return rcconsumer.WithSlog(slog.New(slog.NewTextHandler(io.Discard, nil))) }

func workerWith(base rcworker.Config) contestant {
	return func(ctx context.Context, t task, handle func(*kgo.Record) error) error {
		cfg := base
		cfg.Concurrency = concurrency
		cfg.Retries = math.MaxInt
		cfg.Handle = func(_ context.Context, r *kgo.Record) error { return handle(r) }
		if t.byPartition {
			cfg.Order = rcworker.ByPartition
		}
		if t.tenants {
			cfg.Concurrency = tenantHandlers
		}
		return t.runWorker(ctx, cfg)
	}
}

func runBatches(ctx context.Context, t task, handle func(*kgo.Record) error) error {
	return t.runWorker(ctx, rcworker.Config{Concurrency: concurrency, HandleBatch: func(_ context.Context, records []*kgo.Record) error {
		handleInOrder(records, handle)
		return nil
	}})
}

func (t task) runWorker(ctx context.Context, cfg rcworker.Config) error {
	w, err := rcworker.New(cfg, t.options(discardLog())...)
	if err != nil {
		return err
	}
	return w.Run(ctx)
}

// pollRecords is as many records as rcworker holds by default.
const pollRecords = 32_768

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
	lanes := newLanes(t.byPartition)
	for ctx.Err() == nil {
		fetches := client.PollRecords(ctx, size)
		if err := fetches.Err(); err != nil && ctx.Err() == nil {
			return err
		}
		lanes.add(fetches)
		lanes.empty(handle)
		client.AllowRebalance()
	}
	return client.CommitUncommittedOffsets(context.WithoutCancel(ctx))
}
