package main

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rckgo/programs/internal/task"
)

// reader consumes from the client's current positions.
type reader struct {
	client  *kgo.Client
	job     task.Task
	seen    map[string]map[int32]int // number of distinct records by topic and partition
	rewound map[string]map[int32]bool
}

// rewind seeks a partition to offset 0.
func (r *reader) rewind(topic string, partition int32) {
	r.client.SetOffsets(map[string]map[int32]kgo.EpochOffset{topic: {partition: {Epoch: -1, Offset: 0}}})
	if r.rewound == nil {
		r.rewound = map[string]map[int32]bool{}
	}
	if r.rewound[topic] == nil {
		r.rewound[topic] = map[int32]bool{}
	}
	r.rewound[topic][partition] = true
}

// read prints the given number of records and fails if more arrive.
func (r *reader) read(records int) {
	ctx, cancel := r.job.Context()
	defer cancel()
	for got := 0; got < records; {
		fetches := r.client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			log.Fatalf("after %d of %d records: %v", got, records, err)
		}
		got += fetches.NumRecords()
		fetches.EachRecord(r.print)
	}
	ctx, cancel = context.WithTimeout(ctx, r.job.Quiet)
	defer cancel()
	fetches := r.client.PollFetches(ctx)
	fetches.EachRecord(r.print)
	if !errors.Is(fetches.Err0(), context.DeadlineExceeded) {
		log.Fatalf("want a timeout after %d records, got %d more records and error %v", records, fetches.NumRecords(), fetches.Err())
	}
}

func (r *reader) print(record *kgo.Record) {
	fmt.Printf("%s %d %d %s %s\n", record.Topic, record.Partition, record.Offset, record.Key, record.Value)
	if r.rewound[record.Topic][record.Partition] {
		return
	}
	if r.seen[record.Topic] == nil {
		r.seen[record.Topic] = map[int32]int{}
	}
	r.seen[record.Topic][record.Partition]++
}
