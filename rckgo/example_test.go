package rckgo_test

import (
	"context"
	"fmt"
	"log"

	"github.com/twmb/franz-go/pkg/kadm"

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

// This example commits after processing each poll. BlockRebalanceOnPoll prevents
// a rebalance between the poll and the commit.
func Example_commitUncommittedOffsets() {
	brokers, stop := startCluster()
	defer stop()
	ctx := context.Background()

	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.CloseAllowingRebalance()
	for left := 2; left > 0; {
		fetches := client.PollFetches(ctx)
		fetches.EachError(func(topic string, partition int32, err error) { log.Println(topic, partition, err) })
		fetches.EachRecord(func(r *kgo.Record) {
			fmt.Println(r.Offset, string(r.Value))
			left--
		})
		if err := client.CommitUncommittedOffsets(ctx); err != nil {
			log.Println(err) // uncommitted records are redelivered after a restart or rebalance
		}
		client.AllowRebalance()
	}

	fmt.Println("committed", committed(brokers))
	// Output:
	// 0 paid
	// 4 shipped
	// committed 6
}

// CommitRecords commits a record and all earlier records in its partition.
func Example_commitRecords() {
	brokers, stop := startCluster()
	defer stop()
	ctx := context.Background()

	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
		kgo.DisableAutoCommit(),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	for left := 2; left > 0; {
		fetches := client.PollFetches(ctx)
		fetches.EachError(func(topic string, partition int32, err error) { log.Println(topic, partition, err) })
		fetches.EachRecord(func(r *kgo.Record) {
			left--
			if err := client.CommitRecords(ctx, r); err != nil {
				log.Println(err)
			}
			fmt.Println(r.Offset, string(r.Value), "committed", committed(brokers))
		})
	}
	// Output:
	// 0 paid committed 4
	// 4 shipped committed 6
}

// Explicit offsets are committed unchanged. The offset after a record may hold a
// transaction marker, which leaves the group with a lag of one.
func Example_commitOffsets() {
	brokers, stop := startCluster()
	defer stop()
	ctx := context.Background()

	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
		kgo.DisableAutoCommit(),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	next := make(map[int32]kgo.EpochOffset)
	for left := 2; left > 0; {
		fetches := client.PollFetches(ctx)
		fetches.EachError(func(topic string, partition int32, err error) { log.Println(topic, partition, err) })
		fetches.EachRecord(func(r *kgo.Record) {
			fmt.Println(r.Offset, string(r.Value))
			left--
			next[r.Partition] = kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset + 1}
		})
	}
	client.CommitOffsetsSync(ctx, map[string]map[int32]kgo.EpochOffset{"orders": next}, nil)

	fmt.Println("committed", committed(brokers))
	// Output:
	// 0 paid
	// 4 shipped
	// committed 5
}

// This example consumes a partition without joining a group. Offsets can be
// stored anywhere. Here kadm commits them under a group ID, using the underlying
// kgo client.
func Example_directPartitions() {
	brokers, stop := startCluster()
	defer stop()
	ctx := context.Background()

	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"orders": {0: kgo.NewOffset().At(2)}}),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	fetches := client.PollFetches(ctx)
	if err := fetches.Err(); err != nil {
		log.Fatal(err)
	}
	fetches.EachRecord(func(r *kgo.Record) { fmt.Println(r.Offset, string(r.Value)) })
	var done kadm.Offsets
	position, _ := client.Position("orders", 0)
	done.AddOffset("orders", 0, position.Next, position.NextEpoch)
	if err := kadm.NewClient(client.Kgo()).CommitAllOffsets(ctx, "billing", done); err != nil {
		log.Fatal(err)
	}

	fmt.Println("committed", committed(brokers))
	// Output:
	// 4 shipped
	// committed 6
}
