package main

import (
	"context"
	"errors"
	"log"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rckgo/programs/internal/task"
)

// style is an offset commit strategy.
type style struct {
	options func(task.Task) []kgo.Opt
	prepare func(context.Context, *kgo.Client, *kadm.Client, task.Task)

	// commit is called after each poll is processed, and with nil fetches before
	// exit.
	commit func(context.Context, *kgo.Client, *kadm.Client, task.Task, kgo.Fetches) error
}

var styles = map[string]style{
	"auto":   {options: groupOptions(), commit: noManualCommit},
	"greedy": {options: groupOptions(kgo.GreedyAutoCommit()), commit: noManualCommit},
	"marks": {
		options: groupOptions(kgo.AutoCommitMarks()),
		commit: func(_ context.Context, client *kgo.Client, _ *kadm.Client, _ task.Task, fetches kgo.Fetches) error {
			client.MarkCommitRecords(fetches.Records()...)
			return nil
		},
	},
	"records": {
		options: groupOptions(kgo.DisableAutoCommit()),
		commit: func(ctx context.Context, client *kgo.Client, _ *kadm.Client, _ task.Task, fetches kgo.Fetches) error {
			return client.CommitRecords(ctx, fetches.Records()...)
		},
	},
	"uncommitted": {
		options: groupOptions(kgo.DisableAutoCommit()),
		commit: func(ctx context.Context, client *kgo.Client, _ *kadm.Client, _ task.Task, _ kgo.Fetches) error {
			return client.CommitUncommittedOffsets(ctx)
		},
	},
	"kadm": {
		options: func(task.Task) []kgo.Opt { return nil },
		prepare: resume,
		commit: func(ctx context.Context, _ *kgo.Client, admin *kadm.Client, job task.Task, fetches kgo.Fetches) error {
			return admin.CommitAllOffsets(ctx, job.Group, kadm.OffsetsFromFetches(fetches))
		},
	},
}

// groupOptions returns a style.options function that joins the consumer group.
func groupOptions(more ...kgo.Opt) func(task.Task) []kgo.Opt {
	return func(job task.Task) []kgo.Opt {
		return append([]kgo.Opt{
			kgo.ConsumerGroup(job.Group),
			kgo.ConsumeTopics(job.Topics...),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		}, more...)
	}
}

func noManualCommit(context.Context, *kgo.Client, *kadm.Client, task.Task, kgo.Fetches) error {
	return nil
}

// resume assigns all partitions at the group's committed offsets, without
// joining the group.
func resume(ctx context.Context, client *kgo.Client, admin *kadm.Client, job task.Task) {
	starts, err := admin.ListStartOffsets(ctx, job.Topics...)
	if err != nil {
		log.Fatal(err)
	}
	committed, err := admin.FetchOffsets(ctx, job.Group)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) { // the group does not exist before its first commit
		log.Fatal(err)
	}
	offsets := starts.KOffsets()
	for topic, partitions := range committed.KOffsets() {
		for partition, offset := range partitions {
			offsets[topic][partition] = offset
		}
	}
	client.AddConsumePartitions(offsets)
}
