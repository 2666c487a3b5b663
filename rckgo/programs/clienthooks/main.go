// Command clienthooks combines lifecycle hooks, which receive the client, with
// record and poll hooks.
package main

import (
	"context"
	"fmt"
	"log"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rckgo/programs/internal/task"
)

// lifecycleHook tallies client lifecycle and record events.
type lifecycleHook struct {
	client           atomic.Pointer[kgo.Client]
	opened, closed   atomic.Int32
	buffered, polled atomic.Int32
}

var (
	_ kgo.HookNewClient             = (*lifecycleHook)(nil)
	_ kgo.HookClientClosed          = (*lifecycleHook)(nil)
	_ kgo.HookFetchRecordBuffered   = (*lifecycleHook)(nil)
	_ kgo.HookFetchRecordUnbuffered = (*lifecycleHook)(nil)
)

func (l *lifecycleHook) OnNewClient(client *kgo.Client) {
	l.opened.Add(1)
	l.client.Store(client)
}

func (l *lifecycleHook) OnClientClosed(client *kgo.Client) {
	if client != l.client.Load() {
		log.Fatal("OnClientClosed and OnNewClient received different clients")
	}
	l.closed.Add(1)
}

func (l *lifecycleHook) OnFetchRecordBuffered(*kgo.Record) { l.buffered.Add(1) }

func (l *lifecycleHook) OnFetchRecordUnbuffered(_ *kgo.Record, polled bool) {
	if polled {
		l.polled.Add(1)
	}
}

type pollCounter struct{ atomic.Int32 }

func (p *pollCounter) OnPollStart(context.Context) { p.Add(1) }

func main() {
	job := task.Parse()
	ctx, cancel := job.Context()
	defer cancel()
	lifecycle, polls := new(lifecycleHook), new(pollCounter)
	opts := []kgo.Opt{
		kgo.SeedBrokers(job.Brokers...),
		kgo.ConsumeTopics(job.Topics...),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.WithHooks(lifecycle, polls),
	}
	if _, err := kgo.NewClient(opts...); err != nil {
		log.Fatal(err)
	}
	client := lifecycle.client.Load() // use the client that the hook received
	for total := 0; total < job.Records; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			log.Fatalf("after %d records: %v", total, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			fmt.Printf("%s %d %d %s %s\n", r.Topic, r.Partition, r.Offset, r.Key, r.Value)
		})
		total += fetches.NumRecords()
	}
	client.Close()
	fmt.Printf("# opened %d, closed %d\n", lifecycle.opened.Load(), lifecycle.closed.Load())
	fmt.Printf("# records buffered %d, polled %d\n", lifecycle.buffered.Load(), lifecycle.polled.Load())
	fmt.Printf("# polls seen: %v\n", polls.Load() > 0)
}
