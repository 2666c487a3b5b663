package rcconsumer_test

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// This member can join a group of Sarama members that have the default config.
// Like them, it commits the records that it has marked.
func Example_fromSarama() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	consumer, err := rcconsumer.New(
		kgo.SeedBrokers("localhost:9092"), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"),
		kgo.Balancers(kgo.RangeBalancer()),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()), // omit for OffsetOldest
		kgo.AutoCommitMarks(), kgo.AutoCommitInterval(time.Second),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer consumer.Close()
	for {
		fetches := consumer.PollFetches(ctx)
		if ctx.Err() != nil && fetches.NumRecords() == 0 {
			return // Close commits the records of the earlier polls
		}
		// Some errors need more than a log line; see docs/consumer.md#handle-errors.
		fetches.EachError(func(topic string, partition int32, err error) { log.Printf("%s/%d: %v", topic, partition, err) })
		fetches.EachRecord(func(r *kgo.Record) {
			log.Printf("%s", r.Value)
			consumer.MarkCommitRecords(r) // session.MarkMessage
		})
	}
}

// This member can join a group of confluent-kafka-go members that have the
// default config. Like them, it commits automatically every 5 s.
func Example_fromConfluent() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	consumer, err := rcconsumer.New(
		kgo.SeedBrokers("localhost:9092"), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"),
		kgo.Balancers(kgo.RangeBalancer(), kgo.RoundRobinBalancer()),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()), // omit for auto.offset.reset=earliest
	)
	if err != nil {
		log.Fatal(err)
	}
	defer consumer.Close()
	for {
		fetches := consumer.PollFetches(ctx)
		if ctx.Err() != nil && fetches.NumRecords() == 0 {
			return // Close commits the records of the earlier polls
		}
		// Some errors need more than a log line; see docs/consumer.md#handle-errors.
		fetches.EachError(func(topic string, partition int32, err error) { log.Printf("%s/%d: %v", topic, partition, err) })
		fetches.EachRecord(func(r *kgo.Record) { log.Printf("%s", r.Value) })
	}
}
