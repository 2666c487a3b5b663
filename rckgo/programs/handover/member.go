package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rckgo/programs/internal/task"
)

// tally is the number of records consumed by both members.
type tally struct{ atomic.Int64 }

// member is one member of the group.
type member struct {
	job           task.Task
	client        *kgo.Client
	hasPartitions chan struct{} // closed on the first non-empty assignment
	once          sync.Once
}

func newMember(job task.Task) *member { return &member{job: job, hasPartitions: make(chan struct{})} }

func (m *member) open() {
	opts := []kgo.Opt{
		kgo.SeedBrokers(m.job.Brokers...),
		kgo.ConsumerGroup(m.job.Group),
		kgo.ConsumeTopics(m.job.Topics...),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.DisableAutoCommit(),
		kgo.HeartbeatInterval(250 * time.Millisecond), // detect rebalances quickly
		kgo.FetchMaxWait(500 * time.Millisecond),      // new partitions wait for the in-flight fetch
		kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(m.assigned),
	}
	balancer, ok := balancers[m.job.Style]
	if !ok {
		log.Fatalf("unknown balancer %q", m.job.Style)
	}
	for _, opt := range balancer {
		opts = append(opts, opt)
	}
	var err error
	if m.client, err = kgo.NewClient(opts...); err != nil {
		log.Fatal(err)
	}
}

func (m *member) assigned(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
	for _, ids := range partitions {
		if len(ids) > 0 {
			m.once.Do(func() { close(m.hasPartitions) })
		}
	}
}

// read polls until the shared tally reaches the target or ctx times out.
func (m *member) read(ctx context.Context, read *tally, target int) {
	for read.Load() < int64(target) {
		m.step(ctx, read)
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return
		}
	}
}

// step processes one poll. The poll has a timeout, because the other member may
// consume the remaining records.
func (m *member) step(ctx context.Context, read *tally) {
	wait, stop := context.WithTimeout(ctx, m.job.Quiet)
	defer stop()
	fetches := m.client.PollRecords(wait, 10)
	defer m.client.AllowRebalance()
	if err := fetches.Err0(); err != nil && wait.Err() == nil {
		log.Fatal(err)
	}
	fetches.EachRecord(func(r *kgo.Record) {
		fmt.Printf("%s %d %d %s %s\n", r.Topic, r.Partition, r.Offset, r.Key, r.Value)
	})
	if err := m.client.CommitUncommittedOffsets(context.Background()); err != nil {
		log.Fatalf("commit: %v", err)
	}
	read.Add(int64(fetches.NumRecords()))
}
