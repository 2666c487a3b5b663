// Command service stores its client in a struct and uses it through an
// interface, as applications do for testability.
package main

import (
	"context"
	"log"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rckgo/programs/internal/task"
)

func main() {
	job := task.Parse()
	ctx, cancel := job.Context()
	defer cancel()
	runWithStub(ctx)
	s, err := newService(job)
	if err != nil {
		log.Fatal(err)
	}
	defer s.source.CloseAllowingRebalance()
	if err := s.run(ctx, job); err != nil {
		log.Fatal(err)
	}
}

// runWithStub runs the service without a broker.
func runWithStub(ctx context.Context) {
	s := &service{source: &canned{fetches: kgo.Fetches{{Topics: []kgo.FetchTopic{{
		Topic: "canned",
		Partitions: []kgo.FetchPartition{{
			Partition: 1,
			Records:   []*kgo.Record{{Topic: "canned", Partition: 1, Offset: 7, Key: []byte("k"), Value: []byte("v")}},
		}},
	}}}}}, prefix: "# "}
	if err := s.run(ctx, task.Task{Records: 1, Quiet: time.Second}); err != nil {
		log.Fatal(err)
	}
}

// canned is a stub source that returns its fetches once and then times out.
type canned struct{ fetches kgo.Fetches }

func (c *canned) PollRecords(ctx context.Context, _ int) kgo.Fetches {
	fetches := c.fetches
	c.fetches = kgo.NewErrFetch(context.DeadlineExceeded)
	return fetches
}
func (*canned) AllowRebalance()                                {}
func (*canned) CommitUncommittedOffsets(context.Context) error { return nil }
func (*canned) CloseAllowingRebalance()                        {}
