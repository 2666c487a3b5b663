// Command poll prints the topic "orders" from its own poll loop, at least once.
//
//	BROKER=localhost:9092 go run ./poll
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	handle := func(r *kgo.Record) error {
		_, err := fmt.Printf("%s\n", r.Value)
		return err
	}
	broker := cmp.Or(os.Getenv("BROKER"), "localhost:9092")
	if err := serve(ctx, handle, kgo.SeedBrokers(broker), rcconsumer.WithSlog(slog.Default())); err != nil {
		log.Fatal(err)
	}
}

func serve(ctx context.Context, handle func(*kgo.Record) error, opts ...kgo.Opt) error {
	consumer, err := rcconsumer.New(append([]kgo.Opt{
		kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"),
		kgo.AutoCommitMarks(),      // commit only marked records
		kgo.BlockRebalanceOnPoll(), // keep a partition while its records are handled
	}, opts...)...)
	if err != nil {
		return err
	}
	for err == nil && ctx.Err() == nil {
		err = handlePoll(ctx, consumer, handle)
	}
	final, cancel := context.WithTimeout(context.Background(), 10*time.Second) // ctx has ended
	defer cancel()
	return errors.Join(err, consumer.Shutdown(final))
}

func handlePoll(ctx context.Context, consumer *rcconsumer.Consumer, handle func(*kgo.Record) error) error {
	defer consumer.AllowRebalance()
	fetches := consumer.PollRecords(ctx, 100)
	for r := range fetches.RecordsAll() {
		if err := handle(r); err != nil {
			return err // do not poll again: a later mark would cover this record
		}
		consumer.MarkCommitRecords(r)
	}
	for _, e := range fetches.Errors() {
		if rcconsumer.NeedsAction(e.Err) {
			return fmt.Errorf("polling %s/%d: %w", e.Topic, e.Partition, e.Err)
		}
		if ctx.Err() == nil {
			log.Print(e.Err)
		}
	}
	return nil
}
