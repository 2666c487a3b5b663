// Package reader consumes with a client that the caller creates and closes.
package reader

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Options returns the client options that [Read] requires.
func Options(group string, topics []string) []kgo.Opt {
	return []kgo.Opt{
		kgo.ConsumerGroup(group),
		kgo.ConsumeTopics(topics...),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.DisableAutoCommit(),
		kgo.OnPartitionsRevoked(commit),
	}
}

// Read calls fn for the given number of records. It then polls once more, for up
// to quiet, and calls fn for any extra records.
func Read(ctx context.Context, client *kgo.Client, records int, quiet time.Duration, fn func(*kgo.Record)) error {
	for got := 0; got < records; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("after %d records: %w", got, err)
		}
		fetches.EachRecord(fn)
		got += fetches.NumRecords()
	}
	ctx, cancel := context.WithTimeout(ctx, quiet)
	defer cancel()
	client.PollFetches(ctx).EachRecord(fn)
	return nil
}

func commit(ctx context.Context, client *kgo.Client, _ map[string][]int32) {
	if err := client.CommitUncommittedOffsets(ctx); err != nil {
		fmt.Printf("# commit: %v\n", err)
	}
}
