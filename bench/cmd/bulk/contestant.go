package main

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker"
)

const (
	batchSize = 5000
	batchWait = time.Second
)

// contestant passes batches to insert, one at a time, until ctx is done.
type contestant struct {
	id, name string
	run      func(ctx context.Context, insert func([]*kgo.Record), opts ...kgo.Opt) error
}

var contestants = []contestant{
	{"filled", "rcworker, BatchWait and MixPartitions", worker{BatchWait: batchWait, MixPartitions: true}.run},
	{"default", "rcworker, neither", worker{}.run},
	{"loop", "kgo poll loop", pollLoop},
}

type worker rcworker.Config

func (cfg worker) run(ctx context.Context, insert func([]*kgo.Record), opts ...kgo.Opt) error {
	cfg.BatchSize = batchSize
	cfg.HandleBatch = func(_ context.Context, records []*kgo.Record) error {
		insert(records)
		return nil
	}
	w, err := rcworker.New(rcworker.Config(cfg), opts...)
	if err != nil {
		return err
	}
	return w.Run(ctx)
}

// pollLoop collects records until the batch is full, or its first has waited for batchWait.
func pollLoop(ctx context.Context, insert func([]*kgo.Record), opts ...kgo.Opt) error {
	client, err := kgo.NewClient(append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.DisableAutoCommit())...)
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		batch, err := collect(ctx, client)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		insert(batch)
		if err := client.CommitUncommittedOffsets(context.WithoutCancel(ctx)); err != nil {
			return err
		}
	}
}

func collect(ctx context.Context, client *kgo.Client) ([]*kgo.Record, error) {
	fetches := client.PollRecords(ctx, batchSize)
	batch := fetches.Records()
	ctx, cancel := context.WithTimeout(ctx, batchWait)
	defer cancel()
	for fetches.Err() == nil && len(batch) < batchSize {
		fetches = client.PollRecords(ctx, batchSize-len(batch))
		batch = append(batch, fetches.Records()...)
	}
	if err := fetches.Err(); !errors.Is(err, context.DeadlineExceeded) {
		return batch, err
	}
	return batch, nil
}
