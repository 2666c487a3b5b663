//go:build linux

package main

import (
	"context"
	"errors"
	"log"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// runPollLoop takes the place of Sink.Run in a program without the worker. The tests give both the same faults.
func runPollLoop(ctx context.Context, sink Sink, opts []kgo.Opt) error {
	return sink.runMembers(ctx, func(ctx context.Context, m *member) error { return pollLoop(ctx, m, opts) })
}

func pollLoop(ctx context.Context, m *member, opts []kgo.Opt) error {
	consumer, err := rcconsumer.New(slices.Concat(opts, m.options(), []kgo.Opt{kgo.AutoCommitMarks(), kgo.BlockRebalanceOnPoll()})...)
	if err != nil {
		return err
	}
	for err == nil && ctx.Err() == nil {
		consumer.PollRecords(ctx, m.BatchSize).EachPartition(func(p kgo.FetchTopicPartition) {
			if len(p.Records) > 0 && writeWithRetries(ctx, m, p.Records) {
				consumer.MarkCommitRecords(p.Records...)
			}
			if rcconsumer.NeedsAction(p.Err) {
				err = p.Err
			}
		})
		consumer.AllowRebalance()
	}
	final, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return errors.Join(err, consumer.Shutdown(final))
}

// writeWithRetries fails only once ctx has ended, so no later records of the partition can pass these.
func writeWithRetries(ctx context.Context, m *member, records []*kgo.Record) (written bool) {
	for ctx.Err() == nil {
		err := m.write(ctx, records)
		if err == nil {
			return true
		}
		log.Print(err)
		pause(ctx)
	}
	return false
}
