package rcconsumer_test

import (
	"context"
	"log"
	"os"
	"os/signal"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// This member can join a group of Sarama members that have the default config.
// Like them, it commits the records that it has marked.
func Example_fromSarama() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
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
	for ctx.Err() == nil {
		fetches := consumer.PollFetches(ctx)
		fetches.EachError(func(topic string, partition int32, err error) { log.Print(topic, partition, err) })
		fetches.EachRecord(func(r *kgo.Record) {
			log.Printf("%s", r.Value)
			consumer.MarkCommitRecords(r) // session.MarkMessage
		})
	}
}

// This member can join a group of confluent-kafka-go members that have the
// default config. Like them, it commits automatically every 5 s.
func Example_fromConfluent() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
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
	for ctx.Err() == nil {
		fetches := consumer.PollFetches(ctx)
		fetches.EachError(func(topic string, partition int32, err error) { log.Print(topic, partition, err) })
		fetches.EachRecord(func(r *kgo.Record) { log.Printf("%s", r.Value) })
	}
}
