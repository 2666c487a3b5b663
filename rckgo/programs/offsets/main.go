// Command offsets starts each partition at a different kind of kgo.Offset and
// prints the records.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rckgo/programs/internal/task"
)

// offsets returns the start offsets, which main assigns to partitions
// round-robin.
func offsets() []kgo.Offset {
	o := kgo.NewOffset()
	return []kgo.Offset{
		o.AtStart(),
		o.At(5),
		o.AtStart().Relative(7),
		o.AtEnd().Relative(-20),
		o.At(10).Relative(-4),
		o.AfterMilli(1),
		o.AtStart().Relative(-3),
		o.AtEnd().Relative(-2),
		o.WithEpoch(0).At(12),
	}
}

func main() {
	job := task.Parse()
	ctx, cancel := job.Context()
	defer cancel()
	assignment := map[string]map[int32]kgo.Offset{}
	all := offsets()
	for i, offset := range all {
		topic := job.Topics[i%len(job.Topics)]
		if assignment[topic] == nil {
			assignment[topic] = map[int32]kgo.Offset{}
		}
		assignment[topic][int32(i/len(job.Topics))] = offset
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(job.Brokers...),
		kgo.ConsumePartitions(assignment),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(job.Quiet/2),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	for printed := 0; ; {
		timeout := job.Limit
		if printed >= job.Records {
			timeout = 4 * job.Quiet
		}
		wait, stop := context.WithTimeout(ctx, timeout)
		fetches := client.PollFetches(wait)
		stop()
		if errors.Is(fetches.Err0(), context.DeadlineExceeded) {
			return
		}
		for _, e := range fetches.Errors() {
			fmt.Printf("# partition error: %v\n", e.Err)
		}
		printed += fetches.NumRecords()
		fetches.EachRecord(func(r *kgo.Record) {
			fmt.Printf("%s %d %d %s %s\n", r.Topic, r.Partition, r.Offset, r.Key, r.Value)
		})
	}
}
