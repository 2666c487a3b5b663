package rckgo_test

import (
	"context"
	"fmt"
	"log"

	kgo "example.com/readcommitted/rckgo"
)

// Auto-commit runs every five seconds and on Close. It commits the records of
// every poll except the latest, so unprocessed records are redelivered after a
// crash. Here the committed offset is past the last marker, so the group has no
// lag.
func Example_autoCommit() {
	brokers, stop := startCluster()
	defer stop()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
	)
	if err != nil {
		log.Fatal(err)
	}
	for {
		fetches := client.PollFetches(ctx)
		if ctx.Err() != nil {
			break // even a cancelled poll makes the previous poll's records committable
		}
		fetches.EachError(func(topic string, partition int32, err error) { log.Println(topic, partition, err) })
		fetches.EachRecord(func(r *kgo.Record) {
			fmt.Println(r.Offset, string(r.Value))
			if string(r.Value) == "shipped" {
				cancel() // simulate a shutdown signal
			}
		})
	}
	client.Close()

	fmt.Println("committed", committed(brokers))
	// Output:
	// 0 paid
	// 4 shipped
	// committed 6
}

// Greedy auto-commit also commits the records of the latest poll, so a crash can
// lose unprocessed records.
func Example_greedyAutoCommit() {
	brokers, stop := startCluster()
	defer stop()

	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
		kgo.GreedyAutoCommit(),
	)
	if err != nil {
		log.Fatal(err)
	}
	for left := 2; left > 0; {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(topic string, partition int32, err error) { log.Println(topic, partition, err) })
		fetches.EachRecord(func(r *kgo.Record) {
			fmt.Println(r.Offset, string(r.Value))
			left--
		})
	}
	client.Close()

	fmt.Println("committed", committed(brokers))
	// Output:
	// 0 paid
	// 4 shipped
	// committed 6
}

// With AutoCommitMarks, auto-commit commits only marked records. Marking a
// record also marks all earlier records in its partition.
func Example_marks() {
	brokers, stop := startCluster()
	defer stop()

	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
		kgo.AutoCommitMarks(),
	)
	if err != nil {
		log.Fatal(err)
	}
	for left := 2; left > 0; {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(topic string, partition int32, err error) { log.Println(topic, partition, err) })
		fetches.EachRecord(func(r *kgo.Record) {
			fmt.Println(r.Offset, string(r.Value))
			left--
			if string(r.Value) == "paid" {
				client.MarkCommitRecords(r)
			}
		})
	}
	client.Close()

	fmt.Println("committed", committed(brokers), "(the next record)")
	// Output:
	// 0 paid
	// 4 shipped
	// committed 4 (the next record)
}
